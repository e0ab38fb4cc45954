"""Lets a job start on a peer whose slots are all taken by other work.

Theory of operation
-------------------
Attempts are never preempted, and one may take hours. So a job that has no slot on this peer may run one
attempt at a time in an *extra* slot. Its input does not tell how long a job takes, so the peer measures it:

====================================  =================================================================
a job that has run on this peer for   gets
====================================  =================================================================
less than `SHORT_S`                   one of `EXTRA_SLOTS`: by priority, then the job that has run least
longer                                only the first of them, and only if no other job has begun an
                                      attempt for `SHORT_S`
====================================  =================================================================

Extra attempts use memory beyond the slots' shares. The second row therefore keeps a queue of long jobs within
the slots while these change hands, and leaves room for a short job while they do not.

A job first waits for `PATIENCE_S` in total. Meanwhile a slot may become free, or its leader may move the task
to an idle peer. An attempt that needs more than one core, or any other resource, gets no extra slot.

An attempt may fail only because it runs beside another, which holds a port, a device or the memory. So a
failure in an extra slot is reported as discarded, which the leader does not count, and the rest of that stage
waits for this peer's ordinary slots. That bounds the free attempts: one for each stage and peer. A step with
`max_attempts=1` must not be repeated, so it gets no extra slot.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from math import inf

from mapreduce.engines.ring.worker.worker_job import WorkerJob
from mapreduce.needs import CPU

EXTRA_SLOTS = 2
PATIENCE_S = 0.5
SHORT_S = 10.0


@dataclass(slots=True)
class _Stopwatch:
    """Adds up the times during which a condition holds."""

    earlier_s: float = 0.0
    since: float = inf

    def set(self, now: float, *, is_on: bool) -> None:
        if is_on:
            self.since = min(self.since, now)
        elif self.since < inf:
            self.earlier_s += now - self.since
            self.since = inf

    def reaches_at(self, total_s: float) -> float:
        """Return when it shows so much, if it is on."""
        return self.since + (total_s - self.earlier_s)


class ExtraSlots:
    """Measures how long the jobs of one worker run and wait, and chooses who gets an extra slot."""

    def __init__(self) -> None:
        self._running: dict[WorkerJob, _Stopwatch] = {}
        self._waiting: dict[WorkerJob, _Stopwatch] = {}

    def observe(self, jobs: Collection[WorkerJob], waiting: Sequence[WorkerJob], now: float) -> None:
        """Note which jobs run from now on, and which wait without any slot. Forget all but `jobs`."""
        self._running = {job: self._running.get(job) or _Stopwatch() for job in jobs}
        self._waiting = {job: self._waiting.get(job) or _Stopwatch() for job in jobs}
        for job in jobs:
            self._running[job].set(now, is_on=job.attempts.running > 0)
            self._waiting[job].set(now, is_on=job in waiting)

    def ran_s(self, job: WorkerJob) -> float:
        """Return for how long a waiting job has run here."""
        return self._running[job].earlier_s

    def due_at(self, job: WorkerJob, *, taken: int) -> float:
        """Return when a waiting job gets an extra slot, if `taken` are in use and nothing changes."""
        if job.needs not in ({}, {CPU: 1}) or taken >= EXTRA_SLOTS or not job.may_use_extra_slot:
            return inf
        has_waited_at = self._waiting[job].reaches_at(PATIENCE_S)
        if self.ran_s(job) < SHORT_S:
            return has_waited_at
        if taken:
            return inf
        others_began_at = max(other.last_turn_at for other in self._running if other is not job)
        return max(has_waited_at, others_began_at + SHORT_S)
