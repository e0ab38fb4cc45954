"""How a user says that a job must not run twice."""

from __future__ import annotations

from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.planned import PlannedJob


def wish_for_one_run(job: PlannedJob, options: SubmitOptions) -> str:
    """Say how the user has asked for one run, or return ""."""
    if not options["resubmit"]:
        return "it runs with --no-resubmit"
    if any((step.max_attempts or job.max_attempts) == 1 for step in job.steps.values()):
        return "it has max_attempts=1"
    return ""
