"""Gives a shuffle's map task several small pieces of a part that was cut for a slow function.

For `groups.keep().map(f).reduce_by_key(add)` over 1 MiB::

    before  [groups, in 16 pieces] -> [f, in 16 tasks | add]
    after   [groups, in 16 pieces] -> [f, in 1 task | add]

Kept rows are cut before their readers are known, and other rows for the slowest of their readers. So a loop
would pay for all those tasks in every round, and its combiner would find few keys twice in each.

A task that only moves rows, or calls short functions, may take all pieces. A function with one loop may be
too quick to be divided, and still gain from more cores. It takes only a few, and only if a combiner repays
that. `mapreduce.plan.small_pieces_joined` bounds a task's bytes.

Why it cannot show
------------------
As in `whole_parts`: the shuffle gets the same rows in the same order, and only its combiner is given other
runs of values. The part keeps its cuts for all other readers. The tasks follow from its bytes alone.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from dataclasses import replace

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.plain_functions import Work, divides_behind
from mapreduce.interfaces.datasets.rules.step_graph import with_steps
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.packing.specs.whole_tasks import inherited
from mapreduce.plan import SPREAD_TASKS
from mapreduce.planned import PlannedJob, PlannedStep

PIECES_FOR_LOOPS = 4


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose shuffles read cut parts in fewer tasks, where their functions are plain."""
    if facts.has_fixed_steps(job):
        return job
    counts = {name: _pieces_per_task(step) for name, step in job.steps.items() if _may_join(job, step, facts)}
    changed = {name: replace(job.steps[name], pieces_per_task=count) for name, count in counts.items()}
    return with_steps(job, {name: step for name, step in changed.items() if step.pieces_per_task > 1})


def _may_join(job: PlannedJob, step: PlannedStep, facts: Facts) -> bool:
    if step.map_only or step.partitioner is not None or inherited(job.steps, step.after):
        return False
    read = [job.steps[name] for name in step.after]
    is_cut = any(one.pieces == SPREAD_TASKS or (one.keep and one.keep.is_done) for one in read)
    return is_cut and all(divides_behind(one, facts) for one in (*read, step))


def _pieces_per_task(step: PlannedStep) -> int:
    mapping = [one for one in (step, *(step.sides or {}).values()) if one.mapper is not None]
    if not mapping or any(verdict_of(one).has_state for one in mapping):
        return 1
    if all(verdict_of(one).work is Work.SHORT for one in mapping):
        return SPREAD_TASKS
    return PIECES_FOR_LOOPS if step.combiner is not None and verdict_of(step).work <= Work.TABLE_LOOP else 1
