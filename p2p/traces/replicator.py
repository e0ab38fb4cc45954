"""Keeps the traces of jobs on one peer, so that they survive a takeover and the end of the job.

Theory of operation
-------------------
A leader writes a journal (`mapreduce.reports.traces.journal`).  It is no part of the job's record: votes do
not grow, and nothing waits for it.  Instead the leader sends what is new to the job's group just before each
proposal, over the same ordered links.  So a member that has voted for a winner has that attempt's record,
unless a message was lost.  The next leader is a member of the group, and begins a journal of its own.

Every piece says how much its sender has.  A receiver that has less asks for the rest; one that has more says
so.  That repairs lost messages, fills new members of a group, and completes a new leader's copy.

When the job ends, its leader sends the head, and each member stores the trace (`p2p.traces.history`). One
that lacks the head makes it from the final record.  When a peer is gone, the others offer what they store to
`COPIES` living peers.
"""

from __future__ import annotations

import heapq
from dataclasses import InitVar, dataclass
from math import inf
from typing import Any

import xxhash
from msgspec.structs import replace

from mapreduce.engines.protocol.record import JobRecord
from mapreduce.reports.traces.amendments import Amendment
from mapreduce.reports.traces.archive import Archive
from mapreduce.reports.traces.head import HEAD, pack_head
from mapreduce.reports.traces.run_summary import FAILURES
from mapreduce.system.own_secrets import own_mask
from membership.bounds import NodeId
from p2p.bounds import Recent
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.service import Origin
from p2p.core.table import JobTable
from p2p.jobs.knowledge import FinalRecords
from p2p.jobs.leading import JobLeading
from p2p.jobs.views import view_of
from p2p.messages.jobs import AmendTrace, TraceAmended
from p2p.messages.keys import nodes_of
from p2p.messages.results import Released
from p2p.messages.traces import (
    MAX_HELD,
    AskHeld,
    AskHistory,
    AskOutput,
    AskTrace,
    HeldIs,
    OutputIs,
    PassAmendment,
    PullTrace,
    TracePiece,
)
from p2p.storage.segment_index import SegmentIndex
from p2p.tasks.job_logs import JobLogs
from p2p.traces.copies import TraceCopy
from p2p.traces.heads import head_of
from p2p.traces.history import PeerHistory

SHARE_INTERVAL_S = 1.0  # of rows that no proposal follows
OFFER_INTERVAL_S = 2.0
HOUSEKEEPING_S = 1.0
MAX_OPEN = 512
MAX_RECENT = 4
COPIES = 3
OFFERS_AT_A_TIME = 32


@dataclass(slots=True)
class _Led:
    """How far the journal of a leader here has been sent."""

    ballot: int
    journal: bytearray
    sent_bytes: int = 0
    sent_at: float = -inf

    @property
    def due_at(self) -> float:
        return self.sent_at + (SHARE_INTERVAL_S if self.sent_bytes < len(self.journal) else OFFER_INTERVAL_S)


@dataclass(eq=False, repr=False)
class TraceReplicator(JobPart):
    """The traces here, and the answers about them, about logs and about stored outputs."""

    handles = frozenset(
        (AskTrace, PullTrace, TracePiece, AskHistory, AskOutput, AskHeld, AmendTrace, PassAmendment)
    )

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _leading: JobLeading
    _finals: FinalRecords
    _logs: JobLogs
    _store: SegmentIndex
    archive: InitVar[Archive | None]

    def __post_init__(self, archive: Archive | None) -> None:
        self.history = PeerHistory(self._context, archive)
        self._led: dict[str, _Led] = {}
        # Of running jobs, and of the finished ones that were used last; the longest unused go first.
        self._open = Recent[str, TraceCopy](MAX_OPEN)
        self._recent = Recent[str, TraceCopy](MAX_RECENT)
        self._to_offer: list[str] = []
        self._housekeeping_at = 0.0

    # ---- as a leader ---------------------------------------------------------------------------------------

    def job_moved(self, job: str, now: float) -> None:
        """The record of a job that is led here has changed."""
        leader = self._leading.get(job)
        led = self._led.get(job)
        if leader is None or not leader.journal.data:
            return
        if led is None or led.journal is not leader.journal.data:
            led = self._led[job] = _Led(leader.record.ballot, leader.journal.data, sent_at=now)
            copy = self._find(job) or TraceCopy(job)
            copy.parts.pop(HEAD, None)  # a restart overrides the end of an earlier generation
            if copy.parts:  # the others may have more of earlier leaders' journals
                led.sent_at = -inf
            copy.parts[led.ballot] = led.journal
            self._keep(copy)
        if leader.has_ended:
            self.share(job, now)
            del self._led[job]
            self._finish(job, leader.record, is_leader=True)

    def share(self, job: str, now: float) -> None:
        """Send the new rows of a job that is led here to its group."""
        led = self._led.get(job)
        if led is None:
            return
        copy = self._find(job) or TraceCopy(job)
        copy.parts[led.ballot] = led.journal
        self._keep(copy)
        led.sent_at = now
        while True:  # ends: the journal is bounded
            piece = copy.piece(led.ballot, led.sent_bytes)
            led.sent_bytes += len(piece.data)
            self._tell_group(piece)
            if led.sent_bytes == len(led.journal):
                return

    def _tell_group(self, piece: TracePiece) -> None:
        group = self._registers.job_group(piece.job)
        if group is not None:
            for node in nodes_of(group.members):
                self._say(node, piece)

    def _say(self, node: NodeId, message: TracePiece | PullTrace | PassAmendment) -> None:
        if node != self._context.me:
            self._context.send(node, message)

    # ---- messages ------------------------------------------------------------------------------------------

    def receive(self, message: Any, origin: Origin, now: float) -> None:
        """Take a message of `handles`."""
        match message:
            case TracePiece():
                self._take(message, origin.node)
            case PullTrace():
                if (copy := self._find(message.job)) is not None:
                    self._say(origin.node, replace(copy.next_piece(message.sizes), is_answer=True))
            case AskTrace() if origin.connection is not None:
                self._context.answer(origin.connection, self._answer(message))
            case AskHistory() if origin.connection is not None:
                self._context.answer(origin.connection, self.history.answer(message, now))
            case AskOutput() if origin.connection is not None:
                rows, has_more = self._logs.rows(message.job, message.after)
                answer = OutputIs(number=message.number, rows=tuple(rows), has_more=has_more)
                self._context.answer(origin.connection, answer)
            case AskHeld() if origin.connection is not None:
                self._context.answer(origin.connection, self._held(message))
            case AmendTrace() if origin.connection is not None:
                self._spread(message)
                self._context.answer(origin.connection, TraceAmended(number=message.number))
            case PassAmendment():
                self._amend(message.request)

    def _spread(self, request: AmendTrace) -> None:
        """A launch's task tells its own peer, which knows more of the job's secrets than the task does."""
        mask = own_mask(secrets=self._table.secrets(request.job))
        request = replace(request, **_amendment_in(request).masked(mask)._asdict())
        for node in sorted(self._context.member_ids()):
            self._say(node, PassAmendment(request=request))
        self._amend(request)

    def _amend(self, request: AmendTrace) -> None:
        self.history.note_amendment(request.job, _amendment_in(request))
        if (copy := self._find(request.job)) is not None and copy.has_ended:
            self.history.save(copy)

    def _held(self, ask: AskHeld) -> HeldIs:
        # Stages below 0 hold the job's spec, input and record.
        outputs = (covers for stage, covers in self._store.held(ask.job) if stage >= 0)
        attempts = {attempt for covers in outputs for attempt in covers.attempts if attempt > ask.after}
        return HeldIs(number=ask.number, attempts=tuple(sorted(attempts)[:MAX_HELD]))

    def _answer(self, ask: AskTrace) -> TracePiece:
        copy = self._find(ask.job) or TraceCopy(ask.job)
        piece = copy.next_piece(ask.sizes) if ask.wants_data else copy.offer()
        return replace(piece, number=ask.number, is_current=copy.has_ended or ask.job in self._led)

    def _take(self, piece: TracePiece, sender: NodeId) -> None:
        job = piece.job
        if not piece.data and dict(piece.sizes) == dict(self.history.sizes(job)):
            return
        copy = self._find(job) or TraceCopy(job)
        led = self._led.get(job)
        has_grown = (led is None or piece.part not in (led.ballot, HEAD)) and copy.take(piece)
        if has_grown:
            self._keep(copy)
        if copy.lacks(piece.sizes):
            # An answer that brings nothing ends its chain of questions, so duplicates die out.
            if has_grown or not piece.is_answer:
                self._say(sender, PullTrace(job=job, sizes=copy.sizes_to_ask_with()))
        elif has_grown and copy.has_ended:
            self.history.save(copy)
        elif not piece.is_answer and (more := copy.next_piece(piece.sizes)).data and more.part != HEAD:
            self._say(sender, replace(more, is_answer=True))

    # ---- copies --------------------------------------------------------------------------------------------

    def _find(self, job: str) -> TraceCopy | None:
        copy = self._open.get(job) or self._recent.get(job)
        if copy is None and (copy := self.history.load(job)) is not None:
            self._keep(copy)
        return copy

    def _keep(self, copy: TraceCopy) -> None:
        self.forget_job(copy.job)
        (self._recent if copy.has_ended else self._open)[copy.job] = copy

    def _finish(self, job: str, record: JobRecord, *, is_leader: bool = False) -> None:
        copy = self._find(job) or TraceCopy(job)
        plan = self._table.plan(job)
        if not copy.has_ended and plan is not None:
            view = view_of(record, plan, members=(), epoch=0)
            head = head_of(view, self._table.secrets(job))
            if view.shown_state in FAILURES and (plan.lists_failure or plan.awaits_reader):
                head["summary"]["is_unseen"] = True
            copy.parts[HEAD] = bytearray(pack_head(head))
            self._keep(copy)
            self.history.save(copy)
            self._tell_group(copy.piece(HEAD, 0) if is_leader else copy.offer())

    def end_job(self, job: str) -> None:
        """Store its trace, if this peer knows of its end and has journals, or a group to get them from."""
        has_group = self._registers.job_group(job) is not None  # a mere holder of the result has none
        if job in self._open or (has_group and job not in self.history.files):
            record = self._finals.get(job) or self._finals.as_told(job)
            if record is not None:
                self._finish(job, record)

    def on_released(self, message: Released, now: float) -> None:
        """A client has seen a job's end, or has removed the job."""
        if self.history.note_seen(message.job, now) and (copy := self._find(message.job)):
            self.history.save(copy)

    def forget_job(self, job: str) -> None:
        """Only the history stays."""
        self._open.pop(job, None)
        self._recent.pop(job, None)

    def peer_is_gone(self, _node: NodeId, _now: float, /) -> None:
        """It may have stored traces."""
        self._to_offer = list(self.history.files)

    # ---- time ----------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due; the engine's own housekeeping ticks often enough for ours."""
        for job, led in list(self._led.items()):
            if self._leading.get(job) is None:
                del self._led[job]
            elif led.due_at <= now:
                self.share(job, now)
        if now >= self._housekeeping_at:
            self._housekeeping_at = now + HOUSEKEEPING_S
            for job in list(self._open):  # its leader may have died before it announced the end
                self.end_job(job)
            self.history.prune(now)
            self._offer_some()

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min([led.due_at for led in self._led.values()]) if self._led else inf

    def _offer_some(self) -> None:
        for job in self._to_offer[:OFFERS_AT_A_TIME]:
            if sizes := self.history.sizes(job):
                ranked = (
                    (xxhash.xxh3_64_intdigest(f"{job}{node}".encode()), node)
                    for node in self._context.member_ids()
                )
                for _, node in heapq.nlargest(COPIES, ranked):
                    self._say(node, TracePiece(number=0, job=job, sizes=sizes))
        del self._to_offer[:OFFERS_AT_A_TIME]


def _amendment_in(request: AmendTrace) -> Amendment:
    return Amendment(*(getattr(request, name) for name in Amendment._fields))
