"""Numbers the distinct keys of a table, or of a stream of tables, by first appearance.

The compiled core has hash tables for strings and for keys of a few 64-bit words. A column of strings has a
table of its own, whose numbers are one word of the key; of a dictionary column, only the dictionary is
hashed. Other columns are words themselves. A column with nulls gets one more word that marks them.

Without the core, Arrow numbers whole tables. An index then numbers its known keys again with each table, so
callers should pass large ones.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    Numbers,
    array_of,
    as_binary,
    buffers_of,
    decoded,
    is_valid,
    numbers,
    size_of,
    stored,
    taken,
)

# Of a key in the core. A longer key is numbered in stages.
MAX_WORDS = 8
# A hash table that has just grown has eight slots of 8 bytes for each key.
SLOT_BYTES = 64


def grouped(keys: pa.Table) -> tuple[Numbers, Numbers]:
    """Return each row's group number, and the first row of each group."""
    if compiled.core:
        return _Tables(_marks(keys)).add(keys)
    ids = np.zeros(len(keys), np.int64)
    for at, column in enumerate(decoded(keys).columns):
        codes = _encoded(stored(column))
        ids = _encoded(array_of(ids * len(keys) + codes)) if at else codes
    return ids, np.flatnonzero(np.diff(np.maximum.accumulate(ids), prepend=-1))


def _encoded(array: pa.Array) -> Numbers:
    if array.null_count == len(array):
        return np.zeros(len(array), np.int64)
    if types.is_floating(array.type):
        array = array.cast(pa.float64()).view(pa.int64())
    return numbers(array.dictionary_encode(null_encoding="encode").indices, np.int32).astype(np.int64)


class KeyIndex:
    """The keys of tables that have the same column types, apart from dictionary encoding.

    Attributes:
        count: The index holds this many distinct keys.
        size_bytes: The keys take this much memory, as `size_of` measures it.
    """

    def __init__(self) -> None:
        self.count = self.size_bytes = 0
        self._known: list[pa.Table] = []
        self._tables: _Tables | None = None

    @property
    def table_bytes(self) -> int:
        """About the most that its hash tables take. They copy long strings into buffers that grow by half."""
        return self._tables.size_bytes + self.size_bytes * 3 // 2 if self._tables else 0

    def keys(self) -> pa.Table:
        """Return the keys in the order of their numbers, once a table was added."""
        if len(self._known) > 1:
            self._known = [pa.concat_tables(self._known).combine_chunks()]
        return self._known[0]

    def add(self, keys: pa.Table) -> Numbers:
        """Return each row's number. New keys get the next ones."""
        ids, firsts = self._fitting(keys).add(keys) if compiled.core else self._behind_known(keys)
        if len(firsts) or not self._known:
            self._known.append(decoded(taken(keys, firsts)))
            self.count += len(firsts)
            self.size_bytes += size_of(self._known[-1])
        return ids

    def find(self, keys: pa.Table) -> Numbers:
        """Return each row's number, -1 where its key was never added."""
        if compiled.core:
            return self._fitting(keys).find(keys)
        ids = self._behind_known(keys)[0]
        return np.where(ids < self.count, ids, -1)

    def _behind_known(self, keys: pa.Table) -> tuple[Numbers, Numbers]:
        if not keys.num_columns:
            return np.zeros(len(keys), np.int64), np.arange(min(len(keys), 1 - self.count))
        ids, firsts = grouped(pa.concat_tables([*self._known, decoded(keys)]))
        return ids[self.count :], firsts[self.count :] - self.count

    def _fitting(self, keys: pa.Table) -> _Tables:
        """Return the hash tables; they are built anew if these keys need other words."""
        marks = _marks(keys)
        if self._tables is None or not marks <= self._tables.marks:
            self._tables = _Tables(marks | self._tables.marks if self._tables else marks)
            if self._known:
                self._tables.add(self.keys())
        return self._tables


def _marks(keys: pa.Table) -> set[int]:
    """Return the columns that have nulls, and -1 if any column is a dictionary."""
    found = {at for at, column in enumerate(keys.columns) if column.null_count}
    return found | {-1} if any(map(types.is_dictionary, keys.schema.types)) else found


class _Tables:
    """The core's hash tables for keys with these `_marks`, or fewer."""

    def __init__(self, marks: set[int]) -> None:
        self.marks = marks
        self.size_bytes = 0  # without long strings
        self._tables: dict[object, Any] = {}

    def add(self, keys: pa.Table) -> tuple[Numbers, Numbers]:
        return self._added(*self._last_stage(keys, adds=True))

    def find(self, keys: pa.Table) -> Numbers:
        table, columns = self._last_stage(keys, adds=False)
        return np.frombuffer(table.find(columns), np.int64)

    def _table(self, name: object, width: int) -> Any:
        assert compiled.core is not None
        if name not in self._tables:
            self._tables[name] = compiled.core.Index(width)
        return self._tables[name]

    def _added(self, table: Any, columns: tuple[Any, ...]) -> tuple[Numbers, Numbers]:
        ids, firsts = (np.frombuffer(one, np.int64) for one in table.add(columns))
        self.size_bytes += len(firsts) * (SLOT_BYTES + 12 * len(columns))  # a string, too, has two words
        return ids, firsts

    def _numbered(self, name: object, width: int, columns: tuple[Any, ...], adds: bool) -> Numbers:
        table = self._table(name, width)
        return self._added(table, columns)[0] if adds else np.frombuffer(table.find(columns), np.int64)

    def _last_stage(self, keys: pa.Table, *, adds: bool) -> tuple[Any, tuple[Any, ...]]:
        """Return the table that numbers whole keys, and what it takes."""
        arrays = list(map(stored, keys.columns))
        if len(arrays) == 1 and not self.marks and not _is_fixed(arrays[0].type):
            return self._table(0, 0), buffers_of(as_binary(arrays[0]))
        words: list[Numbers] = []
        for at, array in enumerate(arrays):
            own = self._words(at, array, adds)
            if at in self.marks and own:
                valid = is_valid(array).astype(np.int64)
                own = [*(word * valid for word in own), valid]
            words += own
        while len(words) > MAX_WORDS:
            words[:MAX_WORDS] = [self._numbered(-len(words), MAX_WORDS, tuple(words[:MAX_WORDS]), adds)]
        words = words or [np.zeros(len(keys), np.int64)]
        return self._table("key", len(words)), tuple(words)

    def _words(self, at: int, array: pa.Array, adds: bool) -> list[Numbers]:
        kind = array.type
        if types.is_null(kind):
            return []
        if types.is_dictionary(kind):  # of strings without nulls, as Parquet gives it
            (codes,) = self._words(at, array.dictionary, adds)
            indices = numbers(array.indices, f"i{kind.index_type.byte_width}")
            return [codes.take(indices, mode="clip") if len(codes) else np.zeros(len(array), np.int64)]
        if not _is_fixed(kind):
            return [self._numbered(at, 0, buffers_of(as_binary(array)), adds)]
        if types.is_boolean(kind):
            array = array.cast(pa.int8())
        if (width := array.type.byte_width) <= 8:
            return [numbers(array, f"i{width}").astype(np.int64, copy=False)]
        return list(numbers(array, f"V{width}").view(np.int64).reshape(-1, width // 8).T.copy())


def _is_fixed(kind: pa.DataType) -> bool:
    return bool(types.is_primitive(kind) or types.is_decimal(kind) or types.is_null(kind))
