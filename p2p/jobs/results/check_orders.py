"""Turns the replies to a check into orders for the missing copies of a result's parts and record.

See `p2p.jobs.results.result_replicator` for the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from itertools import islice
from math import inf

from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.packing.specs.spec import JobPlan
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files.block_replicator import BlockReplicator
from p2p.files.replication import Copy, Drop, Item, Peers, Wait, decide
from p2p.jobs.results.check_schedule import CheckSchedule
from p2p.jobs.results.result_peers import ResultPeers, part_key
from p2p.jobs.results.result_state import Check, ResultState
from p2p.messages import results as r

ORDER_AGAIN_S = 5.0
ROOM_AGAIN_S = 60.0
PATIENT_TRIES = 3  # then a member that does not reply counts as holding nothing
MAX_SENDING = 16


@dataclass(eq=False, repr=False)
class CheckOrders:
    """Adds orders to a check, and sends them. `p2p.files.replication` decides for each part.

    Attributes:
        reused: Unfinished jobs read the results of these jobs, as of the replicator's last tick.
    """

    _context: Context
    _blocks: BlockReplicator
    _peers: ResultPeers
    _schedule: CheckSchedule

    def __post_init__(self) -> None:
        self.reused: frozenset[str] = frozenset()

    def add_parts(
        self, job: str, result: ResultState, check: Check, plan: JobPlan, now: float
    ) -> dict[NodeId, set[int]]:
        """Order the missing copies of parts; return the attempts that are surplus on each peer."""
        # A peer that has returned since the check began was not asked, so it still counts as awaited.
        awaited = check.awaited | self._blocks.peers.awaited
        if result.tries < PATIENT_TRIES:  # one lost or late reply is no reason to copy all of a peer's parts
            awaited |= self._blocks.peers.present
        peers = Peers.of(self._context.view, check.held, awaited)
        stage = StageGraph(plan).result_stage
        surplus: dict[NodeId, set[int]] = {}
        for attempt, part in islice(result.attempts.items(), check.reviewed, None):
            check.reviewed += 1
            item = self._item(job, attempt, plan, check, peers)
            verdict = decide(item, peers, partial(self._has_room, check, part.size_bytes))
            # Without a verdict a copy is missing if the other peers are full. They announce when that ends.
            is_scarce = len(item.holders & peers.present) < min(plan.replicas, len(peers.present))
            result.is_short |= is_scarce or verdict is not None
            match verdict:
                case Copy(sender=sender, targets=targets, is_calm=is_calm):
                    for node in targets:
                        order = r.CopyPart(
                            number=check.number,
                            job=job,
                            stage=stage,
                            attempt=attempt,
                            to=node,
                            is_calm=is_calm,
                        )
                        check.orders[attempt, node] = (sender, order)
                case Drop(holders=holders):
                    for node in holders:
                        surplus.setdefault(node, set()).add(attempt)
                case Wait.FOR_ROOM:
                    self._schedule.add(job, now + ROOM_AGAIN_S + self._peers.stagger_s(job))
            if len(check.orders) >= MAX_SENDING:
                break
        return surplus

    def add_records(self, job: str, result: ResultState, check: Check, holding: set[NodeId]) -> None:
        """Order the latest record for the job's owners, the holders of its parts, and any with an older."""
        latest = max((result.record, *check.records.values()))
        me = self._context.me
        sources = sorted(node for node, record in check.records.items() if record == latest)
        staying = {node for node, _ in self._peers.staying()}
        outdated = {node for node, record in check.records.items() if record > 0}
        targets = {*self._peers.record_owners(job), *((holding | outdated) & staying)}
        for node in sorted(targets | {me} if latest > result.record else targets):
            record = check.records.get(node)
            if record == latest:
                continue
            result.is_short = True
            if record is not None and sources and (node in self._blocks.ring or node == me):  # else full
                order = r.KeepRecord(
                    number=check.number,
                    job=job,
                    record=latest,
                    spec_digest=result.spec_digest,
                    source=me if me in sources else sources[0],
                )
                check.orders[r.RECORD_ATTEMPT, node] = (node, order)

    def send(self, check: Check, now: float) -> None:
        """Send the check's pending orders, for the first time or again."""
        check.again_at = now + ORDER_AGAIN_S
        for node, order in check.orders.values():
            self._context.send(node, order)

    def _item(self, job: str, attempt: int, plan: JobPlan, check: Check, peers: Peers) -> Item:
        result = self._schedule.results[job]
        part = result.attempts[attempt]
        return Item(
            key=part_key(job, part.number),
            replicas=plan.replicas,
            holders=frozenset(node for node, attempts in check.held.items() if attempt in attempts),
            awaited=frozenset(node for node in peers.awaited if result.may_hold(node, attempt)),
            is_read=job in self.reused,
            recorded=part.recorded,
        )

    def _has_room(self, check: Check, size_bytes: int, node: NodeId) -> bool:
        ordered_bytes = sum(
            self._schedule.results[job].attempts[attempt].size_bytes
            for job, one in self._schedule.running.items()
            for attempt, to in one.orders
            if to == node and attempt != r.RECORD_ATTEMPT
        )
        # Each peer may have ordered as much for other results as we have.
        return ordered_bytes * len(check.held) + size_bytes <= check.room_bytes.get(node, inf)
