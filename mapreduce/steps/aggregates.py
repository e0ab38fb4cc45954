"""Aggregates, `distinct` and `top` on Arrow columns. `mapreduce.steps.plain` defines their answers."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, groupby, pairwise
from random import Random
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
    decoded,
    is_valid,
    numbers,
    slices,
    table_of,
    taken,
    with_gaps,
)
from mapreduce.records.columns.key_index import KeyIndex
from mapreduce.records.columns.ordering import (
    Sorted,
    best_rows,
    changes,
    check_key,
    check_sortable,
    group,
    has_codes,
    ordered_codes,
    values_of_codes,
)
from mapreduce.records.columns.plain_rows import Names, check_columns
from mapreduce.records.columns.reduction import Observe, Reduction
from mapreduce.records.columns.schemas import beyond_floats, exceeds_floats, is_blank
from mapreduce.records.columns.shuffle import rounds
from mapreduce.steps.column_sums import (
    LOW,
    FloatSums,
    Groups,
    filled,
    final_sums,
    only_decimal_mean,
    with_room,
)
from mapreduce.steps.operations import ONLY_MEAN, Aggregate, CountDistinct, Distinct, Top, check_same_columns
from mapreduce.steps.sums import not_numbers

SAMPLED_FROM_ROWS = 20_000
# If every row occurs twice, 94% of a sample of one row in eight are distinct.
MOSTLY_DISTINCT = 0.97
# If so many rows are mostly distinct, there are millions of keys.
TRIED_ROWS = 1 << 17
# Hashing has paid if at most this share of the rows is left. If not, so many times as many rows go unhashed.
WORTH_HASHING = 0.8
UNHASHED_FACTOR = 16
# Sums of 32 bits must fit in 64.
MAX_COMBINED_ROWS = 1 << 30
STEP_ROWS = 1 << 16
STEP_BYTES = 4 << 20


class _Partial:
    """The state of an aggregate for tables of one schema. That of result i is in the columns `#i.…`."""

    def __init__(self, operation: Aggregate, schema: pa.Schema) -> None:
        self._operation = operation
        self._rows = np.zeros(0, np.int64)
        # A sum and a mean of one column share their state.
        self._wanted = [("sum" if how == "mean" else how, name) for _, how, name in operation.results]
        self._states = {
            (how, name): accumulator(how, name, schema.field(name).type)
            for how, name in self._wanted
            if name is not None
        }

    @property
    def size_bytes(self) -> int:
        return self._rows.nbytes + sum(state.size_bytes for state in self._states.values())

    def add(self, table: pa.Table, groups: Groups) -> None:
        self._rows = with_room(self._rows, groups.total)
        if compiled.core:
            compiled.core.add_integers(self._rows, groups.ids, b"", 0, False)
        else:
            np.add.at(self._rows, groups.ids, 1)
        for (_, name), state in self._states.items():
            state.add(groups, contiguous(table[name]))

    def rows(self, count: int) -> Numbers:
        """Return how many rows each group has."""
        return self._rows[:count]

    def table(self, keys: pa.Table, count: int) -> pa.Table:
        states = {wanted: state.columns(self.rows(count)) for wanted, state in self._states.items()}
        columns = {name: keys[name] for name in self._operation.key}
        for number, (how, name) in enumerate(self._wanted):
            state = {"count": array_of(self.rows(count))} if name is None else states[how, name]
            if how == "sum" and not numbers(state["count"], np.int64).any():
                # The sums of a blank column are blank too, so that they can give way; see `_deciding`.
                blank = {part: pa.nulls(count, column.type) for part, column in state.items()}
                state = blank | {"count": state["count"]}
            columns |= {f"#{number}.{part}": column for part, column in state.items()}
        return table_of(columns)


class AggregateColumns(Reduction):
    """Adds rows to the states of their keys as they arrive, and shuffles the states when memory is full.

    If nearly every row has a new key, hashing does not pay. For a while, each row is then a state of its own.

    Args:
        state_bytes: The states may take this much memory, and their hash tables as much again. If a round of
            rows is larger, its size is the limit.
    """

    def __init__(self, operation: Aggregate, state_bytes: int = 0) -> None:
        super().__init__(operation.key)
        self._state_bytes = state_bytes
        self._filled: set[str] = set()  # the columns of states in which any map task has had values
        self._operation = operation

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        needed = self._operation.needed
        check_columns(needed, table.column_names)
        return super().prepare(table.select(needed) if needed else _nulls(("rows",), len(table)), input_name)

    def large_columns(self, table: pa.Table) -> list[str]:
        return [
            f"#{number}.{name}"
            for number, (_, how, name) in enumerate(self._operation.results)
            if how in ("min", "max") and beyond_floats(table.select([name]))  # a sum has its own mark
        ]

    def combined(self, tables: Iterator[pa.Table], size_bytes: int, observe: Observe) -> Iterator[pa.Table]:
        state_bytes = max(size_bytes, self._state_bytes if compiled.core else 0)
        # Sums of two types merge even if their columns do not, whether or not they meet in one task.
        for _, alike in groupby(tables, _value_types):
            rest = _steps(alike, self.key, size_bytes)
            for first in rest:
                table, rows, has_paid = self._hashed(chain([first], rest), state_bytes, observe)
                del first
                yield from slices(table, size_bytes)
                del table
                if not has_paid:
                    unhashed = map(decoded, _first_rows(rest, UNHASHED_FACTOR * rows))
                    yield from (
                        self._unhashed(some, observe) for some in rounds(unhashed, self.key, size_bytes)
                    )

    def _hashed(
        self, tables: Iterator[pa.Table], size_bytes: int, observe: Observe
    ) -> tuple[pa.Table, int, bool]:
        """Combine tables while memory lasts and keys repeat. Also return the rows, and whether it paid."""
        index = KeyIndex()
        partial = None
        rows = 0
        for table in tables:
            partial = partial or _Partial(self._operation, table.schema)
            ids = index.add(table.select(self.key))
            partial.add(table, Groups(ids, index.count))
            rows += len(table)
            is_futile = rows >= TRIED_ROWS and index.count > MOSTLY_DISTINCT * rows
            is_full = max(index.size_bytes + partial.size_bytes, index.table_bytes) > size_bytes
            if is_futile or is_full or rows >= MAX_COMBINED_ROWS:
                break
        assert partial is not None
        observe(index.keys(), partial.rows(index.count))
        return partial.table(index.keys(), index.count), rows, index.count <= WORTH_HASHING * rows

    def _unhashed(self, table: pa.Table, observe: Observe) -> pa.Table:
        observe(table, None)
        partial = _Partial(self._operation, table.schema)
        partial.add(table, Groups(np.arange(len(table)), len(table)))
        return partial.table(table, len(table))

    def receive(self, table: pa.Table) -> pa.Table:
        self._filled.update(field.name for field in table.schema if not is_blank(field))
        return table

    def _deciding(self, prefix: str, sums: dict[str, Any]) -> dict[str, Any]:
        """Leave out the sums of blank columns, where they do not mix: with decimals or large integers."""
        if "large" in sums and prefix + "floats" not in self._filled:
            sums = {part: column for part, column in sums.items() if part != "floats"}
        if "decimal" not in sums:
            return sums
        filled = {part: column for part, column in sums.items() if prefix + part in self._filled}
        return filled or {"decimal": sums["decimal"]}

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        table = None
        for table, is_first in _whole_groups(chunks):
            yield self._results(table, is_first)
        if table is None:
            nothing = self._unhashed(_nulls(self._operation.needed, 0), lambda *_: None)
            yield self._results(nothing, np.zeros(0, np.bool_))

    def _results(self, table: pa.Table, is_first: Numbers) -> pa.Table:
        firsts = np.flatnonzero(is_first)
        groups = Groups(np.cumsum(is_first) - 1, len(firsts) if self.key else 1)
        columns = {name: table[name] if is_first.all() else taken(table[name], firsts) for name in self.key}
        for number, (result, function, name) in enumerate(self._operation.results):
            prefix = f"#{number}."
            state = {
                one.removeprefix(prefix): table[one] for one in table.column_names if one.startswith(prefix)
            }
            if name is not None and function in ("min", "max"):
                best = accumulator(function, name, state[name].type)
                best.add(groups, contiguous(state[name]))
                columns[result] = best.columns(np.zeros(groups.total))[name]
                continue
            counts = groups.add(numbers(state.pop("count"), np.int64))
            if name is None or function == "count":
                columns[result] = array_of(counts)
                continue
            sums = self._deciding(prefix, state)
            if result == ONLY_MEAN and sums.keys() == {"decimal"}:
                columns[result] = only_decimal_mean(sums["decimal"], groups, int(counts[0]))
            else:
                columns[result] = final_sums(name, sums, groups, counts, mean=function == "mean")
        return table_of(columns)


def _whole_groups(chunks: Iterator[Sorted]) -> Iterator[tuple[pa.Table, Numbers]]:
    """Cut sorted rows between keys, without a copy: no user code sees where these rows are cut."""
    rest: list[tuple[pa.Table, Numbers]] = []  # the last key, which may continue
    for chunk in chunks:
        tables, flags = zip(*rest, (chunk.rows(), chunk.is_first), strict=True)
        table = pa.concat_tables(tables)
        is_first = np.concatenate(flags)
        firsts = np.flatnonzero(is_first)
        last = int(firsts.max(initial=0))
        for start, end in pairwise([*firsts[:-1:STEP_ROWS].tolist(), last]):
            yield table.slice(start, end - start), is_first[start:end]
        rest = [(table.slice(last), is_first[last:])]
    yield from rest


def _value_types(table: pa.Table) -> list[pa.DataType]:
    return [kind.value_type if pa.types.is_dictionary(kind) else kind for kind in table.schema.types]


def _steps(tables: Iterator[pa.Table], key: Names, size_bytes: int) -> Iterator[pa.Table]:
    """Cut large tables, so that temporary arrays stay in the processor's cache. An empty table passes."""
    if not compiled.core:  # see `KeyIndex`
        yield from rounds(map(decoded, tables), key, size_bytes)
        return
    for table in tables:
        rows = max(1, min(STEP_ROWS, STEP_BYTES * len(table) // (table.nbytes or 1)))
        yield from (table.slice(start, rows) for start in range(0, len(table) or 1, rows))


def _first_rows(tables: Iterator[pa.Table], rows: int) -> Iterator[pa.Table]:
    """Yield tables until they have so many rows."""
    for table in tables:
        yield table
        if (rows := rows - len(table)) <= 0:
            return


class DistinctColumns(Reduction):
    """Without key columns, compares all columns."""

    def __init__(self, operation: Distinct) -> None:
        super().__init__(operation.key)
        self._is_whole = not operation.key
        self._is_by_name = operation.by_name

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        if self._is_by_name:
            check_key(table, tuple(table.column_names))
            return self.receive(table)
        return super().prepare(self.receive(table), input_name).select(self.key)

    def combined(self, tables: Iterator[pa.Table], size_bytes: int, observe: Observe) -> Iterator[pa.Table]:
        if not self._is_by_name:
            yield from super().combined(tables, size_bytes, observe)
            return
        # A later table may bring more key columns.
        for names, alike in groupby(tables, lambda table: tuple(table.column_names)):
            for table in rounds(alike, names, size_bytes):
                observe(table, None)
                yield self.combine(table)

    def combine(self, table: pa.Table) -> pa.Table:
        return with_fewer_repeats(table, table)

    def receive(self, table: pa.Table) -> pa.Table:
        if self._is_by_name:
            self.key = tuple(dict.fromkeys([*self.key, *table.column_names]))
        elif self._is_whole:
            self.key = self.key or tuple(table.column_names)
            check_same_columns(self.key, tuple(table.column_names))
        return table

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        return (taken(chunk.table, chunk.order[chunk.is_first]) for chunk in chunks)


class CountDistinctColumns(Reduction):
    """Counts changes among the sorted values of a key, so they need not fit in memory."""

    only_groups = True

    def __init__(self, operation: CountDistinct) -> None:
        super().__init__(operation.key, (operation.column,))
        self._counts = AggregateColumns(Aggregate(key=self.key, results=(("count", "count", None),)))

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        return super().prepare(table, input_name).select(self.key + self.then)

    def combine(self, table: pa.Table) -> pa.Table:
        return with_fewer_repeats(table, table)

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        return self._counts.reduce(map(self._counted, chunks))

    def _counted(self, chunk: Sorted) -> Sorted:
        starts = np.flatnonzero(changes(np.cumsum(chunk.is_first)))
        is_counted = chunk.is_new & is_valid(chunk.table[self.then[0]])[chunk.order]
        columns = {name: taken(chunk.table[name], chunk.order[starts]) for name in self.key}
        columns["#0.count"] = array_of(np.add.reduceat(is_counted, starts, dtype=np.int64))
        is_first = chunk.is_first[starts]
        return Sorted(table_of(columns), np.arange(len(starts)), is_first, is_first)


class TopColumns(Reduction):
    """Shuffles the best rows of each key and round."""

    def __init__(self, operation: Top) -> None:
        super().__init__(operation.key, tuple(name for name in operation.ties if name not in operation.key))
        self._top = operation

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        check_columns(self._top.needed, table.column_names)
        column = table[self._top.column]
        check_sortable(self._top.column, column.type)
        rows = comparable(column)
        return super().prepare(table if rows is None else taken(table, rows), input_name)

    def combine(self, table: pa.Table) -> pa.Table:
        return taken(table, self._best_rows(table, group(table, self.key)[0]))

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        held: list[pa.Table] = []  # the best rows so far of the last key, which may continue
        for chunk in chunks:
            table = pa.concat_tables([*held, chunk.rows()])
            ids = np.concatenate((np.zeros(sum(map(len, held)), np.int64), np.cumsum(chunk.is_first)))
            best = self._best_rows(table, ids)
            is_last = ids[best] == ids.max(initial=0)
            yield taken(table, best[~is_last])
            held = [taken(table, best[is_last])]
        yield from held

    def _best_rows(self, table: pa.Table, ids: Numbers) -> Numbers:
        return best_rows(table[self._top.column], ids, self._top.n, smallest=self._top.smallest)


def with_fewer_repeats(table: pa.Table, keys: pa.Table) -> pa.Table:
    """Keep the first row of each key, unless a sample shows so few repeats that shuffling them is cheaper."""
    names = tuple(keys.column_names)
    if len(table) >= SAMPLED_FROM_ROWS:
        lots = np.frombuffer(Random(0).randbytes(len(table)), np.uint8)
        sample = taken(keys, np.flatnonzero(lots % 8 == 0))
        if len(group(sample, names)[1]) > MOSTLY_DISTINCT * len(sample):
            return table
    return taken(table, group(keys, names)[1])


def _nulls(names: Names, rows: int) -> pa.Table:
    return table_of({name: pa.nulls(rows) for name in names})


# -- accumulators ---------------------------------------------------------------------------------------
#
# The state of one aggregate for each group, to which rows are added as they arrive.
#
# Groups are numbered from 0, and their number may grow with each call. Nothing is rounded, so the state does
# not depend on how the rows were cut. `columns` returns it as it is shuffled.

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
