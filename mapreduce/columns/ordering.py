"""Grouping and sorting rows by key columns, as `mapreduce.values.keys` does for pairs.

Null comes first, -0.0 and 0.0 are different keys, and strings sort by code point, which is the order of their
UTF-8 bytes. Each column is reduced to integer codes, and numpy sorts those: about three times as fast as
Arrow's comparison sort.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from mapreduce import compiled
from mapreduce.columns.arrays import (
    Numbers,
    array_of,
    buffers_of,
    bytes_of,
    contiguous,
    is_bytes,
    is_valid,
    numbers,
    table_of,
    taken,
)
from mapreduce.columns.rows import Names, check_columns
from mapreduce.errors import BadKey

# A string's sort word holds this many of its bytes, and in its last byte the length, capped at 8.
_WORD_BYTES = 7
_MASKS = np.array([(1 << 64) - (1 << 64 - 8 * min(count, _WORD_BYTES)) for count in range(9)], np.uint64)
# If half of the first rows are repeats, it pays to sort only the distinct strings.
_SAMPLE_ROWS = 4096

Codes = tuple[Numbers, int]
"""An integer for each row, and a bound above all of them."""


class Sorted(NamedTuple):
    """Rows with their order. They are not moved, since a join needs only some of them.

    Attributes:
        table: the rows.
        order: their positions in the table, sorted.
        is_first: for each entry of `order`, whether it is the first with its key.
        is_new: whether it differs from the entry before in the key or a secondary sort column.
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
        if types.is_floating(column.type) and pc.any(pc.is_nan(column)).as_py():
            raise BadKey(f"NaN cannot be a key: it equals nothing, not even itself (column {name!r})")


def check_sortable(name: str, kind: pa.DataType) -> None:
    """Raise `BadKey` unless values of this type have an order."""
    kind = getattr(kind, "storage_type", kind)
    if types.is_nested(kind) or types.is_interval(kind):
        raise BadKey(f"column {name!r} is {kind}, which has no order; use one column for each of its fields")


def sort(table: pa.Table, key: Names, then: Names = (), *, only_groups: bool = False) -> Sorted:
    """Sort rows by key and secondary columns. Equal rows keep their order.

    With `only_groups`, equal secondary values come together in any order, which is faster.
    """
    by_key = _combined(table, key, ranks)
    by_all = _combined(table, then, _hashed if only_groups else ranks, by_key)
    order = stable_order(by_all)
    is_first = changes(by_key[0][order])
    return Sorted(table, order, is_first, changes(by_all[0][order]) if then else is_first)


def group(table: pa.Table, key: Names) -> tuple[Numbers, Numbers]:
    """Group rows by hashing. Return each row's group number, and the position of one row of each group."""
    ids, count = _combined(table, key, _hashed)
    if len(key) > 1:
        ids, count = _hashed(array_of(ids))
    rows = np.zeros(min(count, len(ids)), np.int64)
    rows[ids] = np.arange(len(ids))
    return ids, rows


def stable_order(codes: Codes) -> Numbers:
    """Return the positions that sort the codes; equal ones keep their order."""
    values, bound = codes
    bits = len(values).bit_length()
    if bound.bit_length() + bits > 63:
        return np.argsort(values, kind="stable")
    packed: Numbers = values.astype(np.int64)
    packed <<= bits
    packed |= np.arange(len(values))
    packed.sort()
    packed &= (1 << bits) - 1
    return packed


def changes(values: Numbers) -> Numbers:
    """Return which values differ from the one before; the first does."""
    differs = np.ones(len(values), np.bool_)
    np.not_equal(values[1:], values[:-1], out=differs[1:])
    return differs


def ranks(column: Any) -> Codes:
    """Return codes that compare as a column's values do."""
    array = _stored(column)
    if array.null_count == len(array):
        return np.zeros(len(array), np.int64), 1
    if array.null_count:
        found, bound = ranks(array.drop_null())
        codes = np.zeros(len(array), np.int64)
        codes[is_valid(array)] = found + 1
        return codes, bound + 1
    if is_bytes(array.type):
        if len(array) < 4 * _SAMPLE_ROWS or _hashed(array[:_SAMPLE_ROWS])[1] > _SAMPLE_ROWS // 2:
            return _string_ranks(array)
        ids, rows = group(table_of({"value": array}), ("value",))
        codes, bound = _string_ranks(taken(array, rows))
        return codes[ids], bound
    if types.is_decimal(array.type):
        return _compared(array)
    if types.is_floating(array.type):
        bits = numbers(array.cast(pa.float64()), np.int64)
        return _integer_ranks(bits ^ ((bits >> 63) & np.int64((1 << 63) - 1)))
    if types.is_boolean(array.type):
        array = array.cast(pa.int8())
    sign = "u" if types.is_unsigned_integer(array.type) else "i"
    return _integer_ranks(numbers(array, f"{sign}{array.type.byte_width}").astype(f"{sign}8", copy=False))


def _stored(column: Any) -> pa.Array:
    array = contiguous(column)
    return array.storage if isinstance(array, pa.ExtensionArray) else array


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


def _by_core(function: Callable[[Any], tuple[bytes, int] | None], array: pa.Array) -> Codes | None:
    is_plain = array.type in (pa.string(), pa.binary()) and not array.null_count
    found = function(buffers_of(array)) if is_plain else None
    return found and (np.frombuffer(found[0], np.int64), found[1])


def _hashed(column: Any) -> Codes:
    array = _stored(column)
    if array.null_count == len(array):
        return np.zeros(len(array), np.int64), 1
    if compiled.core and (codes := _by_core(compiled.core.group_strings, array)):
        return codes
    if types.is_floating(array.type):
        array = array.cast(pa.float64()).view(pa.int64())
    encoded = array.dictionary_encode(null_encoding="encode")
    return numbers(encoded.indices, np.int32).astype(np.int64), len(encoded.dictionary)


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
    order = numbers(pc.sort_indices(encoded.dictionary), np.int64)
    codes, bound = _numbered(order, np.ones(len(order), np.bool_))
    return codes[numbers(encoded.indices, np.int32)], bound


def _string_ranks(array: pa.Array) -> Codes:
    if compiled.core and (codes := _by_core(compiled.core.rank_strings, array)):
        return codes
    words = _sort_words(array)
    order = np.argsort(words)
    words = words[order]
    is_new = changes(words)
    is_tied = ~is_new & (words.astype(np.uint8) > _WORD_BYTES)
    is_tied[:-1] |= is_tied[1:]
    tied = np.flatnonzero(is_tied)
    if len(tied):
        # Whole strings sort as their words do, so the tied rows can be sorted together into the same places.
        rows = order[tied]
        codes = _compared(taken(array, rows))
        within = stable_order(codes)
        order[tied] = rows[within]
        is_new[tied] = changes(codes[0][within])
    return _numbered(order, is_new)


def _sort_words(array: pa.Array) -> Numbers:
    """Return a 64-bit word for each string, made of its first bytes after the prefix that all share."""
    offsets, data = bytes_of(array)
    starts, lengths = offsets[:-1].astype(np.int64), np.diff(offsets)
    skipped, most = 0, min(int(lengths.min()), 64)
    if lengths[-1] < most + 8:  # the last word may reach past the end
        data = np.concatenate((data, np.zeros(8, np.uint8)))
    at_every_byte = np.ndarray(len(data) - 7, ">u8", data, strides=(1,))
    while True:
        words: Numbers = at_every_byte[skipped:][starts].astype(np.uint64)
        shared = min((64 - int(words.min() ^ words.max()).bit_length()) // 8, most - skipped)
        if not shared:
            break
        skipped += shared
    left = np.minimum(lengths - skipped, _WORD_BYTES + 1)
    words &= _MASKS[left]
    words |= left.astype(np.uint64)
    return words
