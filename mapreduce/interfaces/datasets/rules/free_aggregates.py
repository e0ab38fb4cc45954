"""Lets the rules before an aggregate apply, whatever picks or keeps its rows.

For `left.join(right, "id").aggregate(…, by="shop").top(10, "price")`::

    before  [read left], [read right] -> [| join of all columns] -> [| aggregate] -> [| top]
    after   [read left; read right | join of three columns] -> [| aggregate] -> [| top, with ties by shop]

This rule only marks the aggregate (`PlannedStep.may_shrink`). `row_order` then frees the steps before it.

Why it cannot show
------------------
An aggregate's rows do not depend on the order of its input. But its default partitions follow from the bytes
that it reads, which the other rules make fewer. So one part stays one, in key order. A larger aggregate gets
another order, unless something depends on that (`running.reruns`).

A `top` directly behind it breaks ties by its key, as one part does. So no partition shows there.
Behind a keep it does not, since later actions take the stored order.

Fewer parts are fewer tasks for the next function. If that may not be divided, the parts are cut into as many
pieces as the files would have filled partitions. Where pieces would show, the aggregate stays as it is.

Shell: lists inputs, and looks at the user's functions.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.join_partitions import ROW_GROWTH, file_bytes
from mapreduce.interfaces.datasets.rules.plain_functions import Work, divides_behind
from mapreduce.interfaces.datasets.rules.row_order import is_top, with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import is_aggregate, readers_of, stages_of, with_steps
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.plan import SPREAD_TASKS, default_partitions, lineage
from mapreduce.planned import PlannedJob, PlannedStep


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose aggregates may read fewer bytes."""
    names = [name for name, step in job.steps.items() if is_aggregate(step) and step.after]
    names = [name for name in names if not facts.partitions_of(job.steps[name])]
    if not names or facts.has_fixed_steps(job):
        return job
    free = with_free_order(job, facts)
    names = [name for name in names if name not in free]
    if not names or facts.keeps_order():
        return job
    readers = readers_of(job)
    changed: dict[str, PlannedStep] = {}
    for name in names:
        if (step := _with_needed_tasks(job, name, facts)) is None:
            continue
        changed[name] = replace(step, may_shrink=True)
        for later in readers[name]:
            top = job.steps[later]
            if is_top(top) and top.after == (name,) and not (stages_of(top) or step.keep):
                ranking: Any = top.operation
                changed[later] = replace(
                    top, operation=replace(ranking, ties=getattr(step.operation, "key", ()))
                )
    return with_steps(job, changed)


def _with_needed_tasks(job: PlannedJob, name: str, facts: Facts) -> PlannedStep | None:
    """Return an aggregate whose readers lose no task if its parts become fewer; None if there is none."""
    step = job.steps[name]
    following = [job.steps[one] for one in _fed_by(job, name)]
    has_whole_tasks = any(_may_stay_whole(one, step, facts) for one in following)
    if not has_whole_tasks and not any(one.keep for one in (step, *following)):
        return step
    first = [job.steps[one] for one in lineage(job.steps, [name]) if not job.steps[one].after]
    size_bytes = file_bytes(first, facts)
    tasks = None if size_bytes is None else default_partitions(ROW_GROWTH * size_bytes)
    if tasks is not None and tasks <= max(1, step.pieces):
        return step
    if tasks is not None and step.pieces == SPREAD_TASKS and not facts.is_written:
        return replace(step, pieces=tasks)
    return None if has_whole_tasks else step


def _fed_by(job: PlannedJob, name: str) -> list[str]:
    """Return the steps whose map tasks follow from a step's parts."""
    readers = readers_of(job)
    found = list(readers[name])
    for later in found:  # it grows
        if job.steps[later].map_only:
            found += [one for one in readers[later] if one not in found]
    return found


def _may_stay_whole(step: PlannedStep, aggregate: PlannedStep, facts: Facts) -> bool:
    verdict = verdict_of(step)
    if not verdict.calls:
        return False
    is_declared = verdict.maps is not None and not any(verdict.maps)
    return not (divides_behind(aggregate, facts) and (is_declared or verdict.work < Work.NOT_PLAIN))
