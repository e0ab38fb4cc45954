"""Keeps the result parts of ended jobs replicated until their time to live is over.

Theory
------
An ended job has no leader. Only its record remains, with its group, and its parts, with their holders. So the
members of the group maintain the parts:

1. Each member reads and remembers the record when the job ends, since too few may be left to read it later.
2. No messages are sent while all holders are present and have not restarted. When a holder leaves, dies,
   restarts, drains or reports damage (`KeptHurt`), a member starts a *look*: it asks all peers which parts
   they hold (`AskKept`). A peer that does not answer within `ANSWER_LIMIT_S` counts as holding nothing and is
   sent nothing.
3. A part needs R copies, or one per peer that accepts copies if that is fewer. If it has too few, the member
   asks its first holder to send it to the first owners of its key that lack it (`SendKept`). This happens a
   few parts at a time, under the repair throttle, and is followed by another look. Requests are repeated
   every `ORDER_AGAIN_S` until answered; a holder that is already sending continues. A fully replicated result
   is left alone. One that lacks peers for R copies is checked again when peers join.

Members are staggered by their order in the group, and one that sees another's request waits for `REST_S`. So
usually one member does the work, and the others find it done and learn the new holders. Two at once may send
a part twice, which is harmless: a store keeps the copy it has.

The record itself is not re-replicated when a member dies. If all members die in turn, the list of the
result's parts is lost, and a restarted member needs a majority to read it. A member that leaves gracefully
hands the record over (`p2p.jobs.record_handover`).

A peer learns the result's expiry before it is sent any part, so every copy is eventually deleted.

A leaving peer also starts a look, whether or not it is in the group. Its parts must have R other holders
before it leaves, even if one has just died and is not yet replaced. For this it needs to know only its own
parts.

Bounds: `MAX_RESULTS` results are maintained, and the oldest are evicted first. There are `MAX_LOOKS` looks at
a time, each sending `MAX_SENDING` parts. After `MAX_TRIES` looks without progress, only a membership change
starts another.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from math import inf

from mapreduce.copies.placement import DRAINING
from mapreduce.protocol.record import JobRecord, JobStatus
from mapreduce.protocol.stages import StageGraph
from mapreduce.specs.spec import JobPlan
from membership.view import Member, NodeId
from p2p.engine.context import Context
from p2p.engine.part import JobPart
from p2p.engine.registers import JobRegisters
from p2p.engine.table import JobTable
from p2p.files.block_keeper import BlockKeeper
from p2p.jobs.knowledge import FinalRecords
from p2p.jobs.lifetimes import JobLifetimes
from p2p.jobs.record_handover import RecordHandover
from p2p.messages import results as r
from p2p.messages.keys import JOB_KEY
from p2p.storage.store import Store
from p2p.transfers.bulk import BulkEvent, Sent
from p2p.transfers.outgoing import Transfers

__all__ = ["ResultKeeper", "part_key"]

READ_AFTER_S = 1.0
SETTLE_S = 0.5
STAGGER_S = 1.0
REST_S = 10.0
ANSWER_LIMIT_S = 5.0
SEND_LIMIT_S = 60.0
ORDER_AGAIN_S = 5.0
RETRY_S = 2.0
MAX_TRIES = 30
MAX_RESULTS = 1_024
MAX_LOOKS = 4
MAX_SENDING = 64

Life = tuple[NodeId, int]


def part_key(job: str, part: int) -> str:
    """Return a part's key on the ring, whose owners get copies that are made later."""
    return f"{JOB_KEY}{job}/{part}"


@dataclass(slots=True)
class _Look:
    """One check of a result: first the pending replies, then the pending copies.

    Attributes:
        orders: the pending copies by (attempt, to): the holder that was asked, and the request.
        again_at: when to ask for that again.
    """

    number: int
    until: float
    waiting: set[NodeId]
    held: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    orders: dict[tuple[int, NodeId], tuple[NodeId, r.SendKept]] = field(default_factory=dict)
    again_at: float = inf
    gained: bool = False


@dataclass(slots=True)
class _Result:
    """A result that this peer looks after.

    Attributes:
        until: when its time to live is over, once the job's record was read; None: it was not yet.
        attempts: {attempt: part} of those that have any bytes.
        held: the holders of the attempts, as of the last look.
        relies_on: the holders, each identified by its current process.
        is_short: copies are missing, perhaps: look whenever the membership changes.
        due: when to look; inf: all is well.
    """

    due: float
    until: float | None = None
    attempts: dict[int, int] = field(default_factory=dict)
    held: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    relies_on: frozenset[Life] = frozenset()
    is_short: bool = False
    tries: int = 0
    look: _Look | None = None


class ResultKeeper(JobPart):
    """What this peer does about results.

    Args:
        context: this peer.
        table: its jobs.
        store: holds the parts.
        transfers: sends copies.
        registers: its votes.
        lifetimes: says when each job's time is over.
        finals: reads the records of jobs that are over.
        blocks: knows the ring of the peers that accept copies.
    """

    handles = frozenset((r.AskKept, r.KeptHere, r.SendKept, r.KeptSent, r.KeptHurt, r.TimeIsOver))

    def __init__(
        self,
        context: Context,
        table: JobTable,
        store: Store,
        transfers: Transfers,
        registers: JobRegisters,
        lifetimes: JobLifetimes,
        finals: FinalRecords,
        blocks: BlockKeeper,
    ) -> None:
        self._context = context
        self._table = table
        self._store = store
        self._transfers = transfers
        self._registers = registers
        self._lifetimes = lifetimes
        self._finals = finals
        self._blocks = blocks
        self._results: OrderedDict[str, _Result] = OrderedDict()
        # Our outgoing copies: {(job, attempt, to): the latest request and its sender}.
        self._sending: dict[tuple[str, int, NodeId], tuple[r.SendKept, NodeId]] = {}
        self._view_version = -1
        self._is_leaving = False
        self._records = RecordHandover(context, table, registers, lifetimes)
        self._handing_over: set[str] = set()  # jobs with results here when this peer began to leave
        self.copies_made = 0

    # ---- which results -------------------------------------------------------------------------------------

    def job_is_over(self, job: str, now: float, *, is_sure: bool = True) -> None:
        """A job has ended with a result; it is looked after if this peer keeps its record.

        Args:
            is_sure: it ended just now. Otherwise it ended before this peer restarted. All peers may have
                restarted too, and the holders may then not know how long to keep their parts.
        """
        if job not in self._results and self._registers.acceptor.get(JOB_KEY + job) is not None:
            due = now + READ_AFTER_S + self._stagger_s(job)
            self._results[job] = _Result(due, is_short=not is_sure)
            if len(self._results) > MAX_RESULTS:
                self._results.popitem(last=False)
        if self._is_leaving:
            self._hand_over(job, now)

    def record_is_here(self, job: str, now: float) -> None:
        """An ended job's record may be stored here. If this peer is leaving, hand it over too."""
        if self._is_leaving:
            self._records.job_is_over(job, now)

    def clock_was_set(self, now: float) -> None:
        """Update the results' expiry times after a correction of ring time."""
        for job, result in self._results.items():
            end = self._lifetimes.own_end(job)
            if result.until is not None and end is not None:
                if result.until <= now < end and result.look is None:
                    result.due = now  # it was given up
                result.until = end

    def forget_job(self, job: str) -> None:
        """Its time to live is over."""
        self._results.pop(job, None)

    def drain(self, now: float) -> None:
        """Start copying our result parts to other peers before this peer leaves."""
        self._is_leaving = True
        self._records.begin(now)
        for job in self._store.jobs:
            if self._lifetimes.is_over(job):
                self._hand_over(job, now)

    def has_handed_over(self) -> bool:
        """Whether nothing more can be done for results and records here, when this peer is about to leave."""
        if not self._records.is_done:
            return False
        results = [self._results.get(job) for job in self._handing_over]
        return all(result is None or (result.look is None and result.due == inf) for result in results)

    @property
    def to_hand_over(self) -> int:
        """How many results and records still have to be seen to, when this peer is about to leave."""
        results = [self._results.get(job) for job in self._handing_over]
        return self._records.count + sum(
            result is not None and (result.look is not None or result.due < inf) for result in results
        )

    def _hand_over(self, job: str, now: float) -> None:
        plan, until = self._table.plan(job), self._lifetimes.until(job)
        is_enough = job in self._handing_over or len(self._handing_over) >= MAX_RESULTS
        if plan is None or until == inf or is_enough:
            return
        held = self._held_here(job, StageGraph(plan).result_stage)
        if not held:
            return
        self._handing_over.add(job)
        result = self._results.setdefault(job, _Result(now))
        if result.until is None:
            result.until, result.attempts = until, held
        result.tries = 0
        if result.look is None:
            result.due = now

    def holders(self, job: str, part: int, recorded: Iterable[NodeId]) -> list[NodeId]:
        """Return the possible holders of a part, the most likely first.

        Args:
            recorded: its holders at commit.
        """
        here, recorded = self._context.here(), list(recorded)
        result, plan = self._results.get(job), self._table.plan(job)
        known: list[NodeId] = []
        if result is not None:
            wanted = {attempt for attempt, of in result.attempts.items() if of == part}
            known = sorted(node for node, attempts in result.held.items() if wanted & attempts)
        found = [node for node in dict.fromkeys((*known, *recorded)) if node in here]
        ring = self._blocks.ring
        if plan is not None and len(found) < plan.replicas and len(ring):
            # Another member may have made copies, and would have chosen these peers.
            found += ring.owners(part_key(job, part), 2 * plan.replicas).peers
        return list(dict.fromkeys(found))

    # ---- messages ------------------------------------------------------------------------------------------

    def hear(self, message: object, sender: NodeId, now: float) -> None:
        """Take a message of a type in `handles`."""
        match message:
            case r.AskKept(job=job):
                if self._table.is_gone(job):
                    return  # nothing is to be sent here any more
                result, asking = self._results.get(job), self._context.swim.get(sender)
                # A leaving peer handles only its own parts, and has no time to wait.
                is_seen_to = asking is not None and _stays(asking) and job not in self._handing_over
                if result is not None and is_seen_to and result.look is None and now + REST_S > result.due:
                    result.due = now + REST_S + self._stagger_s(job)
                self._lifetimes.keep_result(job, now + message.left_s)
                attempts = tuple(sorted(self._held_here(job, message.stage)))
                self._context.say(sender, r.KeptHere(number=message.number, job=job, attempts=attempts))
            case r.KeptHere(job=job, number=number, attempts=kept):
                look = self._look_of(job, number)
                if look is not None and sender in look.waiting:
                    look.waiting.discard(sender)
                    look.held[sender] = frozenset(kept)
                    if not look.waiting:
                        self._judge(job, now)
            case r.SendKept():
                self._send(message, sender, now)
            case r.KeptSent(job=job, number=number, attempt=attempt, to=to, reason=reason):
                look = self._look_of(job, number)
                if look is not None and (attempt, to) in look.orders:
                    del look.orders[attempt, to]
                    result = self._results[job]
                    look.gained |= not reason
                    if not look.orders:
                        self._look_again(job, result, now)
            case r.TimeIsOver(job=job):
                self._lifetimes.time_is_over(job, now)
            case r.KeptHurt(job=job):
                result = self._results.get(job)
                if result is not None and result.look is None:
                    result.tries = 0
                    result.due = min(result.due, now + SETTLE_S + self._stagger_s(job))

    def _look_of(self, job: str, number: int) -> _Look | None:
        result = self._results.get(job)
        look = result.look if result is not None else None
        return look if look is not None and look.number == number else None

    def _held_here(self, job: str, stage: int) -> dict[int, int]:
        """Return {attempt: part} for a stage's whole outputs that are stored here."""
        return {
            attempt: part
            for of, covers in self._store.held(job)
            if of == stage and not covers.partitions
            for attempt, part in zip(covers.attempts, covers.tasks, strict=True)
        }

    def _send(self, order: r.SendKept, sender: NodeId, now: float) -> None:
        sources = self._store.sources(order.job, order.stage, (order.attempt,), ())
        if not sources or order.to not in self._context.here():
            self._sent(order, sender, "it is not stored here, or no peer can take it")
            return
        what = (order.job, order.attempt, order.to)
        is_under_way = what in self._sending
        self._sending[what] = (order, sender)
        if not is_under_way:  # a repeated request, from any member, gets the outcome of the first
            key, ended = ("kept", *what), partial(self._copy_ended, *what)
            self._transfers.send(order.job, order.stage, sources, order.to, key, ended, now, is_repair=True)

    def _copy_ended(self, job: str, attempt: int, to: NodeId, event: BulkEvent, _now: float) -> None:
        """A copy that this peer was asked to send has arrived, or has not."""
        order, sender = self._sending.pop((job, attempt, to))
        self._sent(order, sender, "" if isinstance(event, Sent) else event.reason)

    def _sent(self, order: r.SendKept, sender: NodeId, reason: str) -> None:
        self.copies_made += not reason
        answer = r.KeptSent(
            number=order.number, job=order.job, attempt=order.attempt, to=order.to, reason=reason[:1_000]
        )
        self._context.say(sender, answer)

    def hurt(self, job: str) -> None:
        """Report local damage to the peers that maintain the job's result, if the job has ended."""
        for node in sorted(self._context.here()):
            self._context.say(node, r.KeptHurt(job=job))

    # ---- looking -------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due."""
        self._records.tick(now)
        if self._view_version != self._context.swim.version:
            self._view_version = self._context.swim.version
            self._members_changed(now)
        for job, result in list(self._results.items()):
            if result.look is not None and result.look.until <= now:
                if result.look.orders:
                    self._look_again(job, result, now)
                else:
                    self._judge(job, now)
            elif result.look is not None and result.look.again_at <= now:
                self._order(result.look, now)
        room = MAX_LOOKS - sum(result.look is not None for result in self._results.values())
        due = [job for job, result in self._results.items() if result.look is None and result.due <= now]
        for job in due[: max(0, room)]:
            self._begin(job, self._results[job], now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        due, next_look, looks = self._records.next_deadline(), inf, 0
        for result in self._results.values():
            if result.look is not None:
                due, looks = min(due, result.look.until, result.look.again_at), looks + 1
            elif result.due < next_look:
                next_look = result.due
        return min(due, next_look) if looks < MAX_LOOKS else due

    @property
    def is_looking(self) -> bool:
        """Whether copies are being looked for, or made."""
        return any(result.look is not None for result in self._results.values())

    def _members_changed(self, now: float) -> None:
        lives = self._present_lives()
        for job, result in self._results.items():
            if result.until is not None and not result.is_short and result.relies_on <= lives:
                continue
            result.tries = 0
            if result.look is None:
                result.due = min(result.due, now + SETTLE_S + self._stagger_s(job))
            else:
                result.look.waiting &= self._context.here()
                result.look.until = min(result.look.until, now + SETTLE_S)

    def _present_lives(self) -> frozenset[Life]:
        """Return the current processes of the peers that accept and keep copies."""
        return frozenset((one.id, one.session) for one in self._context.view.ring_members if _stays(one))

    def _begin(self, job: str, result: _Result, now: float) -> None:
        """Look at a result; first of all, read its record."""
        if self._context.clock.is_new(now) and not self._is_leaving:
            result.due = now + RETRY_S  # others would be told to keep it for too long
            return
        plan = self._table.plan(job)
        is_new = result.until is None
        if plan is None or (is_new and not self._read(job, result, plan, now)):
            self._try_again(result, now)
            return
        is_well = is_new and not result.is_short
        if is_well or not result.attempts or result.until is None or result.until <= now:
            result.due = inf
            return
        here = self._context.here()
        look = _Look(self._context.fresh_number(), now + ANSWER_LIMIT_S, set(here))
        result.look = look
        ask = r.AskKept(
            number=look.number, job=job, stage=StageGraph(plan).result_stage, left_s=result.until - now
        )
        for node in sorted(here):
            self._context.say(node, ask)

    def _read(self, job: str, result: _Result, plan: JobPlan, now: float) -> bool:
        """Take what is to be known of a result from its job's record; False if that is still being read."""
        record = self._finals.seek(job, now)
        if record is None:
            return False
        result.until = self._context.clock.moment(record.ended_at_s + plan.ttl_s)
        if record.status is JobStatus.COMMITTED:  # else there is none, and nothing to be done
            self._adopt(result, record, StageGraph(plan).result_stage, plan.replicas)
        return True

    def _adopt(self, result: _Result, record: JobRecord, stage: int, replicas: int) -> None:
        lives = self._present_lives()
        winners = record.stages[stage].winners
        present = {node for node, _ in lives}
        for part, winner in enumerate(winners):
            if winner is not None and not winner.is_empty:
                result.attempts[winner.attempt] = part
                holders = {record.nodes[index] for index in winner.places}
                result.is_short |= len(holders & present) < replicas
                result.relies_on |= {life for life in lives if life[0] in holders}

    def _judge(self, job: str, now: float) -> None:
        """Order any missing copies, now that all peers have answered or timed out."""
        result = self._results[job]
        plan, look = self._table.plan(job), result.look
        if plan is None or look is None:
            return
        ring = self._blocks.ring
        lives = self._present_lives()
        staying = {node for node, _ in lives}
        wanted = min(plan.replicas, len(ring))
        result.held = look.held
        keeping = {node for node in staying if look.held.get(node, frozenset()) & result.attempts.keys()}
        result.relies_on = frozenset(life for life in lives if life[0] in keeping)
        result.is_short = wanted < plan.replicas
        silent = self._context.here() - look.held.keys()
        for attempt, part in result.attempts.items():
            holders = sorted(node for node, attempts in look.held.items() if attempt in attempts)
            lacking = wanted - len(staying.intersection(holders))
            if lacking <= 0:
                continue
            result.is_short = True
            if not holders:
                continue  # its holder may return, which will trigger another look
            owners = ring.owners(part_key(job, part), len(holders) + len(silent) + wanted).peers
            for node in [node for node in owners if node not in (*holders, *silent)][:lacking]:
                order = r.SendKept(
                    number=look.number,
                    job=job,
                    stage=StageGraph(plan).result_stage,
                    attempt=attempt,
                    to=node,
                )
                look.orders[attempt, node] = (holders[0], order)
            if len(look.orders) >= MAX_SENDING:
                break
        if look.orders:
            look.until = now + SEND_LIMIT_S
            self._order(look, now)
        elif silent and result.is_short:
            self._look_again(job, result, now)
        else:
            result.look, result.due, result.tries = None, inf, 0

    def _order(self, look: _Look, now: float) -> None:
        """Ask for what is still to be sent."""
        look.again_at = now + ORDER_AGAIN_S
        for holder, order in look.orders.values():
            self._context.say(holder, order)

    def _look_again(self, job: str, result: _Result, now: float) -> None:
        """Finish a look, even if some peers did not answer."""
        look, result.look = result.look, None
        if look is not None and look.gained:
            result.tries, result.due = 0, now
        else:
            self._try_again(result, now)
            if result.due == inf:
                self._context.warn(f"job {job[:12]}: copies of its result are missing and cannot be made now")

    def _try_again(self, result: _Result, now: float) -> None:
        result.tries += 1
        result.due = now + RETRY_S if result.tries < MAX_TRIES else inf

    def _stagger_s(self, job: str) -> float:
        """How much later than others this peer acts, by its place in the job's group."""
        group = self._registers.job_group(job)
        here = self._context.here()
        members = [member.node for member in group.members if member.node in here] if group else []
        me = self._context.me
        return STAGGER_S * (members.index(me) if me in members else len(members))


def _stays(member: Member) -> bool:
    """Whether a member's copies count. Those of a full peer do; those of a draining peer do not."""
    return all(name != DRAINING for name, _ in member.meta)
