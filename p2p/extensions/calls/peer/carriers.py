"""Carrier jobs: when one is ready for batches here, and how it ends.

A *carrier* is an ordinary job with the step `CARRIER_STEP`. It brings an executor's program, packages, side
files and priority to every peer, also to one that joins later. Its leader grants no task, so it takes no
slot, and it does not count against the limit on running jobs (`p2p.jobs.submitting.admission`).

A client names the carriers that it holds on each of its channels. It may have no channel to their leaders, so
every peer repeats the names to them. A leader commits a carrier that its client has finished, and fails one
that nobody has held for `MAX_MISSED` rounds. It counts rounds, not time, as it may have been suspended.
A client that returns after that submits the carrier again.

Drives this peer's leaders.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.call_news import CallNews
from mapreduce.engines.protocol.outcome import Failure, FailureKind, JobStatus
from mapreduce.engines.ring.worker.worker import Worker
from mapreduce.packing.user_code.versions import PYTHON
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.queue import EffectQueue
from p2p.core.table import JobTable
from p2p.extensions.calls.peer.obstacles import Declined
from p2p.jobs.leading import JobLeading
from p2p.jobs.submitting.packages import JobPackages, State
from p2p.messages.calls import CarrierHeld, Obstacle
from p2p.storage.job_files import JobFiles

ROUND_S = 2.0
MAX_MISSED = 15
PATIENCE_S = 10.0  # for a leader's offer, which may take an election, or for the name of a package
SPEC_PATIENCE_S = 60.0


@dataclass(eq=False, repr=False)
class Carriers(JobPart):
    """The carriers that this peer leads or has clients of.

    Args:
        release: It lets all peers forget a job that has ended.
    """

    _context: Context
    _table: JobTable
    _queue: EffectQueue
    _worker: Worker
    _leading: JobLeading
    _files: JobFiles
    _packages: JobPackages
    _release: Callable[[str], None]

    def __post_init__(self) -> None:
        self._held: dict[int, Sequence[str]] = {}  # by channel
        self._finished: set[str] = set()
        self._missed: dict[str, int] = {}
        self._round_at = -inf

    def is_ready(self, job: str, wanted_at: float, now: float) -> bool:
        """Whether the worker takes batches of a job.

        Raises:
            Declined: a batch that arrived at `wanted_at` should wait no longer.
        """
        plan = self._table.plan(job)
        if plan is not None and not plan.is_carrier:
            raise Declined(Obstacle.UNABLE, f"job {job[:12]} carries no calls")
        if plan is not None and plan.python != PYTHON:
            raise Declined(Obstacle.UNABLE, f"it runs Python {PYTHON}, not {plan.python}")
        if self._worker.takes_batches(job):
            return True
        ending = self.ending(job)
        if ending is not None:
            raise ending
        waited_s = now - wanted_at
        opened = self._files.get(job)
        if opened is not None:
            standing = self._packages.obtain(job, opened, now)
            if standing.state is State.BUILDING:
                return False
            if standing.state is State.FAILED or (standing.state is State.WANTED and waited_s > PATIENCE_S):
                raise Declined(Obstacle.UNABLE, standing.reason or "the job's packages have not arrived")
        if not self._worker.hears_leader(job, since=now - PATIENCE_S) and waited_s > PATIENCE_S:
            raise Declined(Obstacle.NO_CARRIER, f"job {job[:12]} has no leader")
        if opened is None and waited_s > SPEC_PATIENCE_S:
            raise Declined(Obstacle.UNABLE, f"it cannot fetch or unpack job {job[:12]}; see its log")
        return False

    def ending(self, job: str) -> Declined | None:
        """Return what batches of a job are told if it has ended; None if no end is known."""
        fate = self._worker.fate_of(job)
        if fate is not None and fate.status is JobStatus.CANCELLED:
            return Declined(Obstacle.CANCELLED, f"job {job[:12]} was cancelled")
        if fate is not None or self._table.is_gone(job):
            return Declined(Obstacle.NO_CARRIER, f"job {job[:12]} has ended")
        return None

    def hold(self, channel: int, jobs: Sequence[str]) -> None:
        """Set the carriers that a channel holds."""
        if jobs:
            self._held[channel] = jobs
        else:
            self._held.pop(channel, None)

    def finish(self, job: str) -> None:
        """A client needs a carrier no more."""
        plan = self._table.plan(job)
        if plan is not None and plan.is_carrier and self.ending(job) is None:
            self._finished.add(job)
            self._tell_leader(job)

    def show(self, job: str, news: CallNews) -> None:
        """Pass a client's news of its calls on to the leader."""
        heard = self._table.heard.get(job)
        if heard is not None:
            self._context.send(heard.leader, CarrierHeld(job=job, news=news))

    def hear(self, message: CarrierHeld, now: float) -> None:
        """Take a peer's word on a carrier that we may lead."""
        leader = self._leading.carriers().get(message.job)
        if leader is None or leader.has_ended:
            return
        self._missed[message.job] = 0
        if message.news is not None:
            leader.note_calls(message.news, now)
        if message.is_finished:
            self._finished.add(message.job)
            self._queue.perform(leader.end_carrier(None, now))

    def tick(self, now: float) -> None:
        """Begin the next round if it is due. The engine's housekeeping ticks often enough."""
        if now < self._round_at:
            return
        self._round_at = now + ROUND_S
        for job in sorted(self._finished.union(*self._held.values())):
            self._tell_leader(job)
        leaders = self._leading.carriers()
        self._missed = {job: self._missed.get(job, 0) + 1 for job in leaders}
        for job, leader in leaders.items():
            if self._missed[job] > MAX_MISSED:
                failure = Failure(
                    kind=FailureKind.ENVIRONMENT_FAILED,
                    message="the executor of these calls is gone",
                    node=self._context.me,
                )
                self._queue.perform(leader.end_carrier(failure, now))

    def end_job(self, job: str) -> None:
        """Release a finished carrier that we have led, since it has no result."""
        if job in self._finished and job in self._missed:
            self._release(job)
        self._finished.discard(job)

    def forget_job(self, job: str) -> None:
        """See `JobPart.forget_job`."""
        self._finished.discard(job)

    def _tell_leader(self, job: str) -> None:
        heard = self._table.heard.get(job)
        if heard is not None:
            self._context.send(heard.leader, CarrierHeld(job=job, is_finished=job in self._finished))
