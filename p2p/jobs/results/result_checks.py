"""Runs a check of a result: asks all peers what they hold, awaits the missing copies, drops surplus ones.

These are the states *asking* and *copying* in the table of `p2p.jobs.results.result_replicator`, which also
says why a drop is safe.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.generations import is_another_generation
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.replicas.broken_disks import broken_disks
from mapreduce.packing.specs.spec import JobPlan
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.core.table import JobTable
from p2p.files.block_replicator import BlockReplicator
from p2p.files.replication import IN_USE_S
from p2p.jobs.knowledge import FinalRecords
from p2p.jobs.results.check_orders import CheckOrders
from p2p.jobs.results.check_schedule import REST_S, RETRY_S, SETTLE_S, CheckSchedule
from p2p.jobs.results.lifetimes import NEEDED_AGAIN_S, JobLifetimes
from p2p.jobs.results.result_holder import ResultHolder
from p2p.jobs.results.result_peers import ResultPeers
from p2p.jobs.results.result_state import Check, Part, ResultState
from p2p.messages import results as r

ANSWER_LIMIT_S = 5.0
SEND_LIMIT_S = 60.0
FRESH_S = 2.0  # a check costs time for every part, so one for each batch of small copies would be quadratic
SURPLUS_AGAIN_S = 60.0  # the request to check may be lost, or its receiver may defer to another peer
MAX_TRIES_LEAVING = 2  # to read a record; then a leaving peer hands over its parts without it


@dataclass(eq=False, repr=False)
class ResultChecks:
    """Takes each check of this peer from its question to its end.

    Args:
        on_record: It is called with (job, now) when a check has read and stored a final record.
    """

    _context: Context
    _table: JobTable
    _lifetimes: JobLifetimes
    _finals: FinalRecords
    _blocks: BlockReplicator
    _holder: ResultHolder
    _peers: ResultPeers
    _schedule: CheckSchedule
    _orders: CheckOrders
    _on_record: Callable[[str, float], None]

    def __post_init__(self) -> None:
        self._records = self._finals.records

    def begin(self, job: str, result: ResultState, now: float, *, is_leaving: bool) -> None:
        """Ask all peers what they hold of a result, unless the check must wait or the result has expired."""
        if job in self._schedule.running or (self._context.clock.is_new(now) and not is_leaving):
            self._schedule.add(job, now + RETRY_S)  # with a new clock, others might be told a wrong expiry
            return
        plan = self._table.plan(job)
        result.is_postponed = False
        if plan is None or not self._learn_parts(job, result, plan, now):
            self._schedule.retry(job, now)
            return
        until = self._lifetimes.own_end(job) or self._lifetimes.until(job)
        if self._lifetimes.is_needed(job, now):
            until = max(until, now + NEEDED_AGAIN_S)
        broken = broken_disks(self._context.view)
        if not now < until < inf or self._context.me in broken:
            result.is_short = True  # in case the clock is corrected, or our disk returns
            self._schedule.finish(job)
            return
        here = self._context.member_ids().difference(broken)
        heard = set(here) - self._context.view.silent
        number = self._context.fresh_number()
        check = self._schedule.running[job] = Check(
            number, now + ANSWER_LIMIT_S, heard, self._blocks.peers.awaited
        )
        graph = StageGraph(plan)
        ask = r.AskResultCopies(
            number=check.number,
            job=job,
            stage=graph.result_stage,
            left_s=until - now,
            record=result.record,
            kept_stages=graph.kept_stages,
        )
        for node in sorted(here):
            self._context.send(node, ask)

    def take_reply(self, reply: r.ResultCopiesAre, sender: NodeId, now: float) -> None:
        """Note what a peer holds. After the last reply, order the missing copies."""
        check = self._schedule.running.get(reply.job)
        if check is None or check.number != reply.number or sender not in check.waiting:
            return
        check.waiting.discard(sender)
        check.held[sender] = frozenset(reply.attempts)
        check.records[sender] = reply.record
        check.room_bytes[sender] = reply.room_bytes
        if reply.is_leaving:
            check.may_drop = False
        if not check.waiting:
            self._order_copies(reply.job, check, now)

    def take_outcome(self, outcome: r.CopyOutcome, now: float) -> None:
        """Note how an order has ended. After the last one, order more copies or check again."""
        job = outcome.job
        check = self._schedule.running.get(job)
        if (
            check is None
            or check.number != outcome.number
            or (outcome.attempt, outcome.to) not in check.orders
        ):
            return
        result = self._schedule.results[job]
        del check.orders[outcome.attempt, outcome.to]
        check.has_copied |= not outcome.reason
        if outcome.reason:
            check.fresh_until = -inf
        elif outcome.to in check.room_bytes and outcome.attempt in result.attempts:
            check.room_bytes[outcome.to] -= result.attempts[outcome.attempt].size_bytes * len(check.held)
        if check.orders:
            return
        plan = self._table.plan(job)
        if plan is not None and now < check.fresh_until:
            self._orders.add_parts(job, result, check, plan, now)  # surplus parts wait for the last check
            self._orders.send(check, now)
        if not check.orders:
            self._check_again(job, now)

    def tick(self, now: float) -> None:
        """Advance the checks that have timed out, and repeat unanswered orders."""
        for job, check in list(self._schedule.running.items()):
            if check.until <= now and check.orders:
                self._check_again(job, now)
            elif check.until <= now:
                self._order_copies(job, check, now)
            elif check.again_at <= now:
                self._orders.send(check, now)

    def members_changed(self, now: float) -> None:
        """Cut the running checks short, since their replies may be stale."""
        here = self._context.member_ids()
        for job, check in self._schedule.running.items():
            self._schedule.results[job].tries = 0
            check.waiting &= here
            check.fresh_until = -inf
            check.until = min(check.until, now + SETTLE_S)  # copies that are under way continue

    def _learn_parts(self, job: str, result: ResultState, plan: JobPlan, now: float) -> bool:
        """Take a result's parts from its record; return False if that has yet to be read."""
        if result.record and result.record == self._records.stored_number(job):
            return True
        can_read = self._peers.has_quorum(job)
        record = self._finals.seek(job, now) if can_read else self._finals.get(job)
        if record is not None:
            self._records.keep(record)  # its segment may be missing or damaged
            self._on_record(job, now)
            result.record = self._records.number_of(record)
            result.spec_digest = record.spec_digest
            result.attempts = _parts_of(record, plan)
            return True
        if result.record:
            return not self._records.is_superseded(job, result.record)  # the check restores our copy
        if job not in self._schedule.handing_over or (can_read and result.tries < MAX_TRIES_LEAVING):
            return False
        result.attempts = {attempt: Part(part) for attempt, part in self._holder.parts(job).items()}
        return True

    def _order_copies(self, job: str, check: Check, now: float) -> None:
        """Order the missing copies, now that all peers have replied or timed out."""
        result = self._schedule.results[job]
        plan = self._table.plan(job)
        if plan is None:
            self._check_again(job, now)
            return
        unheard = {
            node: attempts
            for node, attempts in result.held.items()
            if node not in check.held and self._context.swim.get(node) is not None
        }
        result.held = unheard | check.held
        result.may_hold_more = result.may_hold_more.difference(check.held)
        result.missed = frozenset(node for node, attempts in unheard.items() if attempts)
        holding = {node for node, attempts in check.held.items() if attempts & result.attempts.keys()}
        recording = {node for node, record in check.records.items() if record > 0}
        result.recorded = frozenset(recording)
        result.relies_on = frozenset(one for one in self._peers.staying() if one[0] in holding | recording)
        peers = len(self._blocks.ring)
        wants_peers = peers < 2 * plan.replicas - 1 or is_another_generation(0, result.record)
        result.needs_peers = peers + 1 if wants_peers else inf
        result.is_short = not result.record
        check.reviewed = 0  # a late reply brings us here a second time
        surplus = self._orders.add_parts(job, result, check, plan, now)
        if result.record:
            self._orders.add_records(job, result, check, holding)
        if check.orders:
            check.until = now + SEND_LIMIT_S
            check.fresh_until = now + FRESH_S
            self._orders.send(check, now)
        elif result.is_short and self._is_inconclusive(check):
            self._check_again(job, now)
        else:
            del self._schedule.running[job]
            self._schedule.finish(job)
            if surplus:
                self._drop_surplus(job, check, surplus, now)

    def _is_inconclusive(self, check: Check) -> bool:
        """Whether a member has not replied, or a wait has ended since the check began."""
        have_all_replied = self._context.member_ids() <= check.held.keys()
        return not have_all_replied or not check.awaited <= self._blocks.peers.awaited

    def _drop_surplus(self, job: str, check: Check, surplus: dict[NodeId, set[int]], now: float) -> None:
        result = self._schedule.results[job]
        me = self._context.me
        if self._blocks.inputs.is_reused(job):
            result.read_at = now
        are_ranks_shared = all(check.records[node] in (0, result.record) for node in check.held)
        is_fresh = now <= check.until + SETTLE_S  # else this process has been paused
        if now < result.read_at + IN_USE_S:
            self._schedule.add(job, result.read_at + IN_USE_S + self._peers.stagger_s(job))
        elif me not in surplus:
            # One at a time, or their checks would forbid each other's drops. Each then asks the next.
            with_record = [node for node in sorted(surplus) if check.records[node] > 0]
            for node in with_record[:1]:
                self._context.send(node, r.CheckResult(job=job))
                self._schedule.add(job, now + SURPLUS_AGAIN_S + self._peers.stagger_s(job))
        elif not (check.may_drop and result.record and are_ranks_shared and is_fresh):
            self._schedule.add(job, now + REST_S + self._peers.stagger_s(job))
        elif self._holder.drop_parts(job, surplus[me]):
            self._schedule.add(job, now)

    def _check_again(self, job: str, now: float) -> None:
        """End a check that has not found all copies."""
        check = self._schedule.running.pop(job)
        if any(isinstance(order, r.CopyPart) and order.is_calm for _, order in check.orders.values()):
            self._schedule.results[job].tries = 0  # a calm copy may wait long for its turn
        if check.has_copied:
            self._schedule.results[job].tries = 0
            self._schedule.add(job, now)
        elif not self._schedule.retry(job, now):
            self._context.warn(f"job {job[:12]}: copies of its result are missing and cannot be made now")


def _parts_of(record: JobRecord, plan: JobPlan) -> dict[int, Part]:
    """Return {attempt: part} for the parts that are not empty: of kept steps, and of a result."""
    graph = StageGraph(plan)
    stages = list(graph.kept_stages)
    if record.status is JobStatus.COMMITTED:
        stages.append(graph.result_stage)
    return {
        winner.attempt: Part(part, winner.size_bytes, tuple([record.nodes[one] for one in winner.places]))
        for stage in stages
        for part, winner in enumerate(record.stages[stage].winners if stage < len(record.stages) else ())
        if winner is not None and not winner.is_empty
    }
