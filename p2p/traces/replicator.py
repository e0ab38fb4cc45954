"""Keeps the traces of jobs on one peer, so that they survive a takeover and the end of the job.

Theory of operation
-------------------
A leader writes a journal (`mapreduce.reports.traces.journal`).  It is no part of the job's record: votes do
not grow, and nothing waits for it.  Instead the leader sends what is new to the job's group just before each
proposal, over the same ordered links.  So a member that has voted for a winner has that attempt's record,
unless a message was lost.  The next leader is a member of the group, and begins a journal of its own.

Every piece says how much its sender has.  A receiver that has less asks for the rest; one that has more says
so.  That repairs lost messages, fills new members of a group, and completes a new leader's copy.

When the job ends, its leader sends the head, and each member stores the trace (see "history"). One
that lacks the head makes it from the final record.  When a peer is gone, the others offer what they store to
`COPIES` living peers.
"""

from __future__ import annotations

import heapq
from dataclasses import InitVar, dataclass
from math import inf
from typing import Any

import msgpack
import xxhash
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import NOBODY, JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.reports.traces.amendments import Amendment, amended_head
from mapreduce.reports.traces.archive import Archive, job_in
from mapreduce.reports.traces.head import HEAD, pack_head, unpack_head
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
from p2p.messages.jobs import AmendTrace, JobRow, TraceAmended
from p2p.messages.keys import nodes_of
from p2p.messages.results import Released
from p2p.messages.traces import (
    MAX_HELD,
    AskHeld,
    AskHistory,
    AskOutput,
    AskTrace,
    HeldIs,
    HistoryIs,
    OutputIs,
    PassAmendment,
    PullTrace,
    Sizes,
    TracePiece,
)
from p2p.storage.segment_index import SegmentIndex
from p2p.tasks.job_logs import JobLogs
from p2p.traces.copies import TraceCopy
from p2p.traces.heads import head_of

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


# -- history --------------------------------------------------------------------------------------------
#
# The traces of finished jobs in a peer's data directory.  A failing disk costs only history.
#
# A failed job expires after an hour, with its data and its id. But its trace stays, and so the list of jobs
# can still show a failure that is *unseen*:
#
# ======  ====================================================  ======
# state   event                                                 next
# ======  ====================================================  ======
# (none)  a job without a time to live of its own fails         unseen
# (none)  the same, but its release has arrived first           seen
# unseen  a client gets its end, or removes it (`Released`)     seen
# unseen  other traces exceed the history's count or size       unseen
# any     the history's time is over, or the id is used again   (none)
# ======  ====================================================  ======
#
# The state is part of the trace, so it outlasts restarts and travels with each copy. A peer that misses the
# release only lists the failure for longer.

JOBS_AT_A_TIME = 100
PRUNE_INTERVAL_S = 600.0
# Pruning lists the directory. A rest in proportion keeps its share of the CPU the same for a long history.
REST_PER_TRACE_S = 0.02
MAX_UNPRUNED_BYTES = 1 << 20  # more new traces than this end the rest
MAX_SEEN = 4_096  # of jobs whose traces may be yet to come
MAX_AWAITED = 256  # jobs whose amendments wait for their traces
MAX_AMENDMENTS = 8  # of one such job
SAME_END_S = 600.0  # allows for the error of ring time; an id is used again after an hour at the earliest


class PeerHistory:
    """An archive of which this peer is the only user; without one, nothing is stored."""

    def __init__(self, context: Context, archive: Archive | None) -> None:
        self._context = context
        self._archive = archive
        self._listed: dict[str, str] | None = None
        self._unseen_rows: dict[str, JobRow] | None = None
        self._seen = Recent[str, float](MAX_SEEN)  # ring time
        self._amendments = Recent[str, list[Amendment]](MAX_AWAITED)
        self._prune_at = 0.0
        self._pruned_at = -inf
        self._unpruned_bytes = 0
        self._is_failing = False

    @property
    def files(self) -> dict[str, str]:
        """The name of each stored job's file."""
        if self._listed is None:
            self._listed = {job_in(name): name for name in self._archive.names(0.0)} if self._archive else {}
        return self._listed

    @property
    def _unseen(self) -> dict[str, JobRow]:
        if self._unseen_rows is None:
            indexes = map(self._archive.index, self._archive.unseen()) if self._archive else ()
            summaries = (index[0] for index in indexes if index and index[0].get("is_unseen"))
            self._unseen_rows = {summary["job_id"]: _row_of(summary) for summary in summaries}
        return self._unseen_rows

    def unseen_failures(self, prefix: str) -> list[JobRow]:
        """Return those whose ids begin so, newest first."""
        rows = (row for job, row in self._unseen.items() if job.startswith(prefix))
        return sorted(rows, key=lambda row: -row.ended_at_s)

    def note_seen(self, job: str, now: float) -> bool:
        """A client knows how a job has ended. Return whether its trace must be saved again."""
        self._seen[job] = self._context.clock.at(now)
        return job in self._unseen

    def note_amendment(self, job: str, amendment: Amendment) -> None:
        """Have the next `save` of a job's trace apply an amendment."""
        self._amendments[job] = [*self._amendments.get(job, ()), amendment][-MAX_AMENDMENTS:]

    def save(self, copy: TraceCopy) -> None:
        """Store the trace of a finished job, in place of what was stored of it."""
        for amendment in self._amendments.pop(copy.job, ()):
            copy.parts[HEAD] = bytearray(amended_head(copy.parts[HEAD], amendment))
        if self._archive is None or self._archive.is_off:
            return
        before = self.files.get(copy.job)
        summary = unpack_head(copy.parts[HEAD])["summary"]
        self._unseen.pop(copy.job, None)
        if summary.get("is_unseen") and self._seen.get(copy.job, -inf) >= summary["ended_at_s"] - SAME_END_S:
            copy.amend(is_unseen=False)
        elif summary.get("is_unseen"):
            self._unseen[copy.job] = _row_of(summary)
        self._schedule_pruning(sum(map(len, copy.parts.values())))
        try:
            name = self.files[copy.job] = self._archive.save(copy.parts)
        except OSError as error:
            if not self._is_failing:
                self._context.warn(f"cannot write the history in {self._archive.path}: {error.strerror}")
            self._is_failing = True
            return
        self._is_failing = False
        if before is not None and before != name:
            self._archive.remove(before)

    def _schedule_pruning(self, new_bytes: int) -> None:
        self._unpruned_bytes += new_bytes
        rest_s = REST_PER_TRACE_S * len(self.files) if self._unpruned_bytes <= MAX_UNPRUNED_BYTES else 0.0
        self._prune_at = min(self._prune_at, self._pruned_at + rest_s)

    def load(self, job: str) -> TraceCopy | None:
        """Return a stored trace."""
        parts = self._archive.load(self.files[job]) if self._archive and job in self.files else None
        return None if parts is None else TraceCopy(job, parts)

    def sizes(self, job: str) -> Sizes:
        """Return how much is stored of a job, without reading it."""
        index = self._archive.index(self.files[job]) if self._archive and job in self.files else None
        return () if index is None else tuple(index[1].items())

    def answer(self, ask: AskHistory, now: float) -> HistoryIs:
        """List the next jobs, newest first."""
        if self._archive is None:
            return HistoryIs(number=ask.number)
        if self._unpruned_bytes:  # list no job that is about to be removed
            self._prune_at = now
        self.prune(now)
        names = self._archive.names(self._context.clock.at(now), ask.prefix)
        names = [name for name in names if not ask.cursor or name < ask.cursor][:JOBS_AT_A_TIME]
        jobs = tuple(msgpack.packb(index[0]) for index in map(self._archive.index, names) if index)
        return HistoryIs(
            number=ask.number, jobs=jobs, cursor=names[-1] if len(names) == JOBS_AT_A_TIME else ""
        )

    def prune(self, now: float) -> None:
        """Enforce the bounds, if that is due; nothing expires by a clock that may be wrong."""
        if self._archive is not None and now >= self._prune_at:
            clock = self._context.clock
            self._prune_at = now + PRUNE_INTERVAL_S
            self._pruned_at = now
            self._unpruned_bytes = 0
            self._listed = None
            self._archive.prune(clock.at(now) if clock.is_sure else 0.0)
            if self._unseen_rows:
                self._unseen_rows = {job: row for job, row in self._unseen_rows.items() if job in self.files}


def _row_of(summary: dict[str, Any]) -> JobRow:
    return JobRow(
        job=summary["job_id"],
        name=summary["name"],
        state=JobStatus(summary["state"]),
        leader=NOBODY,
        done=0,
        total=-1,
        born_at_s=summary["started_at_s"],
        ended_at_s=summary["ended_at_s"],
        members=(),
        is_fresh=True,
        has_failed_script=summary["state"] == JobStatus.COMMITTED,
        is_expired=True,
    )
