"""Decides at a job's submission whether its result waits for a reader, and may go once it is fetched.

The plan records the answer, since `ringreduce result` may fetch it on another machine.
"""

from __future__ import annotations

import os

from mapreduce.interfaces.sessions.job_ownership import Retention, is_owned, result_retention
from mapreduce.job import Job
from mapreduce.packing.specs.options import SubmitOptions
from p2p.client.resubmitting.rules import why_only_once

__all__ = ["awaits_reader", "may_yield"]


def awaits_reader(options: SubmitOptions) -> bool:
    """Return whether the result outlasts its hour until somebody fetches it."""
    # A nightly script may always choose the same id, and would start no job while the last one is listed.
    return options["ttl_s"] is None and not options["job_id"]


def may_yield(job: Job, options: SubmitOptions) -> bool:
    """Return False if the user has asked for the result to stay, or if the job must not run twice."""
    # Peers keep a result until its ring output is written, and write that only once (`p2p.files.outputs`).
    if options["ttl_s"] is not None or why_only_once(job, {**options, "output": None}):
        return False
    if is_owned():
        return result_retention() is not Retention.KEPT
    return os.environ.get("RINGREDUCE_KEEP_RESULTS", "") in ("", "0")
