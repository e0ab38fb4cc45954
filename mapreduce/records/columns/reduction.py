"""The base class for what a step does to Arrow tables before and after the shuffle.

Map tasks call `prepare` and `combined`, and reduce tasks call `receive` and `reduce`. The ready-made steps in
`mapreduce.steps` override them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import numpy as np
import pyarrow as pa

from mapreduce.context import task
from mapreduce.errors import JobDefinitionError
from mapreduce.job import identity
from mapreduce.planned import PlannedStep
from mapreduce.records.columns.arrays import Numbers, regrouped
from mapreduce.records.columns.checks import is_arrow
from mapreduce.records.columns.conversion import tables_among
from mapreduce.records.columns.none_results import count_result, name_of
from mapreduce.records.columns.ordering import Sorted, check_key, sort, with_one_zero
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.columns.schemas import beyond_floats, concatenated
from mapreduce.records.columns.shuffle import rounds
from mapreduce.records.columns.table import Table, is_table
from mapreduce.records.values.columns import short_repr

# What a combiner or a reducer gets in one call. A constant: user code must not see the memory limit.
CALL_BYTES = 8 << 20

Observe = Callable[[pa.Table, Numbers | None], None]
"""Sees each row of a map task once: as it is, or as distinct keys with their numbers of rows."""


class SurveyNeeded(Exception):
    """Raised by `receive`: the task must show all its tables to `survey`, and then receive them again."""


class Reduction:
    """Sorts rows by key, and is the base of steps that do more.

    Attributes:
        key: Rows are partitioned and sorted by these columns.
        then: The rows of one key are sorted by these columns.
        only_groups: The rows of one key may come in any order, as long as equal ones are adjacent.
        descending: Greater keys come first.
    """

    only_groups = False
    descending = False

    def __init__(self, key: Names, then: Names = ()) -> None:
        self.key = key
        self.then = then

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:  # noqa: ARG002  # a join needs it
        """Check a mapper's table and return what is to be shuffled."""
        check_key(table, self.key + self.then)
        return table

    def large_columns(self, table: pa.Table) -> list[str]:
        """Return the shuffle's columns outside the key in which these rows have integers beyond 2**53."""
        compared = {*self.key, *self.then}
        return beyond_floats(table.select([name for name in table.column_names if name not in compared]))

    def keys(self, table: pa.Table) -> pa.Table:
        """Return a table with the key columns of prepared rows, as they are to be compared."""
        return table

    def sort(self, table: pa.Table) -> Sorted:
        """Return prepared rows with their order."""
        return sort(table, self.key, self.then)

    def combined(self, tables: Iterator[pa.Table], size_bytes: int, observe: Observe) -> Iterator[pa.Table]:
        """Yield what a map task shuffles, given its prepared tables; hold about `size_bytes` of them."""
        for table in rounds(tables, self.key + self.then, size_bytes):
            observe(table, None)
            table = self.combine(table)
            yield table

    def combine(self, table: pa.Table) -> pa.Table:
        """Shorten a round of prepared rows. Each row is combined exactly once."""
        return table

    def receive(self, table: pa.Table) -> pa.Table:
        """Check a table that a reduce task has read."""
        return table

    def survey(self, tables: Iterator[pa.Table]) -> None:
        """Look at all tables of a reduce task, before it receives them."""
        for table in tables:
            self.receive(table)

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        """Yield a partition's output."""
        return map(Sorted.rows, chunks)


class UserReduction(Reduction):
    """Calls a step's own combiner and reducer."""

    def __init__(self, step: PlannedStep, key: Names) -> None:
        super().__init__(key)
        self._step = step

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        """The user's library may take -0.0 and 0.0 for two groups, so it gets only one of them."""
        table = super().prepare(table, input_name)
        return self.keys(table) if is_arrow(self._step.combiner) or is_arrow(self._step.reducer) else table

    def keys(self, table: pa.Table) -> pa.Table:
        return with_one_zero(table, self.key)

    def sort(self, table: pa.Table) -> Sorted:
        return sort(self.keys(table), self.key)._replace(table=table)

    def combine(self, table: pa.Table) -> pa.Table:
        if self._step.combiner is None or not len(table):
            return table
        table = concatenated(list(called(self._step.combiner, sort(table, self.key).rows())), self.key)
        return self.prepare(table, "") if table.num_columns else table

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        if self._step.reducer in (None, identity):
            yield from super().reduce(chunks)
            return
        for table, _ in regrouped(((chunk.rows(), chunk.is_first) for chunk in chunks), CALL_BYTES):
            yield self._in_key_order(concatenated(list(called(self._step.reducer, table))))

    def _in_key_order(self, table: pa.Table) -> pa.Table:
        """Sort a reducer's result: most libraries return groups in no fixed order."""
        if not set(self.key) <= set(table.column_names):
            return table
        check_key(table, self.key)
        found = sort(table, self.key)
        return table if (np.diff(found.order) > 0).all() else found.rows()


def called(
    function: Callable[..., Any] | None, table: pa.Table, key: Names = (), *, counts: bool = True
) -> Iterator[pa.Table]:
    """Call a function marked `@batch("arrow")`, and yield the tables that it returns or yields.

    With `counts`, its result is counted for `none_results`. A dataset counts its `table_calls` itself.
    """
    assert function is not None
    result = function(Table(table))
    if counts and not hasattr(function, "table_calls"):
        count_result(task.counters, f"{name_of(function)} in step {task.step!r}", result)
    if is_table(result):
        result = [result]
    elif result is not None and (isinstance(result, (dict, str, bytes)) or not isinstance(result, Iterable)):
        hint = "; call .collect() on it" if hasattr(result, "collect") else ", such as pyarrow.table({…})"
        raise JobDefinitionError(
            f"{getattr(function, '__name__', function)} returned {short_repr(result)} "
            f"(a {type(result).__name__}); it must return a table{hint}"
        )
    yield from tables_among(() if result is None else result, key, table.column_names)
