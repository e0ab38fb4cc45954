"""Restores lost copies of ended jobs' results, and drops surplus ones, until the results expire.

Theory
------
An ended job has no leader. What remains of it is immutable: its spec, its final record
(`p2p.jobs.results.result_records`) and the parts of its result and of its kept steps. So it needs copies, not
agreement:

=================  =========================================================================================
each part          R copies, by the rule for all stored data (`p2p.files.replication`)
record and spec    a copy on the first 2R-1 owners of the job's key, and on every peer that holds a part
=================  =========================================================================================

Every peer with the record maintains the result, whether or not it was ever in the job's group. In a *check*,
it asks all peers what they hold, and orders the missing copies. It checks a result when:

- it has just received the record, or restarted;
- a holder leaves, dies, restarts, drains or reports damage (`CheckResult`);
- the ring grows after it was too small for all copies;
- the ring grows and the record is of a later generation, since a returning peer may have an earlier one;
- the result has waited for absent peers, and the wait ends or a job begins to read it.

=========  ===================================  ==============================================================
state      event                                action, next state
=========  ===================================  ==============================================================
idle       one of the events above              scheduled, staggered by this peer's rank among the owners
scheduled  another peer checks                  an owner postpones once, by `REST_S`; any other peer is idle
scheduled  due, and the record is known         send `AskResultCopies` to all peers: asking
asking     all replied, or `ANSWER_LIMIT_S`     order the missing copies (`CopyPart`, `KeepRecord`): copying;
                                                idle if none is missing, after dropping our surplus ones
copying    `ORDER_AGAIN_S` without a reply      repeat the orders
copying    all succeeded within `FRESH_S`       order the next missing copies, if there are any
copying    all replied, or `SEND_LIMIT_S`       scheduled: at once if a copy was made, else after `RETRY_S`
=========  ===================================  ==============================================================

*Why a result lasts.* A check ends only when it finds all copies on peers that stay or are awaited. Losing R-1
peers then leaves a copy of each part, and each such holder has the record, notices the loss and restores the
copies. A peer that does not reply is sent nothing. A peer learns the result's expiry before it is sent
anything, so every copy is eventually deleted.

*Drops.* A peer drops parts only by the replies to its own check, and asks other holders of surplus parts to
check. No peer may have another record, since the ranks come from it. It drops nothing if a holder says that
it leaves, or if it has itself replied to another check meanwhile: a leaving peer may rely on that reply.

*A leaving peer* checks every result of which it holds anything, since another holder may just have died. It
checks again if more arrives from a peer that has not yet heard of its leave.

Bounds: the number of results is not limited. A turn reviews at most `MAX_RESULTS` of them. There are
`MAX_CHECKS` checks at a time, each sending `MAX_SENDING` parts at a time. After `MAX_TRIES`
checks without progress, only a membership change starts another.

This module decides which events call for a check, and enters it in `check_schedule`. `result_checks` runs it,
and `check_orders` chooses its copies. `result_peers` finds owners and holders. `result_holder` performs the
requests of any peer's check.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.replicas.placement import can_work
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.files.block_replicator import BlockReplicator
from p2p.files.job_inputs import reused_jobs
from p2p.files.replication import IN_USE_S
from p2p.jobs.knowledge import FinalRecords
from p2p.jobs.results.check_orders import CheckOrders
from p2p.jobs.results.check_schedule import REST_S, CheckSchedule
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.result_checks import ResultChecks
from p2p.jobs.results.result_holder import ResultHolder
from p2p.jobs.results.result_peers import ResultPeers
from p2p.jobs.results.result_state import Process, ResultState
from p2p.messages import results as r

FIRST_CHECK_S = 1.0
QUEUE_PAUSE_S = 0.2
MAX_RESULTS = 256  # reviewed in one turn
MAX_CHECKS = 16


@dataclass(eq=False, repr=False)
class ResultReplicator(JobPart):
    """Maintains the results on one peer.

    Args:
        lifetimes: It decides when each job expires.
        finals: It reads and stores final records.
        blocks: It knows the peers that accept copies, those that are awaited, and what jobs read.
        holder: It performs other peers' requests.

    Attributes:
        on_result: It is called with (job, our delay in seconds, now) when a final record may have come.
        on_check: It is called with (request, sender, now) when a peer checks a result.
        is_output_pending: Given (job, now), it returns whether the ring output is yet to be written.
    """

    handles = frozenset(kind.message for kind in r.RESULT_KINDS) - {r.Released}

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _lifetimes: JobLifetimes
    _finals: FinalRecords
    _blocks: BlockReplicator
    _holder: ResultHolder

    def __post_init__(self) -> None:
        self._records = self._finals.records
        self.on_result: Callable[[str, float, float], None] = lambda _job, _stagger_s, _now: None
        self.on_check: Callable[[r.AskResultCopies, NodeId, float], None] = lambda _ask, _sender, _now: None
        self.is_output_pending: Callable[[str, float], bool] = lambda _job, _now: False
        self._peers = ResultPeers(self._context, self._table, self._registers, self._blocks)
        self._schedule = CheckSchedule(self._peers)
        self._orders = CheckOrders(self._context, self._blocks, self._peers, self._schedule)
        self._checks = ResultChecks(
            self._context,
            self._table,
            self._lifetimes,
            self._finals,
            self._blocks,
            self._holder,
            self._peers,
            self._schedule,
            self._orders,
            self._announce,
        )
        self._holder.suspects.has_all_copies = self._has_all_copies
        self._to_review: deque[str] = deque()  # since the last membership change
        self._view_version = -1
        self._awaited: frozenset[NodeId] = frozenset()
        self._ticked_at = 0.0
        self._is_leaving = False
        self._to_hand_over: deque[str] = deque()
        # {job: the attempts and the record that were here when its handover began}
        self._handed: dict[str, tuple[frozenset[int], int]] = {}

    @property
    def copies_made(self) -> int:
        """How many parts this peer has sent."""
        return self._holder.copies_made

    # ---- which results -------------------------------------------------------------------------------------

    def job_is_over(self, job: str, now: float) -> None:
        """Maintain an ended job if this peer has its record or votes on it. May be called repeatedly."""
        self._note_reads(job, now)
        if self._lifetimes.is_being_removed(job):
            return
        told = self._finals.as_told(job)
        if told is not None and told.status is JobStatus.COMMITTED:
            self._finals.seek(job, now)  # stores it now, before this peer can crash; it needs no read
        if self._records.row(job) is not None or self._peers.is_member(job):
            result = self._schedule.results.setdefault(job, ResultState())
            self._announce(job, now)
            if not result.record or result.record != self._records.stored_number(job):
                self._schedule.add(job, now + FIRST_CHECK_S + self._peers.stagger_s(job))
        if self._is_leaving:
            self._hand_over(job, now)

    def _announce(self, job: str, now: float) -> None:
        self.on_result(job, self._peers.stagger_s(job), now)

    def _note_reads(self, job: str, now: float) -> None:
        """An ended job's tasks have fetched the kept parts that they read, which leaves surplus copies."""
        plan = self._table.plan(job)
        if plan is None or job in self._schedule.results:
            return
        for kept in sorted(reused_jobs(plan) & self._schedule.results.keys()):
            self._schedule.results[kept].read_at = now
            self._schedule.add(kept, now + IN_USE_S + self._peers.stagger_s(kept))

    def is_needed(self, job: str, now: float) -> bool:
        """Whether a result here is yet to be written to its ring output, or read by an unfinished job."""
        plan = self._table.plan(job)
        if plan is None or not (job in self._schedule.results or self._holder.parts(job)):
            return False
        is_reused = plan.reuse is not None and self._blocks.inputs.is_reused(job)
        return is_reused or self.is_output_pending(job, now)

    def _has_all_copies(self, job: str) -> bool:
        """Whether our last check found all copies of a result, and nothing has called for another."""
        result = self._schedule.results.get(job)
        return result is not None and not result.is_short and job not in self._schedule.due

    def clock_was_set(self, _now: float) -> None:
        """Review the results after a correction of ring time: some may have seemed expired."""
        self._view_version = -1

    def forget_job(self, job: str) -> None:
        """Forget an expired job."""
        self._schedule.forget(job)
        self._handed.pop(job, None)

    def holders(self, job: str, part: int, recorded: Collection[NodeId]) -> list[NodeId]:
        """Return the possible holders of a part, the most likely first.

        Args:
            recorded: These peers held it when it was committed.
        """
        return self._peers.holders(job, part, recorded, self._schedule.results.get(job))

    # ---- leaving -------------------------------------------------------------------------------------------

    def drain(self, now: float) -> None:
        """Start copying our parts and records to other peers before this peer leaves."""
        self._is_leaving = True
        self._to_hand_over = deque(self._holder.jobs)
        self._hand_over_batch(now)

    def has_handed_over(self) -> bool:
        """Whether a leaving peer has done all it can for its results."""
        return not self._to_hand_over and not self._schedule.handing_over

    def is_held_by(self, job: str, others: Collection[NodeId]) -> bool:
        """Whether these peers had a result's record, and all parts that are here, at our last check."""
        result = self._schedule.results.get(job)
        if result is None or result.recorded.isdisjoint(others):
            return False
        elsewhere = {attempt for node in others for attempt in result.held.get(node, ())}
        return (self._holder.parts(job).keys() & result.attempts.keys()) <= elsewhere

    @property
    def to_hand_over(self) -> int:
        """How many results a leaving peer has yet to hand over."""
        return len(self._to_hand_over) + len(self._schedule.handing_over)

    def _hand_over_batch(self, now: float) -> None:
        for _ in range(min(MAX_RESULTS, len(self._to_hand_over))):
            job = self._to_hand_over.popleft()
            if self._lifetimes.is_over(job):
                self._hand_over(job, now)

    def _hand_over(self, job: str, now: float) -> None:
        """Check a result at once, unless that was done and nothing has arrived since."""
        parts = frozenset(self._holder.parts(job))
        record = self._records.stored_number(job)
        has_parts = bool(parts) and self._lifetimes.until(job) < inf
        if self._table.plan(job) is None or not (has_parts or record or self._peers.is_member(job)):
            return
        if self._handed.get(job) == (parts, record):
            return
        self._handed[job] = parts, record
        self._schedule.handing_over.add(job)
        self._schedule.results.setdefault(job, ResultState()).tries = 0
        self._schedule.running.pop(job, None)  # its replies may predate the leave or the arrival
        self._schedule.add(job, now)

    # ---- messages ------------------------------------------------------------------------------------------

    def hear(self, message: object, sender: NodeId, now: float) -> None:
        """Handle a message of a type in `handles`."""
        match message:
            case r.AskResultCopies(job=job):
                self.on_check(message, sender, now)
                if not self._table.is_gone(job):  # without a reply, nothing is sent here
                    self._answer(message, sender, now)
            case r.ResultCopiesAre():
                self._checks.take_reply(message, sender, now)
            case r.CopyPart():
                self._holder.send_part(message, sender, now)
            case r.KeepRecord():
                self._holder.fetch_record(message, sender, now)
            case r.CopyOutcome():
                self._checks.take_outcome(message, now)
            case r.KeepParts(jobs=jobs):
                for job in jobs:
                    self._lifetimes.hold(job, now)
            case r.TimeIsOver(job=job):
                self._lifetimes.time_is_over(job, now)
            case r.CheckResult(job=job):
                if job in self._schedule.results:
                    self._schedule.add_soon(job, now)

    def _answer(self, ask: r.AskResultCopies, sender: NodeId, now: float) -> None:
        job = ask.job
        room_bytes = self._blocks.own_room_bytes()
        self._holder.report(ask, sender, now, room_bytes=room_bytes, is_leaving=self._is_leaving)
        if job in self._schedule.running and sender != self._context.me:
            self._schedule.running[job].may_drop = False
        result = self._schedule.results.get(job)
        if result is not None and (result.is_short or job in self._schedule.due):
            result.may_hold_more |= self._blocks.peers.present  # we do not hear what this check orders
        self._defer_to(sender, ask, now)
        # A peer that has sent us copies checks again, and may count them although we leave.
        if self._is_leaving and self._lifetimes.is_over(job):
            self._hand_over(job, now)

    def _defer_to(self, sender: NodeId, ask: r.AskResultCopies, now: float) -> None:
        """Postpone our check while another peer runs one."""
        job = ask.job
        asking = self._context.swim.get(sender)
        # A leaving peer may not finish its check, and one without the record knows only its own parts.
        if asking is None or not can_work(asking) or not ask.record or job in self._schedule.handing_over:
            return
        if job not in self._schedule.due or ask.record < self._records.stored_number(job):
            return
        result = self._schedule.results[job]
        # Only its own check tells a peer that it can stop reading a suspect.
        must_check = self._context.me in self._peers.record_owners(job) or self._holder.suspects.of(job)
        if not must_check and self._records.stored_number(job):
            result.is_short = True
            del self._schedule.due[job]
        elif not result.is_postponed:  # only once: the other peer may be retrying in vain
            result.is_postponed = True
            self._schedule.due[job] = max(self._schedule.due[job], now + REST_S + self._peers.stagger_s(job))

    def report_damage(self, job: str) -> None:
        """Report local damage to the peers that maintain the job's result, if the job has ended."""
        if (result := self._schedule.results.get(job)) is not None:
            result.is_short = True
        for node in sorted(self._context.member_ids()):
            self._context.send(node, r.CheckResult(job=job))

    # ---- scheduling ----------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._ticked_at = now
        if self._view_version != self._context.swim.version or self._awaited != self._blocks.peers.awaited:
            self._view_version = self._context.swim.version
            self._awaited = self._blocks.peers.awaited
            self._members_changed(now)
        if self._orders.reused != self._blocks.inputs.reused:
            self._reads_changed(now)
        self._holder.tick(now)
        if self._to_review:
            self._review_batch(now)
        self._hand_over_batch(now)
        self._checks.tick(now)
        for job in self._schedule.due.pop_due(now, MAX_CHECKS - len(self._schedule.running)):
            self._checks.begin(job, self._schedule.results[job], now, is_leaving=self._is_leaving)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        if self._to_review or self._to_hand_over:
            return 0.0
        due = self._ticked_at + QUEUE_PAUSE_S if self._holder.has_queued else inf
        for check in self._schedule.running.values():
            due = min(due, check.until, check.again_at)
        return min(due, self._schedule.due.earliest()) if len(self._schedule.running) < MAX_CHECKS else due

    def _reads_changed(self, now: float) -> None:
        before, self._orders.reused = self._orders.reused, self._blocks.inputs.reused
        for job in sorted((self._orders.reused - before) & self._schedule.results.keys()):
            if self._awaited and self._schedule.results[job].is_short:
                self._schedule.add_soon(job, now)

    def _members_changed(self, now: float) -> None:
        self._holder.forget_queued()
        # Results that the last change has not reached yet come first, so that frequent changes starve none.
        self._to_review = deque(dict.fromkeys((*self._to_review, *self._schedule.results)))
        self._checks.members_changed(now)

    def _review_batch(self, now: float) -> None:
        """Schedule checks for the next `MAX_RESULTS` results that a membership change may have affected."""
        staying = self._peers.staying()
        for _ in range(min(MAX_RESULTS, len(self._to_review))):
            job = self._to_review.popleft()
            result = self._schedule.results.get(job)
            if result and self._is_affected(result, staying):
                self._schedule.add_soon(job, now)

    def _is_affected(self, result: ResultState, staying: frozenset[Process]) -> bool:
        if result.is_short or not result.relies_on <= staying:
            return True
        has_returned = any(node in result.missed for node, _ in staying)
        return has_returned or self._ring_has_grown(result)

    def _ring_has_grown(self, result: ResultState) -> bool:
        return len(self._blocks.ring) >= result.needs_peers
