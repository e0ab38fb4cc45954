"""Keeps integers beyond 2**53 exact in a shuffle, if another table declares floats but has no values.

Only some partitions get these integers, yet all must choose the same type. So a map task that has met any
sends every partition a note with their columns. A reduce task decides once it has read all notes.
`schemas` has the rules for such *blank* floats.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

import msgpack
import pyarrow as pa

from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.columns.schemas import conformed, empty_table, is_blank, unified

_LARGE = b"ringreduce.large"


def note_of(large: Collection[str], shuffled: Sequence[str]) -> pa.Table:
    """Return a table without rows that names the `large` columns.

    It has the `shuffled` columns without types.
    """
    first, *others = (pa.field(name, pa.null()) for name in shuffled)
    return empty_table(pa.schema([first.with_metadata({_LARGE: msgpack.packb(sorted(large))}), *others]))


def noted_columns(table: pa.Table) -> list[str]:
    """Return the columns that a note names, or none for any other table."""
    metadata = table.field(0).metadata if table.num_columns and not len(table) else None
    return list(msgpack.unpackb(metadata[_LARGE])) if metadata and _LARGE in metadata else []


class BlankFloats:
    """Holds back the types of blank floats outside the key, until a reduce task has read all its tables."""

    def __init__(self, key: Names) -> None:
        self._key = key
        self._floats = pa.schema([])
        self._large: set[str] = set()

    def untyped(self, tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Read the notes, and yield the other tables with the type null in place of blank floats."""
        schema = untyped = pa.schema([])
        for table in tables:
            if large := noted_columns(table):
                self._large.update(large)
                continue
            if not table.schema.equals(schema, check_metadata=True):
                schema = table.schema
                untyped = self._hold_back(schema)
            yield conformed(table, untyped)

    def _hold_back(self, schema: pa.Schema) -> pa.Schema:
        blank = (field for field in schema if is_blank(field) and field.name not in self._key)
        floats = {field.name: field for field in blank if pa.types.is_floating(field.type)}
        if not floats:
            return schema
        self._floats = unified((self._floats, pa.schema(floats.values())))
        return pa.schema(pa.field(one.name, pa.null()) if one.name in floats else one for one in schema)

    def added_to(self, schema: pa.Schema) -> pa.Schema:
        """Return the partition's schema, given the common one of all tables from `untyped`."""
        return unified((schema, self._floats), self._key, self._large)
