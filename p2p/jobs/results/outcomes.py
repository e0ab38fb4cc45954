"""Tells a peer that has missed a job's end how it ended, and how long its result is still kept."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from mapreduce.engines.ring.leader.job_endings import dissolve_of
from mapreduce.engines.ring.worker.worker import Worker
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.knowledge import FinalRecords
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.messages.keys import JOB_KEY
from p2p.messages.results import TimeIsOver


@dataclass(frozen=True, slots=True)
class JobOutcomes:
    """Answers from the leader's announcement, or else from the job's final record."""

    context: Context
    table: JobTable
    registers: JobRegisters
    worker: Worker
    lifetimes: JobLifetimes
    finals: FinalRecords

    def tell(self, job: str, sender: NodeId, now: float) -> None:
        """Send a job's outcome to a worker that has not heard from a leader for a while."""
        vote = self.registers.acceptor.get(JOB_KEY + job)
        fate = self.worker.fate_of(job)
        if fate is not None:  # we may know of the end without having voted for it
            self.context.send(sender, replace(fate, keep_s=self._left_s(job, fate.keep_s, now)))
        elif (vote is not None and vote.record.terminal) or self.finals.get(job) is not None:
            self.finals.when_known(job, partial(self._tell_from_record, job, sender, now), now)
        elif self.table.is_gone(job):
            self.context.send(sender, TimeIsOver(job=job))

    def _left_s(self, job: str, most_s: float, now: float) -> float:
        """Return how long other peers should keep an ended job's data: no longer than this peer."""
        left_s = 0.0 if self.table.is_gone(job) else self.lifetimes.until(job) - now
        return min(most_s, max(0.0, left_s))

    def _tell_from_record(self, job: str, sender: NodeId, asked_at: float) -> None:
        record = self.finals.get(job)
        plan = self.table.plan(job)
        if record is not None and plan is not None:
            fate = dissolve_of(plan, record)
            self.context.send(sender, replace(fate, keep_s=self._left_s(job, fate.keep_s, asked_at)))
