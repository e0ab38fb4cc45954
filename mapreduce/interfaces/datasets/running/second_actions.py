"""Warns before an action repeats a waiting function, whose calls are often paid for.

A dataset stores no rows, so each action makes all its calls again. They may then give other results: two
outputs that are meant to divide the rows would overlap.

Shell: warns, and remembers nodes while they live.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from weakref import WeakSet

from mapreduce.interfaces.datasets.logical.nodes import Kept, Mapped, Node, in_order
from mapreduce.system.warning_lines import warn

_computed_keeps: WeakSet[Node] = WeakSet()


def warn_of_repeats(ends: Sequence[Node], nodes: Sequence[Node]) -> None:
    """Warn of each waiting function among the `nodes` of a job that has had all its rows before."""
    repeated = [node for node in _waiting(nodes) if _has_run(node)]
    if not repeated:
        return
    unkept = set(in_order(ends, lambda node: () if _may_be_reused(node) else node.parents))
    for node in filter(unkept.__contains__, repeated):
        warn(
            f"{node.stage.call.place} has already run on all these rows, and this action calls it again. To "
            'call it once, put keep() behind it before the first action, or give it cache="NAME"'
        )


def note_complete(nodes: Sequence[Node]) -> None:
    """Remember that a job has computed all rows of these nodes."""
    _computed_keeps.update(node for node in nodes if isinstance(node, Kept))
    for node in _waiting(nodes):
        if not _has_run(node):
            node.parents[0].finished_calls += (node.stage.call,)


def _waiting(nodes: Sequence[Node]) -> Iterator[Mapped]:
    mapped = (node for node in nodes if isinstance(node, Mapped))
    return (node for node in mapped if node.stage.call.shares and not node.stage.cached)


def _has_run(node: Mapped) -> bool:
    call = node.stage.call
    return any(
        one.function is call.function and one.method == call.method for one in node.parents[0].finished_calls
    )


def _may_be_reused(node: Node) -> bool:
    """Such a keep is computed again only if something has changed."""
    return isinstance(node, Kept) and (node in _computed_keeps or node.keep.name is not None)
