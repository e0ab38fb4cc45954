"""Decides at a job's submission whether its result waits for a reader, and may go once it is fetched.

The plan records the answer, since `ringreduce result` may fetch it on another machine.
"""

from __future__ import annotations

import os

from msgspec.structs import replace

from mapreduce.interfaces.sessions.job_ownership import Retention, is_owned, result_retention
from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.packing.specs.spec import JobPlan
from mapreduce.planned import PlannedJob
from p2p.client.resubmitting.rules import why_only_once


def with_retention(
    plan: JobPlan, job: PlannedJob, options: SubmitOptions, *, is_inner: bool = False
) -> JobPlan:
    """Return the plan with the fields that say how long its result stays."""
    awaits_reader = options["ttl_s"] is None and not plan.is_carrier
    return replace(
        plan,
        may_yield=may_yield(job, options),
        awaits_reader=awaits_reader,
        lists_failure=awaits_reader,
        is_inner=is_inner or is_owned(),
    )


def may_yield(job: PlannedJob, options: SubmitOptions) -> bool:
    """Return False if the user has asked for the result to stay, or if the job must not run twice."""
    # Peers keep a result until its ring output is written, and write that only once (`p2p.files.outputs`).
    if options["ttl_s"] is not None or why_only_once(job, {**options, "output": None}):
        return False
    if is_owned():
        return result_retention() is not Retention.KEPT
    return os.environ.get("RINGREDUCE_KEEP_RESULTS", "") in ("", "0")
