"""Exact sums of groups on Arrow columns, equal to those of `mapreduce.steps.sums`.

Integers are added as their upper and lower 32 bits, which cannot overflow. A partial sum of floats is a list
of terms; ordinary data needs two. The compiled core keeps two for each group: a running sum, and the sum of
its rounding errors. What these cannot hold exactly, or everything without the core, is split without error
into levels: each level holds multiples of one power of two, small enough to be added exactly in any order.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    Numbers,
    array_of,
    contiguous,
    dtype_of,
    is_valid,
    list_items,
    list_lengths,
    numbers,
    offsets_of,
    table_of,
)
from mapreduce.records.columns.ordering import stable_order
from mapreduce.steps.sums import decimal_mean, too_large, total

LOW = (1 << 32) - 1
# Splitting larger floats could overflow, so they stay terms of their own.
_HUGE = 2.0**960
# Left-over terms are shortened when there are so many, and twice as many as before.
_REST_TERMS = 1 << 16


class Groups(NamedTuple):
    """Each row's group number, and the number of groups."""

    ids: Numbers
    total: int

    def add(self, values: Numbers) -> Numbers:
        """Return the sum of each group."""
        sums = np.zeros(self.total, values.dtype)
        with np.errstate(invalid="ignore", over="ignore"):
            np.add.at(sums, self.ids, values)
        return sums

    def where(self, keep: Numbers) -> Groups:
        """Return the groups of some of the rows."""
        return Groups(self.ids[keep], self.total)


def with_room(state: Numbers, groups: int, empty: Any = 0) -> Numbers:
    """Return an array with an entry for at least so many groups; new ones are `empty`."""
    if len(state) >= groups:
        return state
    larger = np.full((max(groups, 2 * len(state)), *state.shape[1:]), empty, state.dtype)
    larger[: len(state)] = state
    return larger


class FloatSums:
    """The exact sum of each group."""

    def __init__(self) -> None:
        self._pairs = np.zeros((0, 2))
        self._rest: list[tuple[Numbers, Numbers]] = []  # group numbers, and terms
        self._rest_count = self._shortened_count = 0

    @property
    def size_bytes(self) -> int:
        """About how much memory the sums take."""
        return self._pairs.nbytes + 16 * self._rest_count

    def add(self, groups: Groups, values: Numbers) -> None:
        """Add a float for each row."""
        self._pairs, ids = with_room(self._pairs, groups.total), groups.ids
        if compiled.core and (left_over := compiled.core.add_floats(self._pairs, ids, values)) is not None:
            ids = np.frombuffer(left_over, np.int64)[::2]
            values = np.frombuffer(left_over, np.float64)[1::2]
        if len(ids):
            self._rest.append((ids, values))
            self._rest_count += len(ids)
        if self._rest_count > 2 * max(self._shortened_count, groups.total) + _REST_TERMS:
            self._rest = [_shortened(self._rest, groups.total)]
            self._rest_count = self._shortened_count = len(self._rest[0][0])

    def terms(self, count: int) -> pa.Array:
        """Return for each of so many groups a short list of floats with exactly its sum."""
        pairs = with_room(self._pairs, count)[:count]
        is_term = pairs != 0
        terms = pairs[is_term]
        lengths = np.add(is_term[:, 0], is_term[:, 1], dtype=np.int64)
        if self._rest:
            ids, terms = _shortened([(np.repeat(np.arange(count), lengths), terms), *self._rest], count)
            terms, lengths = terms[stable_order((ids, count))], np.bincount(ids, minlength=count)
        return pa.ListArray.from_arrays(array_of(offsets_of(lengths).astype(np.int32)), array_of(terms))

    def rounded(self, count: int) -> Numbers:
        """Return the float nearest to each sum. Adding two floats rounds once; more need exact arithmetic."""
        if not self._rest:
            pairs = with_room(self._pairs, count)[:count]
            return pairs[:, 0] + pairs[:, 1]
        lists = self.terms(count)
        lengths = list_lengths(lists)
        sums = Groups(np.repeat(np.arange(count), lengths), count).add(numbers(lists.flatten(), np.float64))
        long = np.flatnonzero(lengths > 2)
        sums[long] = list(map(total, lists.take(array_of(long)).to_pylist()))
        sums[np.isnan(sums)] = math.nan  # the sign of a NaN depends on the order of its terms
        return sums


def final_sums(name: str, state: dict[str, Any], groups: Groups, counts: Numbers, *, mean: bool) -> Any:
    """Merge partial sums into each group's sum or mean, which is null where its count is 0.

    Raises:
        BadValue: a sum is out of range.
    """
    if "decimal" in state:
        if len(state) > 1:
            raise BadValue(f"column {name!r} is decimal in some rows only; give it one type in a mapper")
        exact = _decimal_sums(state["decimal"], groups)
        if not mean:
            try:
                return exact.cast(pa.decimal128(38, exact.type.scale))
            except pa.ArrowInvalid:
                raise BadValue(f"the sum of column {name!r} has more than 38 digits") from None
        sums = np.array([float(value or 0) for value in exact.to_pylist()], np.float64)
    elif mean or "floats" in state:
        sums = _rounded(state, groups)
    elif state:
        high, low = (groups.add(filled(state[half], np.int64)) for half in ("high", "low"))
        high, low = high + (low >> 32), low & LOW
        if (high != high.astype(np.int32)).any():
            raise too_large(name)
        sums = high << 32 | low
    else:
        return pa.nulls(groups.total)
    return array_of(sums / np.maximum(counts, 1) if mean else sums, counts > 0)


def only_decimal_mean(sums: Any, groups: Groups, count: int) -> pa.Array:
    """Return the mean of the only group, as a column with just the digits that it needs."""
    (exact,) = _decimal_sums(sums, groups).to_pylist()
    return pa.array([decimal_mean(exact, count) if count else None])


def filled(column: Any, dtype: Any) -> Numbers:
    """Return a column's numbers, with 0 for null."""
    kind = column.type
    if types.is_integer(kind) or types.is_floating(kind):
        with np.errstate(invalid="ignore"):  # the bytes under a null may be any
            values = numbers(column, dtype_of(kind)).astype(dtype, copy=False)
    else:
        values = numbers(column.cast(pa.from_numpy_dtype(dtype)), dtype)
    return np.where(is_valid(column), values, dtype(0)) if column.null_count else values


def _decimal_sums(column: Any, groups: Groups) -> Any:
    wide = column.cast(pa.decimal256(76, column.type.scale))
    if not len(wide):
        return pa.nulls(groups.total, wide.type)
    grouped = table_of({"id": array_of(groups.ids), "value": wide}).group_by("id", use_threads=False)
    return grouped.aggregate([("value", "sum")]).sort_by("id")["value_sum"]


def _shortened(terms: list[tuple[Numbers, Numbers]], count: int) -> tuple[Numbers, Numbers]:
    """Return few (group numbers, terms) with the same sums."""
    ids, values = map(np.concatenate, zip(*terms, strict=True))
    ids, values = map(np.concatenate, zip(*_levels(values, Groups(ids, count)), strict=True))
    return ids, values


def _levels(values: Numbers, groups: Groups) -> Iterator[tuple[Numbers, Numbers]]:
    """Yield (group numbers, terms)."""
    is_special = ~np.isfinite(values)
    is_left = np.abs(values) < _HUGE
    is_huge = ~(is_special | is_left)
    yield groups.ids[is_huge], values[is_huge]
    sums = groups.where(is_special).add(values[is_special])
    while True:  # ends: each level takes at least 20 bits off the largest value
        yield np.flatnonzero(sums), sums[sums != 0]
        values, groups = values[is_left], groups.where(is_left)
        if not len(values):
            return
        pivot = math.ldexp(1.0, math.frexp(np.abs(values).max())[1] + (len(values) + 2).bit_length())
        level = (values + pivot) - pivot
        sums = groups.add(level)
        values -= level
        is_left = values != 0


def _rounded(state: dict[str, Any], groups: Groups) -> Numbers:
    sums = FloatSums()
    if "floats" in state:
        lists = contiguous(state["floats"])
        owners = Groups(np.repeat(groups.ids, list_lengths(lists)), groups.total)
        sums.add(owners, numbers(list_items(lists), np.float64))
    if "high" in state:
        high = filled(state["high"], np.int64)
        for terms in ((high >> 32) * 2.0**64, (high & LOW) * 2.0**32, filled(state["low"], np.float64)):
            sums.add(groups, terms)
    return sums.rounded(groups.total)
