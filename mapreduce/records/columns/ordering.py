"""Grouping and sorting rows by key columns, as `mapreduce.records.values.keys` does for pairs.

Null comes first, and strings sort by code point, which is the order of their UTF-8 bytes. Each column is
reduced to integer codes, and numpy sorts those: about three times as fast as Arrow's comparison sort.

The code of -0.0 is below that of 0.0, as `min` needs it. So keys first pass through `with_one_zero`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.errors import BadKey
from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    Numbers,
    array_of,
    as_binary,
    buffers_of,
    compute,
    dtype_of,
    is_bytes,
    is_valid,
    nans,
    numbers,
    stored,
    table_of,
    taken,
)
from mapreduce.records.columns.key_index import grouped
from mapreduce.records.columns.plain_rows import Names, check_columns

# If a string occurs so often on average, it pays to sort only the distinct ones.
_WORTH_HASHING = 3
_SAMPLE_ROWS = 4096

Codes = tuple[Numbers, int]
"""An integer for each row, and a bound above all of them."""


class Sorted(NamedTuple):
    """Rows with their order. They are not moved, since a join needs only some of them.

    Attributes:
        order: It lists the rows' positions in `table`, in sorted order.
        is_first: It flags each entry of `order` that is the first with its key.
        is_new: It flags each entry that differs from the previous one in the key or a secondary sort column.
    """

    table: pa.Table
    order: Numbers
    is_first: Numbers
    is_new: Numbers

    def rows(self) -> pa.Table:
        """Return the rows in order."""
        return taken(self.table, self.order)


def check_key(table: pa.Table, key: Names) -> None:
    """Raise a `UsageError` unless the key columns exist and hold valid keys."""
    check_columns(key, table.column_names)
    for name in key:
        column = table[name]
        check_sortable(name, column.type)
        if types.is_floating(column.type) and nans(column).any():
            raise BadKey(f"NaN cannot be a key: it equals nothing, not even itself (column {name!r})")


def check_sortable(name: str, kind: pa.DataType) -> None:
    """Raise `BadKey` unless values of this type have an order."""
    kind = getattr(kind, "storage_type", kind)
    if types.is_nested(kind) or types.is_interval(kind):
        raise BadKey(f"column {name!r} is {kind}, which has no order; use one column for each of its fields")


def with_one_zero(table: pa.Table, key: Names) -> pa.Table:
    """Turn -0.0 into 0.0 in the key columns: the two are equal, so they are one group."""
    for at, field in enumerate(table.schema):
        if field.name in key and types.is_floating(field.type):
            with np.errstate(invalid="ignore"):  # the bytes under a null may be any
                values = numbers(table[at], f"f{field.type.byte_width}") + 0
            table = table.set_column(at, field, array_of(values, is_valid(table[at])))
    return table


def sort(
    table: pa.Table, key: Names, then: Names = (), *, only_groups: bool = False, descending: bool = False
) -> Sorted:
    """Sort rows by key and secondary columns. Equal rows keep their order.

    With `only_groups`, equal secondary values come together in any order, which is faster. `descending`
    reverses the order of the keys.
    """
    by_key = _combined(table, key, ranks)
    if descending:
        codes, bound = by_key
        by_key = bound - 1 - codes, bound
    by_all = _combined(table, then, _hashed if only_groups else ranks, by_key)
    order = stable_order(by_all)
    is_first = changes(by_key[0][order])
    return Sorted(table, order, is_first, changes(by_all[0][order]) if then else is_first)


def group(table: pa.Table, key: Names) -> tuple[Numbers, Numbers]:
    """Group rows by hashing. Return each row's group number, and the first row of each group."""
    return grouped(table.select(key))


def stable_order(codes: Codes) -> Numbers:
    """Return the positions that sort the codes; equal ones keep their order."""
    values, bound = codes
    if bound <= 1 << 8:
        return np.argsort(values.astype(np.uint8), kind="stable")  # a radix sort
    bits = len(values).bit_length()
    # Sorting numbers is several times as fast as sorting positions, so each row's position joins its code.
    dropped = max(0, bound.bit_length() + bits - 63)
    packed: Numbers = values.astype(np.int64)
    if dropped:
        packed >>= dropped
    packed <<= bits
    packed |= np.arange(len(values))
    packed.sort()
    is_tied = ~changes(packed >> bits) if dropped else None
    packed &= (1 << bits) - 1
    if is_tied is not None and is_tied.any():
        # Whole codes sort as their upper bits do, so tied rows can be sorted together into the same
        # positions.
        ties = np.cumsum(~is_tied)
        is_tied[:-1] |= is_tied[1:]
        rows = packed[is_tied]
        rest = ties[is_tied] << dropped | values[rows] & (1 << dropped) - 1
        packed[is_tied] = rows[_order_of_ties(rest, bound)]
    return packed


def _order_of_ties(codes: Numbers, bound_before: int) -> Numbers:
    bound = int(codes.max()) + 1
    return stable_order((codes, bound)) if 2 * bound <= bound_before else np.argsort(codes, kind="stable")


def best_rows(column: Any, ids: Numbers, n: int, *, smallest: bool) -> Numbers:
    """Return the positions of each group's `n` best values, by group and then best first.

    Equal values keep their order. The column has neither nulls nor NaN.
    """
    if not len(ids):
        return ids
    array, n = stored(column), min(n, len(ids))
    if compiled.core:
        codes = ordered_codes(array) if has_codes(array.type) else ranks(array)[0]
        found = compiled.core.best_rows(ids, codes if smallest else ~codes, int(ids.max()) + 1, n)
        return np.frombuffer(found, np.int64)
    codes, bound = ranks(array)
    codes = ids * bound + (codes if smallest else bound - 1 - codes)
    order = stable_order((codes, int(codes.max()) + 1))
    places = np.arange(len(order))
    group_starts = np.maximum.accumulate(np.where(changes(ids[order]), places, 0))
    best: Numbers = order[places - group_starts < n]
    return best


def has_codes(kind: pa.DataType) -> bool:
    """Whether `ordered_codes` takes a type."""
    return bool(types.is_integer(kind) or types.is_floating(kind) or types.is_temporal(kind))


def ordered_codes(array: pa.Array) -> Numbers:
    """Return 64-bit integers that compare as these numbers or times do. Those of nulls are undefined."""
    with np.errstate(invalid="ignore"):
        values = numbers(array, dtype_of(array.type))
        return _reordered(values.astype(f"{values.dtype.kind}8", copy=False).view(np.int64), array.type)


def values_of_codes(codes: Numbers, valid: Numbers, kind: pa.DataType) -> pa.Array:
    """Undo `ordered_codes`."""
    dtype = dtype_of(kind)
    return array_of(_reordered(codes, kind).view(f"{dtype[0]}8").astype(dtype), valid).view(kind)


def _reordered(bits: Numbers, kind: pa.DataType) -> Numbers:
    """Map the 64 bits of values to integers of the same order, or back."""
    if types.is_floating(kind):
        flips: Numbers = bits >> 63
        flips &= (1 << 63) - 1
        flips ^= bits
        return flips
    return bits ^ np.int64(-(1 << 63)) if types.is_uint64(kind) else bits


def changes(values: Numbers) -> Numbers:
    """Return which values differ from the one before; the first does."""
    differs = np.ones(len(values), np.bool_)
    np.not_equal(values[1:], values[:-1], out=differs[1:])
    return differs


def ranks(column: Any) -> Codes:
    """Return codes that compare as a column's values do."""
    array = stored(column)
    if array.null_count == len(array):
        return np.zeros(len(array), np.int64), 1
    if array.null_count:
        found, bound = ranks(array.drop_null())
        codes = np.zeros(len(array), np.int64)
        codes[is_valid(array)] = found + 1
        return codes, bound + 1
    if is_bytes(array.type):
        if len(array) < 4 * _SAMPLE_ROWS or _WORTH_HASHING * _distinct_count(array) > len(array):
            return _string_ranks(array)
        ids, rows = grouped(table_of({"value": array}))
        codes, bound = _string_ranks(taken(array, rows))
        return codes[ids], bound
    if types.is_decimal(array.type):
        return _compared(array)
    return _integer_ranks(ordered_codes(array.cast(pa.int8()) if types.is_boolean(array.type) else array))


def _distinct_count(array: pa.Array) -> float:
    """Estimate how many values there are, from the repeats among the first (the birthday problem)."""
    repeats = _SAMPLE_ROWS - _hashed(array[:_SAMPLE_ROWS])[1]
    return _SAMPLE_ROWS**2 / (2 * repeats + 1)


def _combined(
    table: pa.Table, names: Names, code: Callable[[Any], Codes], first: Codes | None = None
) -> Codes:
    for name in names:
        codes, bound = code(table[name])
        if first is not None:
            before, count = first if first[1] * bound < 1 << 62 else _integer_ranks(first[0])
            codes, bound = before * bound + codes, count * bound
        first = codes, bound
    return first or (np.zeros(len(table), np.int64), 1)


def _hashed(column: Any) -> Codes:
    ids, rows = grouped(table_of({"value": column}))
    return ids, max(1, len(rows))


def _integer_ranks(values: Numbers) -> Codes:
    least = values.min()
    span = int(values.max()) - int(least)
    if span < 1 << 30:
        return (values - least).astype(np.int64, copy=False), span + 1
    order = np.argsort(values)
    return _numbered(order, changes(values[order]))


def _numbered(order: Numbers, is_new: Numbers) -> Codes:
    codes = np.empty(len(order), np.int64)
    codes[order] = np.cumsum(is_new)
    return codes, int(codes[order[-1]]) + 1


def _compared(array: pa.Array) -> Codes:
    """Rank by comparing whole values, each distinct value once."""
    encoded = array.dictionary_encode()
    order = numbers(compute().sort_indices(encoded.dictionary), np.int64)
    codes, bound = _numbered(order, np.ones(len(order), np.bool_))
    return codes[numbers(encoded.indices, np.int32)], bound


def _string_ranks(array: pa.Array) -> Codes:
    if compiled.core and (found := compiled.core.rank_strings(buffers_of(as_binary(array)))):
        return np.frombuffer(found[0], np.int64), found[1]
    return _compared(array)
