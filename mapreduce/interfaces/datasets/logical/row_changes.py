"""Keeps users from paying again because a reader now gives other rows than 0.14 did.

A cache finds a result by the content of its row, so it misses a row that is read differently. A reader that
does so says it in `Read.row_changes`, together with the option that keeps the earlier rows. A cache of an
earlier release behind such a reader then refuses to compute a missing row (`Cached.refusal`). One that has
all its rows goes on, so a change that does not reach the function costs nothing.

Rows may also come by way of the script, or of a file that it has written. So the inputs of this process's
earlier actions count too.

Shell: remembers inputs, whose readers may sample files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.logical.nodes import Mapped, Node, Read, in_order, used_columns

__all__ = ["RowChange", "changes_before", "remember_inputs"]

MAX_REMEMBERED = 64


@dataclass(frozen=True, slots=True)
class RowChange:
    """One way in which an input's rows differ from those of 0.14.

    Attributes:
        what: It says what happens now, such as "empty rows are skipped".
        keep: This option of the reader gives the earlier rows.
        columns: Only these differ; None if any may.
        only_drops: Some rows are gone, and the others are the same.
    """

    what: str
    keep: str
    columns: tuple[str, ...] | None = None
    only_drops: bool = False


_earlier: dict[tuple[str, ...], tuple[Callable[[], Iterable[RowChange]], ...]] = {}


def remember_inputs(ends: Iterable[Node]) -> None:
    """Note the inputs of an action. The latest way to read some paths counts."""
    for read in in_order(ends):
        if isinstance(read, Read) and read.inputs.paths:
            _earlier.pop(read.inputs.paths, None)
            if read.row_changes:
                _earlier[read.inputs.paths] = read.row_changes
    for paths in list(_earlier)[:-MAX_REMEMBERED]:
        _earlier.pop(paths, None)


def changes_before(node: Node) -> tuple[tuple[str, str], ...]:
    """Return `what` and `keep` of each change that may show in a node's rows."""
    nodes = in_order([node])
    used = used_columns(nodes, [node])
    combined: set[Node] = set()  # a later row may depend on several of theirs
    for one in reversed(nodes):
        for parent in one.parents:
            if one in combined or not (isinstance(one, Mapped) and one.stage.takes_single_rows):
                combined.add(parent)
    reads = [one for one in nodes if isinstance(one, Read)]
    changes = [
        change
        for read in reads
        for change in _found(read.row_changes)
        if _shows(change, used[read], is_combined=read in combined)
    ]
    own_paths = {read.inputs.paths for read in reads}
    for paths, finders in list(_earlier.items()):
        if paths not in own_paths:
            changes += [change for change in _found(finders) if not change.only_drops]
    return tuple(dict.fromkeys((change.what, change.keep) for change in changes))


def _shows(change: RowChange, used: tuple[str, ...] | None, *, is_combined: bool) -> bool:
    if change.only_drops:
        return is_combined
    return used is None or change.columns is None or not set(change.columns).isdisjoint(used)


def _found(finders: Iterable[Callable[[], Iterable[RowChange]]]) -> Iterator[RowChange]:
    for find in finders:
        with suppress(InputError):  # the action reports it
            yield from find()
