"""Classifies a job as small if it reads little enough to finish quickly, unless its code is slow.

Small jobs have separate capacity, so that they do not wait behind large ones
(`p2p.jobs.submitting.admission`, `mapreduce.engines.ring.worker.slots`). The criterion is the input size,
which is known before the job starts and never changes.
"""

from __future__ import annotations

from mapreduce.packing.specs.spec import InputSplit, JobPlan, KeptPart

SMALL_BYTES = 64 << 20
SMALL_TASKS = 64


def is_small(plan: JobPlan) -> bool:
    """Tell whether a job reads at most `SMALL_BYTES` in at most `SMALL_TASKS` map tasks."""
    splits: list[InputSplit | KeptPart] = [
        one for step in plan.steps for one in step.splits[: SMALL_TASKS + 1]
    ]
    splits += [one for step in plan.steps[:-1] if not step.splits for one in step.reused[: SMALL_TASKS + 1]]
    return len(splits) <= SMALL_TASKS and sum(split.size_bytes for split in splits) <= SMALL_BYTES
