"""Aggregates, `distinct` and `top` on Arrow columns. `mapreduce.steps.plain` defines their answers."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from mapreduce.columns.arrays import Numbers, array_of, flags, is_valid, numbers, table_of, taken
from mapreduce.columns.ordering import Sorted, changes, check_key, check_sortable, group, ranks, stable_order
from mapreduce.columns.reduction import Reduction, whole_groups
from mapreduce.columns.rows import Names, check_columns
from mapreduce.steps.column_sums import Groups, final_sums, partial_sums
from mapreduce.steps.operations import Aggregate, CountDistinct, Distinct, Top, check_same_columns

SAMPLED_FROM_ROWS = 20_000
# If every row occurs twice, 94% of a sample of one row in eight are distinct.
MOSTLY_DISTINCT = 0.97


class AggregateColumns(Reduction):
    """Shuffles one row for each key and round. The state of result i is in the columns `#i.…`."""

    def __init__(self, operation: Aggregate) -> None:
        super().__init__(operation.key)
        self._operation = operation

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        needed = self._operation.needed
        check_columns(needed, table.column_names)
        return super().prepare(table.select(needed) if needed else _nulls(("rows",), len(table)), input_name)

    def combine(self, table: pa.Table) -> pa.Table:
        ids, rows = group(table, self.key)
        groups = Groups(ids, len(rows))
        columns = {name: taken(table[name], rows) for name in self.key}
        for number, (_, function, name) in enumerate(self._operation.results):
            if name is not None and function in ("min", "max"):
                check_sortable(name, table[name].type)
                columns[f"#{number}.{name}"] = _best(table[name], groups, function)
                continue
            counted = ids if name is None else ids[is_valid(table[name])]
            state = {"count": array_of(np.bincount(counted, minlength=groups.total))}
            if name is not None and function != "count":
                state |= partial_sums(name, table[name], groups)
            columns |= {f"#{number}.{part}": column for part, column in state.items()}
        return table_of(columns)

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        table = None
        for table, is_first in whole_groups((chunk.rows(), chunk.is_first) for chunk in chunks):
            yield self._results(table, is_first)
        if table is None:
            yield self._results(self.combine(_nulls(self._operation.needed, 0)), np.zeros(0, np.bool_))

    def _results(self, table: pa.Table, is_first: Numbers) -> pa.Table:
        firsts = np.flatnonzero(is_first)
        groups = Groups(np.cumsum(is_first) - 1, len(firsts) if self.key else 1)
        columns = {name: taken(table[name], firsts) for name in self.key}
        for number, (result, function, name) in enumerate(self._operation.results):
            prefix = f"#{number}."
            state = {
                one.removeprefix(prefix): table[one] for one in table.column_names if one.startswith(prefix)
            }
            if function in ("min", "max"):
                columns[result] = _best(state[name], groups, function)
                continue
            counts = groups.add(numbers(state.pop("count"), np.int64))
            if name is None or function == "count":
                columns[result] = array_of(counts)
            else:
                columns[result] = final_sums(name, state, groups, counts, mean=function == "mean")
        return table_of(columns)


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

    def combine(self, table: pa.Table) -> pa.Table:
        return _with_fewer_repeats(table)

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
        return _with_fewer_repeats(table)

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
        super().__init__(operation.key)
        self._top = operation

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        check_columns(self._top.needed, table.column_names)
        column = table[self._top.column]
        check_sortable(self._top.column, column.type)
        rows = _comparable(column)
        return super().prepare(table if len(rows) == len(table) else taken(table, rows), input_name)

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
        return _best_rows(table[self._top.column], ids, self._top.n, smallest=self._top.smallest)


def _with_fewer_repeats(table: pa.Table) -> pa.Table:
    """Drop repeated rows, unless a sample shows so few that shuffling them is cheaper."""
    names = tuple(table.column_names)
    if len(table) >= SAMPLED_FROM_ROWS:
        lots = np.frombuffer(Random(0).randbytes(len(table)), np.uint8)
        sample = taken(table, np.flatnonzero(lots % 8 == 0))
        if len(group(sample, names)[1]) > MOSTLY_DISTINCT * len(sample):
            return table
    return taken(table, group(table, names)[1])


def _nulls(names: Names, rows: int) -> pa.Table:
    return table_of({name: pa.nulls(rows) for name in names})


def _comparable(column: Any) -> Numbers:
    """Return the positions of the values that are neither null nor NaN."""
    return np.flatnonzero(~flags(pc.is_null(column, nan_is_null=True)))


def _best_rows(column: Any, ids: Numbers, n: int, *, smallest: bool) -> Numbers:
    """Return the positions of each group's `n` best values, by group and then best first."""
    codes, bound = ranks(column)
    codes = ids * bound + (codes if smallest else bound - 1 - codes)
    order = stable_order((codes, int(codes.max(initial=0)) + 1))
    places = np.arange(len(order))
    group_starts = np.maximum.accumulate(np.where(changes(ids[order]), places, 0))
    best: Numbers = order[places - group_starts < min(n, len(order))]
    return best


def _best(column: Any, groups: Groups, function: str) -> Any:
    rows = _comparable(column)
    rows = rows[_best_rows(taken(column, rows), groups.ids[rows], 1, smallest=function == "min")]
    positions = np.full(groups.total, -1)
    positions[groups.ids[rows]] = rows
    return column.take(array_of(positions, positions >= 0))
