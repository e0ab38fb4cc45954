"""Spreads and applies the release of a job whose result a client has received or removed.

A *spare* result stays readable and replicated for its time to live, unless one of its holders needs the room.

===========  =========================  =====================================================================
state        event                      action, next state
===========  =========================  =====================================================================
stored       `Released` as spare        offer it to the store (`p2p.storage.spares`): spare
spare        the store needs room       delete our parts, and send `Released` to all peers in the next tick;
                                        stored, if neither its record nor a part is here
stored/spare `Released`                 it expires early (`p2p.jobs.results.lifetimes`)
spare        this peer restarts         spare, if it has `REMEMBERED_BYTES` here; else stored
released     a peer checks the result   repeat the `Released` to that peer, which has missed it
===========  =========================  =====================================================================

Others may still read the parts of a job that keeps steps, or whose ring output is not written yet. The first
kind goes only by a forced release, the second only if the user gives up the output.

Dropping a spare result is only a postponed release, so it is as safe as one. All peers drop it together, or
the others would restore the missing copies. A lost message or a crash only keeps a result for longer.

A peer checks its results when it returns (`p2p.jobs.results.result_replicator`). A repeated release is only a
late message, so it is safe too. That a peer has forgotten a job would prove less: its clock may be wrong.
Nothing is repeated for a result that expires later than the released one: it has a newer lease, or belongs to
another job with the same id. A peer remembers its last `MAX_GONE` releases until it restarts. A result with
kept steps is not released after its fetch, so the news of that fetch is repeated instead.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf

from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.packing.specs.spec import MAX_TTL_S
from membership.bounds import NodeId
from p2p.bounds import Recent
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.table import MAX_GONE, JobTable
from p2p.jobs.results.leases import LEASE_STAGE
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.jobs.results.result_records import ResultRecords
from p2p.messages.results import AskResultCopies, Released
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store

MAX_ANNOUNCED = 64  # in one tick
SAME_EXPIRY_S = 30.0  # allows for the delay of a message and the error of ring time
REMEMBERED_BYTES = 256 << 10  # a loop of small jobs should not write another file for each


@dataclass(eq=False, repr=False)
class JobReleases(JobPart):
    """The released jobs on one peer."""

    _context: Context
    _store: Store
    _records: ResultRecords
    _lifetimes: JobLifetimes
    _table: JobTable
    _outputs: ResultOutputs

    def __post_init__(self) -> None:
        self.listeners: list[Callable[[Released, float], None]] = []
        self._dropped: list[str] = []  # not announced yet
        self._applied = Recent[str, tuple[Released, float]](MAX_GONE)  # with the former expiry, in ring time
        waived = filter(self._lifetimes.leases.is_waived, self._store.jobs)
        for job in sorted(waived, key=self._store.last_use_s):
            self.offer(job)

    def offer(self, job: str) -> None:
        """Let the store drop a result when it needs the room."""
        self._store.spares.add(job, partial(self._drop, job))

    def announce(
        self,
        job: str,
        *,
        is_spare: bool = False,
        is_forced: bool = False,
        gives_up_output: bool = False,
        stays: bool = False,
    ) -> None:
        """Tell all peers, this one included, that a job is released."""
        message = Released(
            job=job, is_spare=is_spare, is_forced=is_forced, gives_up_output=gives_up_output, stays=stays
        )
        self._tell_all(message)

    def _tell_all(self, message: Released) -> None:
        for node in sorted(self._context.member_ids()):
            self._context.send(node, message)

    def hear(self, message: Released, now: float) -> None:
        """Apply a release."""
        job = message.job
        if message.ended_at_s and self._is_another_job(job, message.ended_at_s):
            return
        plan = self._table.plan(job)
        for listener in self.listeners:
            listener(message, now)
        if message.stays:
            return
        if plan is None or (StageGraph(plan).kept_stages and not message.is_forced):
            return
        if message.is_spare:
            if max(self._store.job_bytes(job), self._store.output_bytes(job)) >= REMEMBERED_BYTES:
                self._lifetimes.leases.waive(job)
            self.offer(job)
        elif message.gives_up_output or not self._outputs.is_unwritten(job):
            self.forget_job(job)
            self._remember(message)
            self._lifetimes.release(job, now)

    def _is_another_job(self, job: str, ended_at_s: float) -> bool:
        """A peer that was absent may speak of an earlier job with the same id."""
        row = self._records.row(job)
        return not self._lifetimes.is_over(job) if row is None else row.ended_at_s != ended_at_s

    def _ended_at_s(self, job: str) -> float:
        row = self._records.row(job)
        return 0.0 if row is None else row.ended_at_s

    def _remember(self, message: Released) -> None:
        end = self._lifetimes.own_end(message.job)
        if end is not None and message.job not in self._applied:  # the first release deletes the lease
            self._applied[message.job] = message, self._context.clock.at(end)

    def repeat(self, ask: AskResultCopies, sender: NodeId, now: float) -> None:
        """Send a release again to a peer that still maintains the result."""
        if ask.left_s > 2 * MAX_TTL_S and self._lifetimes.is_left_to_kept_steps(ask.job):
            fetch = Released(job=ask.job, is_spare=True, stays=True, ended_at_s=self._ended_at_s(ask.job))
            self._context.send(sender, fetch)
        if ask.job not in self._applied:
            return
        message, end_s = self._applied[ask.job]
        if self._context.clock.at(now) + ask.left_s <= end_s + SAME_EXPIRY_S:
            self._context.send(sender, message)

    def _drop(self, job: str) -> None:
        if self._outputs.is_unwritten(job):
            return
        has_parts = any(stage not in (SPEC_STAGE, LEASE_STAGE) for stage, _ in self._store.held(job))
        if not has_parts and not self._records.stored_number(job):
            return  # a peer that is always full must not cost the ring every result
        if self._lifetimes.is_over(job):
            self._store.drop_job(job, {SPEC_STAGE})
        self._dropped.append(job)

    def tick(self, _now: float) -> None:
        """Announce the results that the store has dropped."""
        for _ in range(min(MAX_ANNOUNCED, len(self._dropped))):
            job = self._dropped.pop()
            self._tell_all(Released(job=job, ended_at_s=self._ended_at_s(job)))

    def next_deadline(self) -> float:
        """See `JobPart.next_deadline`."""
        return 0.0 if self._dropped else inf

    def forget_job(self, job: str) -> None:
        """See `JobPart.forget_job`."""
        self._store.spares.discard(job)
