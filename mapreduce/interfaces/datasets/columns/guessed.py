"""The CSV columns that have neither a declared type nor any value.

They are floats, so that a day without any tip can still be summed. But that is a guess, which must not turn
another table's integers into floats. So they lose their type before a union with a table that may have one.
Parquet files store them with a mark (`mapreduce.records.columns.parquet_guesses`).

Columns meet nowhere else, except as the key of a join, where floats without values give way anyhow.

Shell: sources may read files.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from mapreduce.interfaces.datasets.columns.known import Columns, columns_of, origins_of
from mapreduce.interfaces.datasets.logical.nodes import Node, Read, in_order
from mapreduce.records import readers

if TYPE_CHECKING:
    import pyarrow as pa

    from mapreduce.records.columns.table import Table


class Guess(str):
    """The name of a guessed type. Verbs pass it on with their known columns."""

    __slots__ = ()


def with_guesses(node: Read, names: Sequence[str]) -> Read:
    """Note that the types of these columns are guessed, and return the node."""
    if names and (columns := columns_of(node)):
        types = {name: Guess(kind) if name in names else kind for name, kind in columns.types.items()}
        marked = replace(columns, types=types)
        node.find_columns = lambda: marked
        node.guessed_columns = frozenset(names)
    return node


def note_stored_guesses(ends: Sequence[Node]) -> None:
    """Tell nodes of the guesses in the Parquet files before them. That reads footers, so it is done late."""
    stored: dict[Node, set[str]] = {}
    for node in in_order(ends):
        stored[node] = _stored_guesses(node).union(*(stored[parent] for parent in node.parents))
        node.guessed_columns |= stored[node]


def _stored_guesses(node: Node) -> set[str]:
    if (
        not isinstance(node, Read)
        or node.inputs.items is not None
        or type(node.reader) is not readers.Parquet
    ):
        return set()
    from mapreduce.interfaces.datasets.columns.of_parquet import guesses_on_peers

    here = {name for name, kind in _columns(node).types.items() if isinstance(kind, Guess)}
    return here | guesses_on_peers(node.layouts_on_peers or ())


def guessed_in(node: Node) -> tuple[str, ...]:
    """Return the columns of a node that have only a guessed type."""
    if not node.guessed_columns:
        return ()
    own = [_columns(origin) for origin in origins_of(node)]
    return tuple(sorted({name for one in own for name in one.types if not _may_have_type(own, name)}))


def giving_way(parent: Node, union: Node) -> tuple[str, ...]:
    """Return the guessed columns of a union's parent for which another parent may have a type."""
    if not parent.guessed_columns:
        return ()
    united = [_columns(origin) for origin in origins_of(union)]
    return tuple(name for name in guessed_in(parent) if _may_have_type(united, name))


def _columns(origin: Node) -> Columns:
    """Behind a user's function, a column is known only by the name that it had in its file."""
    by_name = dict.fromkeys(origin.guessed_columns, Guess("float"))
    return columns_of(origin) or Columns(by_name, is_complete=False)


def _may_have_type(tables: Sequence[Columns], name: str) -> bool:
    return any(
        not isinstance(one.types[name], Guess) if name in one.types else not one.is_complete for one in tables
    )


@dataclass(frozen=True, slots=True)
class Untyped:
    """Gives these columns the type null, or `GUESSED` for Parquet, if they are floats without values."""

    names: tuple[str, ...]
    for_parquet: bool = False

    def __call__(self, given: Table) -> pa.Table:
        import pyarrow as pa

        from mapreduce.records.columns.schemas import GUESSED

        kind = GUESSED if self.for_parquet else pa.null()
        table = pa.table(given)
        for at, field in enumerate(table.schema):
            if field.name in self.names and field.type == pa.float64() and table[at].null_count == len(table):
                table = table.set_column(at, field.name, pa.nulls(len(table), kind))
        return table
