"""Has a join neither shuffle nor store the columns that no later step reads.

For `visits.join(pages, "page").select("topic")`::

    before  … -> [| join of all columns] -> [select]
    after   … -> [| join of page and topic] -> [select]

Why it cannot show
------------------
Only `aggregate`, `select` and `count` say what they read; a function may read anything. The join still learns
the names of all columns, so `_right` and the message for a missing one stay the same (`Join.used`). Its own
partitions follow from what it reads, which is unchanged. Those of later shuffles can only become fewer, and
nothing behind the join picks rows by their order.

A join that feeds another needs what that one uses, and its keys. Its other columns stay, as nulls, since they
decide the later names.

Shell: looks at the mappers of datasets.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.row_order import with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import (
    is_aggregate,
    joins_of,
    readers_of,
    stages_of,
    with_steps,
)
from mapreduce.planned import PlannedJob, PlannedStep

# No table has this column, so a join that is asked for it keeps the names of all others.
_ALL_NAMES = "#ringreduce.names"


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose joins know which of their columns are used."""
    readers = readers_of(job)
    changed: dict[str, PlannedStep] = {}
    for name in reversed(joins_of(job)):
        step = job.steps[name]
        later = [step.then] if step.then else [changed.get(one, job.steps[one]) for one in readers[name]]
        read = list(map(first_columns_read, later))
        if read and None not in read:
            join: Any = step.operation
            used = tuple(dict.fromkeys(column for columns in read for column in columns or ()))
            changed[name] = replace(step, operation=replace(join, used=used))
    free = with_free_order(job, facts) if changed else set()
    for name, step in changed.items():
        if (
            step.may_merge
            and not step.keep
            and not any(is_aggregate(job.steps[one]) for one in readers[name])
        ):
            free.add(name)  # the `select` behind it gives the same rows, whatever their order
    return with_steps(job, {name: step for name, step in changed.items() if name in free})


def first_columns_read(step: PlannedStep) -> tuple[str, ...] | None:
    """Return the columns that a step reads of its rows; None if it may read any."""
    if stages := stages_of(step):
        return stages[0].only_reads
    join: Any = step.operation
    if getattr(join, "used", None) is not None:
        return (*join.key, *join.right_key, *join.used, _ALL_NAMES)
    return step.operation.needed if step.operation and is_aggregate(step) else None
