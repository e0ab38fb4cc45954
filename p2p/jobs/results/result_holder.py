"""Answers the peers that maintain a result: reports what is stored here, sends parts and fetches records.

See `p2p.jobs.results.result_replicator` for the protocol. All requests may be repeated. A *calm* copy, one
that is not urgent, waits here for its turn, as long as its order is repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial

from mapreduce.engines.protocol.stages import StageGraph
from membership.bounds import NodeId
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.table import JobTable
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.result_records import ResultRecords
from p2p.messages import results as r
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from p2p.storage.suspects import Suspects
from p2p.transfers.bulk import BulkEvent, Sent
from p2p.transfers.outgoing import Transfers

MAX_REASON_CHARS = 1_000
MAX_CALM = 2  # copies at a time
ORDER_LASTS_S = 12.0


@dataclass(eq=False, repr=False)
class ResultHolder:
    """This peer as a holder of parts and final records.

    Args:
        store: It holds parts, specs and records.
        transfers: It sends parts.
        arrivals: It fetches specs and records.
        lifetimes: It decides when each job expires.
        keep_only: It removes a job's stored spec unless it has this digest.

    Attributes:
        copies_made: This peer has sent this many parts.
    """

    _context: Context
    _table: JobTable
    _store: Store
    _transfers: Transfers
    _arrivals: JobArrivals
    _lifetimes: JobLifetimes
    _records: ResultRecords
    _keep_only: Callable[[str, str], None]

    def __post_init__(self) -> None:
        # Our outgoing copies: {(job, attempt, to): the latest request and its sender}.
        self._sending: dict[tuple[str, int, NodeId], tuple[r.CopyPart, NodeId]] = {}
        # The calm ones that have not begun, likewise, and when each request lapses.
        self._queued: dict[tuple[str, int, NodeId], tuple[r.CopyPart, NodeId, float]] = {}
        self.copies_made = 0

    @property
    def jobs(self) -> tuple[str, ...]:
        """The jobs of which anything is stored here."""
        return self._store.jobs

    @property
    def suspects(self) -> Suspects:
        """The segments that are set aside here."""
        return self._store.suspects

    def parts(self, job: str) -> dict[int, int]:
        """Return {attempt: part} for the parts of a job's result that are stored here."""
        if (plan := self._table.plan(job)) is None:
            return {}
        graph = StageGraph(plan)
        return self._outputs(job, (graph.result_stage, *graph.kept_stages))

    def report(
        self, ask: r.AskResultCopies, sender: NodeId, now: float, *, room_bytes: int, is_leaving: bool
    ) -> None:
        """Reply with what is stored here, and keep it until the result expires."""
        job = ask.job
        if not ask.record or not self._records.is_superseded(job, ask.record):
            self._lifetimes.keep_result(job, now + ask.left_s)
        attempts = tuple(sorted(self._outputs(job, (ask.stage, *ask.kept_stages))))
        record = self._records.stored_number(job)
        reply = r.ResultCopiesAre(
            number=ask.number,
            job=job,
            attempts=attempts,
            record=record,
            room_bytes=room_bytes,
            is_leaving=is_leaving,
        )
        self._context.send(sender, reply)

    def _outputs(self, job: str, stages: Collection[int]) -> dict[int, int]:
        return {
            attempt: part
            for of, covers in self._store.held(job)
            if of in stages and not covers.partitions
            for attempt, part in zip(covers.attempts, covers.tasks, strict=True)
        }

    # ---- parts ---------------------------------------------------------------------------------------------

    def drop_parts(self, job: str, attempts: set[int]) -> bool:
        """Remove the segments that hold only these parts; return whether there were any."""
        if (plan := self._table.plan(job)) is None:
            return False
        graph = StageGraph(plan)
        stages = (graph.result_stage, *graph.kept_stages)
        held = [(stage, set(covers.attempts)) for stage, covers in self._store.held(job) if stage in stages]
        needed = {attempt for _, together in held if not together <= attempts for attempt in together}
        paths = {
            source.path
            for stage, together in held
            for source in self._store.sources(job, stage, sorted(together - needed), ()) or ()
        }
        for path in sorted(paths):
            self._store.remove_segment(path, is_damaged=False)
        return bool(paths)

    def send_part(self, order: r.CopyPart, sender: NodeId, now: float) -> None:
        """Send a part to another peer, and report the outcome."""
        copy = (order.job, order.attempt, order.to)
        if order.is_calm and copy not in self._sending:
            self._queued[copy] = (order, sender, now + ORDER_LASTS_S)
            self.tick(now)
        else:
            self._queued.pop(copy, None)
            self._start(order, sender, now)

    @property
    def has_queued(self) -> bool:
        """Whether `tick` may have something to do."""
        return bool(self._queued)

    def forget_queued(self) -> None:
        """The peers have changed. The copies that are still needed will be ordered again."""
        self._queued.clear()

    def tick(self, now: float) -> None:
        """Begin the calm copies whose turn has come."""
        while self._queued and len(self._sending) < MAX_CALM and self._transfers.share.may_begin(now):
            order, sender, until = self._queued.pop(next(iter(self._queued)))
            if now < until:
                self._start(order, sender, now)

    def _start(self, order: r.CopyPart, sender: NodeId, now: float) -> None:
        stage = order.stage
        sources = self._store.sources(order.job, stage, (order.attempt,), ())
        if not sources:  # it may be a kept step's; an attempt's number is unique in its job
            held = self._store.held(order.job)
            stage = next((of for of, covers in held if of >= 0 and order.attempt in covers.attempts), stage)
            sources = self._store.sources(order.job, stage, (order.attempt,), ())
        if not sources or order.to not in self._context.member_ids():
            self._part_sent(order, sender, "the part is not stored here, or its receiver has left")
            return
        copy = (order.job, order.attempt, order.to)
        is_under_way = copy in self._sending
        self._sending[copy] = (order, sender)
        if not is_under_way:  # a repeated request, from any peer, gets the outcome of the first
            key = ("kept", *copy)
            ended = partial(self._copy_ended, *copy)
            self._transfers.send(
                order.job, stage, sources, order.to, key, ended, now, is_repair=True, is_calm=order.is_calm
            )

    def _copy_ended(self, job: str, attempt: int, to: NodeId, event: BulkEvent, _now: float) -> None:
        order, sender = self._sending.pop((job, attempt, to))
        self._part_sent(order, sender, "" if isinstance(event, Sent) else event.reason)

    def _part_sent(self, order: r.CopyPart, sender: NodeId, reason: str) -> None:
        if not reason:
            self.copies_made += 1
        self._reply(sender, order.number, order.job, order.attempt, order.to, reason)

    # ---- records -------------------------------------------------------------------------------------------

    def fetch_record(self, order: r.KeepRecord, sender: NodeId, now: float) -> None:
        """Fetch a job's spec and final record, and report the outcome."""
        if self._table.is_gone(order.job) or self._records.is_superseded(order.job, order.record):
            self._record_fetched(order, sender, "the job has expired or was restarted")
            return
        self._keep_only(order.job, order.spec_digest)
        self._fetch_next(order, sender, "", now)

    def _fetch_next(self, order: r.KeepRecord, sender: NodeId, reason: str, now: float) -> None:
        job = order.job
        missing = [one for one in (SPEC_ATTEMPT, order.record) if not self._store.holds(job, SPEC_STAGE, one)]
        if reason:
            self._record_fetched(order, sender, reason)
        elif missing:
            fetched = partial(self._fetch_next, order, sender)
            self._arrivals.want(job, SPEC_STAGE, missing[0], (order.source,), fetched, now)
        else:
            self._records.load(job)
            is_stored = self._records.stored_number(job) >= order.record
            if is_stored:
                self._lifetimes.record_arrived(job, now)
            self._record_fetched(order, sender, "" if is_stored else "the record cannot be read here")

    def _record_fetched(self, order: r.KeepRecord, sender: NodeId, reason: str) -> None:
        self._reply(sender, order.number, order.job, r.RECORD_ATTEMPT, self._context.me, reason)

    def _reply(self, sender: NodeId, number: int, job: str, attempt: int, to: NodeId, reason: str) -> None:
        reply = r.CopyOutcome(
            number=number, job=job, attempt=attempt, to=to, reason=reason[:MAX_REASON_CHARS]
        )
        self._context.send(sender, reply)
