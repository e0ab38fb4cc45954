"""The broadcast join on Arrow columns: a hash table of the right rows, which left tables probe."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from mapreduce.records.columns.arrays import Numbers, array_of, compute, offsets_of, size_of, table_of, taken
from mapreduce.records.columns.key_index import KeyIndex
from mapreduce.records.columns.ordering import check_key, stable_order, with_one_zero
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.columns.schemas import (
    are_unlike_numbers,
    concatenated,
    conformed,
    is_blank,
    marked_schema,
    with_unsigned,
)
from mapreduce.steps.joins import can_match, common_key
from mapreduce.steps.number_keys import equals_in
from mapreduce.steps.operations import RIGHT, Join

OUTPUT_BYTES = 8 << 20


def _has_negative(column: pa.ChunkedArray) -> bool:
    return pa.types.is_signed_integer(column.type) and (compute().min(column).as_py() or 0) < 0


class TableLookup:
    """Holds the right table of an inner, left, semi or anti join.

    Args:
        tables: They hold the right table's rows.
        blank_keys: In these key columns, "" matches nothing.

    Attributes:
        other_columns: The join adds these columns to the left rows.
    """

    def __init__(self, join: Join, tables: list[pa.Table], blank_keys: Names) -> None:
        self._join = join
        right = concatenated(tables, join.right_key or join.key)
        self._has_columns = bool(right.num_columns)
        if not self._has_columns:
            right = table_of({name: pa.nulls(0) for name in join.right_key or join.key})
        right = with_one_zero(right.rename_columns(join.right_names(right.column_names)), join.key)
        has_key = can_match(right, join.key, blank_keys)
        self._right = taken(right.select(join.key) if join.only_filters else right, np.flatnonzero(has_key))
        self._output_rows = 1 + OUTPUT_BYTES * (1 + len(self._right)) // (1 + size_of(self._right))
        self.other_columns = [name for name in self._right.column_names if name not in join.key]
        self._left_keys = self._keys = pa.schema([])

    def _build(self, left_keys: pa.Schema) -> None:
        """Index the right keys in the type that they have in common with the left ones.

        Unlike numbers get the left type. Those that it lacks become null, and are never found.
        """
        join = self._join
        right = self._right.select(join.key)
        for at, left in enumerate(left_keys):
            if are_unlike_numbers(left.type, right[at].type) and not is_blank(left):
                right = right.set_column(at, left.name, equals_in(left.type, right[at]))
        marked = marked_schema(right)
        fields = [common_key(join, one, marked.field(one.name), "a cast") for one in left_keys]
        self._left_keys = left_keys
        keys = pa.schema(fields)
        unsigned = (left.name for left in left_keys if pa.types.is_uint64(left.type))
        keys = with_unsigned(keys, [name for name in unsigned if not _has_negative(right[name])])
        if keys.equals(self._keys):
            return
        self._keys = keys
        self._has_null_keys = any(column.null_count for column in right.columns)
        self._index = KeyIndex()
        ids = self._index.add(conformed(right, keys))
        count = self._index.count
        self._is_unique = count == len(ids)
        self._order = stable_order((ids, count))
        # One more group without rows, for the number -1 of a key that is not found.
        self._sizes = np.bincount(ids, minlength=count + 1)
        self._starts = offsets_of(self._sizes)

    def joined(self, table: pa.Table) -> Iterator[pa.Table]:
        """Yield the output for some left rows, in one table or more: it may be far larger than they are."""
        join = self._join
        if not table.num_columns:
            yield table
            return
        check_key(table, join.key)
        keys = with_one_zero(table.select(join.key), join.key)
        left_keys = marked_schema(keys)
        if not left_keys.equals(self._left_keys, check_metadata=True):
            self._build(left_keys)
        keys = conformed(keys, self._keys)
        ids = self._index.find(keys)
        if self._has_null_keys:
            ids = np.where(can_match(keys, join.key, ()), ids, -1)
        if join.only_filters:
            yield taken(table, np.flatnonzero(ids >= 0 if join.semi else ids < 0))
            return
        output = join.output(table.column_names, self._right.column_names if self._has_columns else ())
        for lefts, rights in self._matches(ids):
            partners = array_of(rights, rights >= 0)
            columns = {}
            for name, (side, source) in output.items():
                if side == RIGHT:
                    column = self._right[source]
                    columns[name] = column.take(partners) if partners.null_count else taken(column, rights)
                else:
                    column = (keys if side is None else table)[source]
                    columns[name] = column[lefts] if isinstance(lefts, slice) else taken(column, lefts)
            yield table_of(columns)

    def _matches(self, ids: Numbers) -> Iterator[tuple[Numbers | slice, Numbers]]:
        """Yield the left and the right rows of the output; -1 stands for no right row."""
        keeps_left = self._join.how == "left"
        if self._is_unique:  # keys are numbered by first appearance, so a key's number is its row
            for start in range(0, len(ids) or 1, self._output_rows):
                some = ids[start : start + self._output_rows]
                if keeps_left or some.min(initial=0) >= 0:
                    yield slice(start, start + len(some)), some
                else:
                    found = np.flatnonzero(some >= 0)
                    yield start + found, some[found]
            return
        offsets = offsets_of(np.maximum(self._sizes[ids], int(keeps_left)))
        for start in range(0, offsets[-1] or 1, self._output_rows):
            rows = np.arange(start, min(offsets[-1], start + self._output_rows))
            lefts = np.searchsorted(offsets, rows, "right") - 1
            places = self._starts[ids[lefts]] + rows - offsets[lefts]
            yield lefts, np.where(ids[lefts] >= 0, self._order.take(places, mode="clip"), -1)
