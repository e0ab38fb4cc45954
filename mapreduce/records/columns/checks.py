"""Which parts of a step work on tables, and whether they fit together."""

from __future__ import annotations

from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.job import ARROW, Job, Step, batch_kind, identity
from mapreduce.records.columns import require_arrow
from mapreduce.records.columns.none_results import check_returns, name_of


def is_arrow(function: Any) -> bool:
    """Whether a function is marked `@batch("arrow")`."""
    return batch_kind(function) == ARROW


def reads_named_columns(job: Job) -> bool:
    """Whether a job has a ready-made step or a reader of tables; see `mapreduce.steps.input_checks`."""
    return any(step.operation or hasattr(step.reader, "columns") for step in job.steps.values())


def writes_tables(step: Step) -> bool:
    """Whether the shuffle and the output of a step hold rows with named columns, not pairs."""
    return step.uses_tables and (step.reducer in (None, identity) or is_arrow(step.reducer))


def has_typed_rows(job: Job, step: Step) -> bool:
    """Whether each column of a step has one type. Python values need not, so they stay Python values."""
    steps = job.steps_with_sides
    waiting = [step.without_sides()]
    seen: set[str] = set()  # joins make the number of paths grow exponentially
    while waiting:
        one = waiting.pop()
        if one.operation is None:
            is_typed = writes_tables(one)
        elif one.mapper is not None:
            is_typed = is_arrow(one.mapper)
        else:
            is_typed = (
                bool(one.after) or one.reader is None or getattr(one.reader, "has_typed_columns", False)
            )
            waiting += [steps[name] for name in one.after if name not in seen]
            seen.update(one.after)
        if not is_typed:
            return False
    return True


def runs_on_arrow(job: Job, step: Step) -> bool:
    """Whether a step's tasks use Arrow. This follows from the job alone, so that all peers agree."""
    if step.operation is None:
        return step.uses_tables
    return step.operation.use_arrow and has_typed_rows(job, step)


def check_table_results(job: Job) -> None:
    """Raise `JobDefinitionError` if one of a job's functions of tables can only return None."""
    for name, step in job.steps_with_sides.items():
        for function in filter(is_arrow, (step.mapper, step.combiner, step.reducer)):
            check_returns(function, f"{name_of(function)} in step {name!r}")
            for call in getattr(function, "table_calls", ()):
                check_returns(call.function, call.place)


def check_table_step(where: str, step: Step) -> None:
    """Check a step that uses tables.

    Raises:
        UsageError: its parts do not fit together, or the extra is missing.
    """
    from mapreduce.records.columns.plain_rows import names_of

    key = names_of(f"{where}: key", step.key)
    if step.operation is None or is_arrow(step.mapper):
        require_arrow(f'{where}: @batch("arrow") or key=')
    if step.map_only or step.operation is not None:
        return
    if step.combiner is not None and is_arrow(step.combiner) != writes_tables(step):
        raise JobDefinitionError(f'{where}: mark both combiner and reducer @batch("arrow"), or neither')
    if not writes_tables(step):
        return
    if not key:
        raise JobDefinitionError(f'{where}: name the columns to group by, as in Job(…, key="city")')
    if step.sort_values not in (False, None):
        raise JobDefinitionError(f"{where}: sort_values does not apply to tables; sort in the reducer")
