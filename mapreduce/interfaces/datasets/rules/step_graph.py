"""Questions that several rules ask about a job's steps. Each step comes after those that it reads.

Shell: looks at the mappers of datasets.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import RecordChain
from mapreduce.planned import PlannedJob, PlannedStep


def joins_of(job: PlannedJob) -> list[str]:
    """Return the names of the shuffled joins."""
    if not any(step.operation for step in job.steps.values()):  # few other jobs need this import
        return []
    from mapreduce.steps.operations import Join

    return [name for name, step in job.steps.items() if isinstance(step.operation, Join)]


def is_aggregate(step: PlannedStep) -> bool:
    """Whether a step is that of `Dataset.aggregate`."""
    if step.operation is None:
        return False
    from mapreduce.steps.operations import Aggregate

    return isinstance(step.operation, Aggregate)


def readers_of(job: PlannedJob) -> dict[str, list[str]]:
    """Return for each step those that read it."""
    readers: dict[str, list[str]] = {name: [] for name in job.steps}
    for name, step in job.steps.items():
        for before in step.after:
            readers[before].append(name)
    return readers


def stages_of(step: PlannedStep) -> tuple[Stage, ...]:
    """Return the functions of a step's mapper."""
    mapper = step.mapper.chain if isinstance(step.mapper, RecordChain) else step.mapper
    return getattr(mapper, "stages", ())


def with_steps(job: PlannedJob, changed: Mapping[str, PlannedStep | None]) -> PlannedJob:
    """Return a job with some steps replaced, and without those that are None."""
    if not changed:
        return job
    return replace(job, steps={name: step for name, step in {**job.steps, **changed}.items() if step})
