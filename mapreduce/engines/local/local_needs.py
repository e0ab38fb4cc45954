"""Checks that this machine can meet a job's needs, before any task runs.

Shell: looks at the machine and the environment.
"""

from __future__ import annotations

import os

from mapreduce.errors import UsageError
from mapreduce.needs import CPU, amounts_of, amounts_text, shortfall
from mapreduce.planned import PlannedJob
from mapreduce.system.machine import usable_cores
from mapreduce.system.resources import Resources, find_resources

HAS_VARIABLE = "RINGREDUCE_HAS"


def resources_for(job: PlannedJob, workers: int, memory_bytes: int, *, is_inline: bool) -> Resources:
    """Return what an embedded run has.

    Raises:
        UsageError: a step needs more.
    """
    declared = os.environ.get(HAS_VARIABLE, "")
    slots = usable_cores() if is_inline else workers
    try:
        resources = find_resources([declared], slots=slots, memory_bytes=workers * memory_bytes // slots)
    except ValueError as error:
        raise UsageError(f"{HAS_VARIABLE}={declared}: {error}") from None
    for name, step in job.steps.items():
        needs = amounts_of(step.needs)
        if short := shortfall(needs, resources.amounts):
            lacks_cpu = needs.get(CPU, 0) > slots
            remedy = "raise -j" if lacks_cpu else f"declare what it has, as in {HAS_VARIABLE}=NAME=N"
            raise UsageError(
                f"step {name!r} needs {amounts_text(needs)}, but this machine {short}: {remedy}, or submit "
                "the job to a peer that has it"
            )
    return resources
