"""Runs a session's initializer once in each process, as part of the first task that the process gets.

So its errors, its time and the files that it reads count as that task's. If it fails, the next attempt calls
it again.

Shell: runs user code.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from weakref import WeakSet

from mapreduce.planned import PlannedJob
from mapreduce.tasks.drawing.global_generators import seeding_for_job

_finished: WeakSet[Callable[[], object]] = WeakSet()


def initialize(job: PlannedJob) -> None:
    """Call the initializers of a job's steps that this process has not run yet."""
    for step in job.steps.values():
        if step.initializer is not None and step.initializer not in _finished:
            with _watching_reads(job), seeding_for_job(step.initializer):
                step.initializer()
            _finished.add(step.initializer)


def _watching_reads(job: PlannedJob) -> AbstractContextManager[None]:
    if not job.has_caches:
        return nullcontext()
    from mapreduce.tasks.caching.read_watch import setting_up

    return setting_up()
