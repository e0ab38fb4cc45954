"""Decides when this peer publishes the ring outputs that the specs of finished jobs name.

Theory
------
Every peer with a job's final record and spec keeps its result (`p2p.jobs.results.result_replicator`), so it
also knows whether the job's output `is_due`. That follows from the catalogue alone, and survives any restart.
A peer that finds it due starts a delivery (`p2p.process.deliveries`), and tries again until the output is
written, a final error occurs, or `DUE_FOR_S` has passed. The result does not expire while it is due.

Any number of publishers is safe (`p2p.files.outputs`). To save work, these peers wait in the order of their
rank, and while any peer says that it is `Publishing`. A client that follows the job begins sooner than all.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from math import inf
from typing import Final

from mapreduce.engines.protocol.outcome import JobStatus
from p2p.blocks import RING
from p2p.core.context import Context
from p2p.core.deadlines import Deadlines
from p2p.core.part import JobPart
from p2p.core.service import Say
from p2p.core.table import JobTable
from p2p.files.outputs import DUE_FOR_S, is_due, was_published
from p2p.files.service import RingFiles
from p2p.jobs.results.result_records import ResultRecords
from p2p.messages.deliveries import Deliver, DeliveryIs, Publishing

FIRST_S: Final = 2.0
POSTPONED_S: Final = 5.0
LONGEST_PAUSE_S: Final = 60.0


class ResultOutputs(JobPart):
    """The outputs that one peer may have to publish.

    Args:
        files: It has the catalogue, and knows whether this peer may be behind.
    """

    def __init__(self, context: Context, table: JobTable, records: ResultRecords, files: RingFiles) -> None:
        self._context = context
        self._table = table
        self._records = records
        self._files = files
        self.waiting = Deadlines()
        self._stagger_s: dict[str, float] = {}  # of all jobs that were taken, also those that are done
        self._failures: dict[str, int] = {}

    def take(self, job: str, stagger_s: float, now: float) -> None:
        """Look after a job's output, if it has a result here. May be called repeatedly."""
        row = self._records.row(job)
        plan = self._table.plan(job)
        has_output = row and row.state is JobStatus.COMMITTED and plan and plan.output
        if has_output and job not in self._stagger_s:
            self._stagger_s[job] = stagger_s
            self.waiting[job] = now + FIRST_S + stagger_s

    def forget_job(self, job: str) -> None:
        """Forget an expired job."""
        for by_job in (self.waiting, self._stagger_s, self._failures):
            by_job.pop(job, None)

    def is_unwritten(self, job: str) -> bool:
        """Whether a job's parts may still be needed for its ring output, as far as this peer knows."""
        plan = self._table.plan(job)
        if plan is None or plan.output is None:
            return False
        row = self._records.row(job)
        if row is not None and row.state is not JobStatus.COMMITTED:
            return False
        ended_at_s = inf if row is None else row.ended_at_s
        return is_due(plan.output, job, ended_at_s, self._files.catalogue.known(plan.output.name))

    def was_published(self, job: str) -> bool:
        """Whether a job's ring output has been written. One that lost its name to another has not."""
        row = self._records.row(job)
        plan = self._table.plan(job)
        if row is None or plan is None or plan.output is None:
            return False
        known = self._files.catalogue.known(plan.output.name)
        return known is not None and was_published(plan.output, job, row.ended_at_s, known)

    def is_pending(self, job: str, now: float) -> bool:
        """Whether a job's ring output is unwritten, and peers may still write it."""
        row = self._records.row(job)
        is_too_late = row is not None and self._context.clock.at(now) >= row.ended_at_s + DUE_FOR_S
        return not is_too_late and self.is_unwritten(job)

    def postpone(self, job: str, now: float) -> None:
        """Some peer, perhaps this one, is writing a job's result to the ring."""
        if job in self.waiting:
            self.waiting[job] = max(self.waiting[job], now + POSTPONED_S + self._stagger_s[job])

    def announce(self, job: str, now: float) -> list[Say]:
        """Return what tells the other peers that this one is writing a job's result to the ring."""
        self.postpone(job, now)
        view = self._context.view
        me = self._context.me
        return [Say(one.id, one.address, Publishing(job=job)) for one in view.ring_members if one.id != me]

    def due(self, now: float, limit: int) -> list[Deliver]:
        """Return up to `limit` deliveries to begin. The caller reports each one's end to `ended`."""
        return [one for job in self.waiting.pop_due(now, limit) if (one := self._delivery(job, now))]

    def ended(self, job: str, state: DeliveryIs, now: float) -> None:
        """Try a failed delivery again, unless that is useless."""
        if state.error and not state.is_final and job in self._stagger_s:
            failures = self._failures[job] = min(self._failures.get(job, 0) + 1, 10)
            self.waiting[job] = now + min(LONGEST_PAUSE_S, FIRST_S**failures) + self._stagger_s[job]

    def _delivery(self, job: str, now: float) -> Deliver | None:
        row = self._records.row(job)
        plan = self._table.plan(job)
        if row is None or plan is None or plan.output is None or row.state is not JobStatus.COMMITTED:
            del self._stagger_s[job]  # a later generation's record brings the job back
            return None
        wanted = plan.output
        context = self._context
        if not is_due(wanted, job, row.ended_at_s, self._files.catalogue.known(wanted.name)):
            return None
        if not self._files.confirming.is_in_touch(now) or context.clock.is_new(now):
            self.waiting[job] = now + FIRST_S + self._stagger_s[job]
            return None
        if context.clock.at(now) >= row.ended_at_s + DUE_FOR_S:
            return None
        return Deliver(
            number=0,
            delivery=f"{context.fresh_number():032x}",
            job=job,
            output=RING + wanted.name,
            overwrite=wanted.overwrite,
            is_detached=True,
            promised=wanted,
            known_names=wanted.known_names,
        )
