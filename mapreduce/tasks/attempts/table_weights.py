"""Weighs the rows that a join's map task would have stored as a table; see `rules.join_partitions`.

A row's *weight* is at most its stored bytes, and depends on that row alone. So a column of an unknown
layout weighs nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING, Any

import msgpack

from mapreduce.errors import BadValue
from mapreduce.plan import most_bytes_of_one
from mapreduce.records.shuffle.run_format import ARROW_CODEC, decode_block
from mapreduce.records.values.columns import mark
from mapreduce.records.values.keys import Pair

if TYPE_CHECKING:
    import pyarrow as pa


class Scale:
    """Adds up one attempt's rows, until they are too heavy for one partition of a step with this width."""

    def __init__(self, width: int) -> None:
        self.weight_bytes = 0
        self._most_bytes = most_bytes_of_one(width)
        self._pack = msgpack.Packer(default=mark, unicode_errors="ignore").pack

    def of_pairs(self, pairs: Iterator[Pair]) -> Iterator[Pair]:
        """Yield the same pairs. Each is weighed before its function may change it."""
        return chain(self._while_light(pairs), pairs)

    def _while_light(self, pairs: Iterator[Pair]) -> Iterator[Pair]:
        pack, most_bytes = self._pack, self._most_bytes
        if self.weight_bytes > most_bytes:
            return
        for pair in pairs:
            try:  # for each row, `suppress` would cost about as much as the weighing
                self.weight_bytes += len(pack(pair[1]))
            except (ValueError, TypeError, RecursionError, BadValue):  # the shuffle refuses it
                pass
            yield pair
            if self.weight_bytes > most_bytes:
                return

    def of_tables(self, tables: Iterator[pa.Table]) -> Iterator[pa.Table]:
        """Yield the same tables."""
        for table in tables:
            if self.weight_bytes <= self._most_bytes:
                self.weight_bytes += sum(map(_weight_of_column, table.columns))
            yield table

    def add_block(self, codec: int, payload: bytes) -> None:
        """Weigh a block of a table that was stored after all."""
        if codec == ARROW_CODEC:
            from mapreduce.records.columns.blocks import table_of_block

            list(self.of_tables(iter([table_of_block(codec, payload)])))
        elif self.weight_bytes <= self._most_bytes:
            keys, _, values = decode_block(codec, payload)
            list(self.of_pairs(zip(keys, values, strict=True)))


def _weight_of_column(column: Any) -> int:
    """Tasks may infer other types for a column, so nulls weigh nothing."""
    import pyarrow as pa
    import pyarrow.compute as pc

    values: int = len(column) - column.null_count
    kind = column.type
    if pa.types.is_struct(kind):
        return sum(map(_weight_of_column, column.flatten()))
    if isinstance(kind, pa.ListType | pa.LargeListType | pa.FixedSizeListType) and not pa.types.is_map(kind):
        return _weight_of_column(pc.list_flatten(column))
    if kind in (pa.string(), pa.large_string(), pa.binary(), pa.large_binary()):
        return int(pc.sum(pc.binary_length(column), min_count=0).as_py()) + 4 * values
    has_fixed_width = pa.types.is_primitive(kind) or isinstance(kind, pa.FixedSizeBinaryType)  # decimals too
    return int(values * (kind.bit_width // 8)) if has_fixed_width and values else 0
