"""Foresees whether a later step will have too many tasks for a ring.

Theory
------
A map task reads from one part only, so a step has at least one task for each part before it that is not
empty. The plan gives the number of parts, but not how many will be empty. So an excess is only a warning at
submission. Large parts take several tasks. When a stage is opened, the leader joins their pieces if that lets
this step or a later one fit (`mapreduce.engines.protocol.stages`).
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.packing.specs.spec import StepPlan, too_many_runs
from mapreduce.plan import MAX_TASKS, default_partitions


def too_many_tasks(step: str, tasks: int) -> str:
    """Say that a step which reads parts has too many tasks for a ring; "" if it does not."""
    if tasks <= MAX_TASKS:
        return ""
    return (
        f"step {step!r} would have {tasks:,} map tasks, and a ring takes at most {MAX_TASKS:,}: "
        "choose larger splits (--split-size), or fewer partitions for the steps that it reads"
    )


def foreseen_excess(
    steps: Sequence[StepPlan], parts_so_far: Sequence[int] = (), next_tasks: int | None = None
) -> str:
    """Say which limit a step will exceed if each future part takes one task; "" if none will.

    Args:
        parts_so_far: The first steps have run, and so many parts of each take a task.
        next_tasks: The step after those gets so many map tasks.
    """
    parts = list(parts_so_far)
    for step in steps[len(parts) :]:
        tasks = len(step.splits) + sum(parts[before] for before in step.after)
        if next_tasks is not None and len(parts) == len(parts_so_far):
            tasks = next_tasks
        input_bytes = sum(split.size_bytes for split in step.splits)
        partitions = step.partitions or default_partitions(input_bytes, step.width)
        if excess := too_many_tasks(step.name, tasks) or too_many_runs(step.name, tasks, partitions):
            return excess
        parts.append(max(tasks if step.map_only else partitions, len(step.reused)))
    return ""
