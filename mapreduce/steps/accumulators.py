"""The state of one aggregate for each group, to which rows are added as they arrive.

Groups are numbered from 0, and their number may grow with each call. Nothing is rounded, so the state does
not depend on how the rows were cut. `columns` returns it as it is shuffled.
"""

from __future__ import annotations

from typing import Any, Protocol

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    Numbers,
    array_of,
    comparable,
    contiguous,
    is_valid,
    numbers,
    taken,
    with_gaps,
)
from mapreduce.records.columns.ordering import (
    best_rows,
    check_sortable,
    has_codes,
    ordered_codes,
    values_of_codes,
)
from mapreduce.records.columns.schemas import exceeds_floats
from mapreduce.steps.column_sums import LOW, FloatSums, Groups, filled, with_room
from mapreduce.steps.sums import not_numbers

# `_BestRows` shortens its candidates when they have grown by this much, and doubled.
CANDIDATE_BYTES = 1 << 20


class Accumulator(Protocol):
    """One function of one column."""

    @property
    def size_bytes(self) -> int:
        """About how much memory the state takes."""

    def add(self, groups: Groups, column: pa.Array) -> None:
        """Add a value for each row."""

    def columns(self, rows: Numbers) -> dict[str, Any]:
        """Return the state, given the number of rows in each group."""


def accumulator(function: str, name: str, kind: pa.DataType) -> Accumulator:
    """Return the empty state of "count", "sum", "min" or "max" of a column.

    Raises:
        UsageError: the function does not apply to the column's type.
    """
    if function in ("min", "max"):
        check_sortable(name, kind)
        return (_BestNumbers if has_codes(kind) else _BestRows)(name, kind, function == "min")
    if function == "count" or types.is_null(kind):
        return _Counts()
    if types.is_floating(kind):
        return _Floats()
    if types.is_integer(kind) or types.is_boolean(kind) or (types.is_decimal(kind) and kind.precision <= 38):
        return _Integers(kind)
    return _NoNumbers(name, kind)


class _Counts:
    """Counts the nulls, which are usually few; the rows are counted once for all results."""

    def __init__(self) -> None:
        self._nulls = np.zeros(0, np.int64)

    @property
    def size_bytes(self) -> int:
        return self._nulls.nbytes

    def add(self, groups: Groups, column: pa.Array) -> None:
        if column.null_count:
            self._nulls = with_room(self._nulls, groups.total)
            np.add.at(self._nulls, groups.ids[~is_valid(column)], 1)

    def columns(self, rows: Numbers) -> dict[str, Any]:
        nulls = self._nulls
        return {"count": array_of(rows - with_room(nulls, len(rows))[: len(rows)] if len(nulls) else rows)}


class _NoNumbers(_Counts):
    """The sum of a column whose type has none. That is an error only once it has a value."""

    def __init__(self, name: str, kind: pa.DataType) -> None:
        super().__init__()
        self._name = name
        self._kind = kind

    def add(self, groups: Groups, column: pa.Array) -> None:
        if column.null_count < len(column):
            raise not_numbers(self._name, self._kind)
        super().add(groups, column)


class _Floats(_Counts):
    def __init__(self) -> None:
        super().__init__()
        self._sums = FloatSums()

    @property
    def size_bytes(self) -> int:
        return super().size_bytes + self._sums.size_bytes

    def add(self, groups: Groups, column: pa.Array) -> None:
        super().add(groups, column)
        self._sums.add(groups, filled(column, np.float64))

    def columns(self, rows: Numbers) -> dict[str, Any]:
        return super().columns(rows) | {"floats": self._sums.terms(len(rows))}


class _Integers(_Counts):
    """Integers and decimals. Each 32 bits have a sum of 64 bits, so fewer than 2**31 rows cannot overflow."""

    def __init__(self, kind: pa.DataType) -> None:
        super().__init__()
        self._kind = kind
        self._words = 2 if types.is_decimal(kind) else 1
        self._sums = np.zeros((0, 2 * self._words), np.int64)
        self._has_large = False

    @property
    def size_bytes(self) -> int:
        return super().size_bytes + self._sums.nbytes

    def add(self, groups: Groups, column: pa.Array) -> None:
        super().add(groups, column)
        self._sums = sums = with_room(self._sums, groups.total)
        is_signed = not types.is_uint64(self._kind)
        if self._words == 1:
            values = filled(column, np.int64 if is_signed else np.uint64)
            self._has_large |= exceeds_floats(values.min(initial=0), values.max(initial=0))
        else:
            values = numbers(column.cast(pa.decimal128(self._kind.precision, self._kind.scale)), "V16")
            values = values.view(np.int64) * np.repeat(is_valid(column), 2)
        if compiled.core:
            compiled.core.add_integers(sums, groups.ids, values, self._words, is_signed)
            return
        for at, words in enumerate(values.reshape(-1, self._words).T):
            upper = words >> 32 if at + 1 == self._words else words >> 32 & LOW
            np.add.at(sums[:, 2 * at], groups.ids, (words & LOW).astype(np.int64))
            np.add.at(sums[:, 2 * at + 1], groups.ids, upper.astype(np.int64))

    def columns(self, rows: Numbers) -> dict[str, Any]:
        state = super().columns(rows)
        sums = with_room(self._sums, len(rows))[: len(rows)].T
        if self._words == 1:
            if self._has_large:  # every partition learns of a column, whichever rows it gets
                state["large"] = pa.nulls(len(rows))
            return state | {"high": array_of(sums[1] + (sums[0] >> 32)), "low": array_of(sums[0] & LOW)}
        digits = np.empty((len(rows), 8), np.uint32)
        carry = np.zeros(len(rows), np.int64)
        for at in range(8):
            carry += sums[at] if at < len(sums) else 0
            digits[:, at] = carry & LOW
            carry >>= 32
        valid = np.packbits(numbers(state["count"], np.int64) > 0, bitorder="little")
        buffers = [pa.py_buffer(valid), pa.py_buffer(digits.reshape(-1))]
        return state | {
            "decimal": pa.Array.from_buffers(pa.decimal256(50, self._kind.scale), len(rows), buffers)
        }


class _BestNumbers:
    """The least of codes that compare as the values do, or the other way round."""

    def __init__(self, name: str, kind: pa.DataType, smallest: bool) -> None:
        self._name = name
        self._kind = kind
        self._smallest = smallest
        self._codes = np.zeros(0, np.int64)
        self._worst = np.iinfo(np.int64).max if smallest else np.iinfo(np.int64).min  # also of no value
        self._has_worst = np.zeros(0, np.bool_)

    @property
    def size_bytes(self) -> int:
        return self._codes.nbytes

    def add(self, groups: Groups, column: pa.Array) -> None:
        self._codes = with_room(self._codes, groups.total, self._worst)
        self._has_worst = with_room(self._has_worst, groups.total)
        if compiled.core and not column.null_count:
            are_floats = types.is_floating(self._kind)
            values = filled(column, np.float64) if are_floats else ordered_codes(column)
            if compiled.core.keep_extremes(self._codes, groups.ids, values, are_floats, self._smallest):
                return
        ids = groups.ids
        codes = ordered_codes(column)
        if (rows := comparable(column)) is not None:
            ids, codes = ids[rows], codes[rows]
        (np.minimum if self._smallest else np.maximum).at(self._codes, ids, codes)
        self._has_worst[ids[codes == self._worst]] = True

    def columns(self, rows: Numbers) -> dict[str, Any]:
        has_value = self._has_worst[: len(rows)] | (self._codes[: len(rows)] != self._worst)
        return {self._name: values_of_codes(self._codes[: len(rows)] * has_value, has_value, self._kind)}


class _BestRows:
    """Values that only sorting can compare, such as strings."""

    def __init__(self, name: str, kind: pa.DataType, smallest: bool) -> None:
        self._name = name
        self._smallest = smallest
        self._ids = [np.zeros(0, np.int64)]
        self._values = [pa.nulls(0, kind)]
        self.size_bytes = self._kept_bytes = 0

    def add(self, groups: Groups, column: pa.Array) -> None:
        rows = comparable(column)
        self._ids.append(groups.ids if rows is None else groups.ids[rows])
        self._values.append(column if rows is None else taken(column, rows))
        self.size_bytes += self._ids[-1].nbytes + self._values[-1].nbytes
        if self.size_bytes > 2 * self._kept_bytes + CANDIDATE_BYTES:
            self._shorten()

    def _shorten(self) -> None:
        ids = np.concatenate(self._ids)
        values = contiguous(pa.chunked_array(self._values))
        best = best_rows(values, ids, 1, smallest=self._smallest)
        self._ids = [ids[best]]
        self._values = [taken(values, best)]
        self.size_bytes = self._kept_bytes = self._ids[0].nbytes + self._values[0].nbytes

    def columns(self, rows: Numbers) -> dict[str, Any]:
        self._shorten()
        return {self._name: with_gaps(self._values[0], self._ids[0], len(rows))}
