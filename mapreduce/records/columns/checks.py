"""Decides whether a step works on pairs, Python rows or Arrow tables, and checks that its functions agree.

A step `uses_tables` if its data are rows with named columns. There are two kinds:

=======================================  ====================================================================
a step with                              runs on
=======================================  ====================================================================
`@batch("arrow")` functions or `key=`    Arrow. Before a reducer of pairs, its rows become pairs
an `operation`: a ready-made step        Arrow if each column has one type, else Python rows
=======================================  ====================================================================

The client, the planner and the tasks all ask here. The answers follow from the job alone, so they agree on
every machine.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.job import ARROW, batch_kind, identity
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.columns import require_arrow
from mapreduce.records.columns.none_results import check_returns, name_of


def is_arrow(function: Any) -> bool:
    """Whether a function is marked `@batch("arrow")`."""
    return batch_kind(function) == ARROW


def reads_named_columns(job: PlannedJob) -> bool:
    """Whether a job has a ready-made step or a reader of tables; see `mapreduce.steps.input_checks`."""
    return any(step.operation or hasattr(step.reader, "columns") for step in job.steps.values())


def writes_tables(step: PlannedStep) -> bool:
    """Whether the shuffle and the output of a step hold rows with named columns, not pairs."""
    return step.uses_tables and (step.reducer in (None, identity) or is_arrow(step.reducer))


def has_typed_rows(job: PlannedJob, step: PlannedStep) -> bool:
    """Whether each column of a step has one type. Python values need not, so they stay Python values."""
    return all(map(_makes_typed_rows, _origins_of_rows(job, step)))


def _origins_of_rows(job: PlannedJob, step: PlannedStep) -> Iterator[PlannedStep]:
    """Yield the steps whose function or reader has made a step's rows. That may be the step itself."""
    steps = job.steps_with_sides
    waiting = [step.without_sides()]
    seen: set[str] = set()  # joins make the number of paths grow exponentially
    while waiting:
        current = waiting.pop()
        keeps_earlier_types = current.operation is not None and current.mapper is None and current.after
        if keeps_earlier_types:
            waiting += [steps[name] for name in current.after if name not in seen]
            seen.update(current.after)
        else:
            yield current


def _makes_typed_rows(origin: PlannedStep) -> bool:
    if origin.operation is None:  # a user's step
        return writes_tables(origin)
    if origin.mapper is not None:
        return is_arrow(origin.mapper)
    if origin.reader is None:  # the default reader gives lines of text
        return True
    return getattr(origin.reader, "has_typed_columns", False)


def runs_on_arrow(job: PlannedJob, step: PlannedStep) -> bool:
    """Whether a step's tasks use Arrow."""
    if step.operation is None:
        return step.uses_tables
    return step.operation.use_arrow and has_typed_rows(job, step)


def check_table_results(job: PlannedJob) -> None:
    """Raise `JobDefinitionError` if one of a job's functions of tables can only return None."""
    for name, step in job.steps_with_sides.items():
        for function in filter(is_arrow, (step.mapper, step.combiner, step.reducer)):
            check_returns(function, f"{name_of(function)} in step {name!r}")
            for call in getattr(function, "table_calls", ()):  # a dataset's mapper holds several functions
                check_returns(call.function, call.place)


def check_table_step(where: str, step: PlannedStep) -> None:
    """Check a step that uses tables. `where` names it in messages.

    Raises:
        UsageError: its functions and options do not fit together, or Arrow is not installed.
    """
    from mapreduce.records.columns.plain_rows import names_of

    key = names_of(f"{where}: key", step.key)
    if step.operation is None or is_arrow(step.mapper):
        require_arrow(f'{where}: @batch("arrow") or key=')
    if step.map_only or step.operation is not None:  # the rest concerns a user's own shuffle
        return
    if step.combiner is not None and is_arrow(step.combiner) != writes_tables(step):
        raise JobDefinitionError(f'{where}: mark both combiner and reducer @batch("arrow"), or neither')
    if not writes_tables(step):  # a reducer of pairs follows the rules for pairs
        return
    if not key:
        raise JobDefinitionError(f'{where}: name the columns to group by, as in Job(…, key="city")')
    if step.sort_values not in (False, None):
        raise JobDefinitionError(f"{where}: sort_values does not apply to tables; sort in the reducer")
