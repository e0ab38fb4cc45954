"""Ends the long stay of a result that waits for its reader (`JobPlan.awaits_reader`).

Theory
------
Such a result expires only after `MAX_TTL_S`. Every peer with its record may release it earlier, for all peers
(`p2p.answers.releases`). Below, *its hour* is the plan's `ttl_s`.

===============  ===========================================  ==============================================
state            event                                        action, next state
===============  ===========================================  ==============================================
fresh            its hour is over, and no output is due       offer it to the store: overdue
overdue          the store needs room, and has nothing else   delete our parts; release it as evicted
fresh, overdue   a client fetches it, or its output is there  delivered
delivered        another hour has passed                      release it
delivered        this peer restarts                           fresh, unless the output or a lease says more
===============  ===========================================  ==============================================

*Safety.* Only a delivery or a lack of room shortens the stay, so a lost message or a crash merely keeps a
result for longer. A peer that would gain nothing evicts nothing, or one that is always full would cost the
ring every result. Nothing becomes overdue while ring time is unsure.

Pure, except for calls of the store.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Final

from mapreduce.engines.protocol.record import JobStatus
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.table import JobTable
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.jobs.results.result_records import ResultRecords
from p2p.messages.results import Released
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store

__all__ = ["UnfetchedResults"]

REVIEW_EVERY_S: Final = 30.0
MAX_ANNOUNCED: Final = 64  # in one tick
LARGE_SPEC_BYTES: Final = 1 << 20


@dataclass(eq=False, repr=False)
class UnfetchedResults(JobPart):
    """The results on one peer that wait for their readers. `note_eviction` writes to the history."""

    _context: Context
    _store: Store
    _records: ResultRecords
    _lifetimes: JobLifetimes
    _table: JobTable
    _outputs: ResultOutputs
    _note_eviction: Callable[[str], None]

    def __post_init__(self) -> None:
        self._delivered_at: dict[str, float] = {}
        self._to_announce: dict[str, Released] = {}
        self._review_at = -inf

    def on_released(self, message: Released, now: float) -> None:
        """Note a delivery or an eviction."""
        if message.is_evicted:
            self._note_eviction(message.job)
        elif message.is_spare and self._table.plan(message.job) is not None:
            self._delivered_at[message.job] = now

    def tick(self, now: float) -> None:
        """Review the results if that is due, and announce the releases."""
        if now >= self._review_at and self._context.clock.is_sure:
            self._review_at = now + REVIEW_EVERY_S
            self._review(now)
        for _ in range(min(MAX_ANNOUNCED, len(self._to_announce))):
            _, message = self._to_announce.popitem()
            for node in sorted(self._context.member_ids()):
                self._context.send(node, message)

    def next_deadline(self) -> float:
        """See `JobPart.next_deadline`. The engine's housekeeping ticks often enough for the reviews."""
        return 0.0 if self._to_announce else inf

    def forget_job(self, job: str) -> None:
        """See `JobPart.forget_job`."""
        self._delivered_at.pop(job, None)
        self._store.spares.last_resorts.pop(job, None)

    def _review(self, now: float) -> None:
        overdue = []
        for job in sorted(self._store.jobs):
            row = self._records.row(job)
            if row is None or row.state is not JobStatus.COMMITTED:
                continue
            plan = self._table.plan(job)
            if plan is None or not plan.awaits_reader or self._outputs.is_pending(job, now):
                continue
            if self._outputs.was_published(job) or self._lifetimes.leases.is_waived(job):
                self._delivered_at.setdefault(job, now)
            if now >= self._delivered_at.get(job, inf) + plan.ttl_s:
                self._to_announce[job] = Released(job=job, gives_up_output=True)
            elif self._context.clock.at(now) >= row.ended_at_s + plan.ttl_s:
                overdue.append((row.ended_at_s, job))
        self._store.spares.last_resorts = {job: partial(self._evict, job) for _, job in sorted(overdue)}

    def _evict(self, job: str) -> None:
        has_parts = any(stage != SPEC_STAGE for stage, _ in self._store.held(job))
        if not has_parts and self._store.job_bytes(job) < LARGE_SPEC_BYTES:
            return
        self._store.drop_job(job, {SPEC_STAGE})
        is_unfetched = job not in self._delivered_at
        self._to_announce[job] = Released(job=job, gives_up_output=True, is_evicted=is_unfetched)
