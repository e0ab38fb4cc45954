"""A keeper of results on one peer, whose other parts only write down what is asked of them."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.protocol.messages import HeldGroup
from mapreduce.engines.protocol.outcome import JobStatus, StageKind
from mapreduce.engines.protocol.record import JobRecord, StageRecord, Winner, born
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace
from membership.ring import Ring
from membership.view import Member, View
from p2p.jobs.results.check_schedule import SETTLE_S
from p2p.jobs.results.result_holder import ResultHolder
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.results.result_replicator import ResultReplicator
from p2p.messages.keys import JOB_KEY
from p2p.messages.results import AskResultCopies, CopyPart, ResultCopiesAre
from p2p.transfers.repair_share import RepairShare
from tests.mapreduce.fake_swarm import plan, plan_with, step

JOB, OTHER = "0" * 32, "1" * 32
A, B, C, D, E = PEERS = tuple(map(NodeId, "abcde"))
END_S = 600.0
PLAN = plan_with(plan(replicas=2, ttl_s=END_S), step("main", 2, map_only=True))
PLACES = {10: (A, B), 11: (B, D)}  # of the attempts that made parts 0 and 1, at the job's end


def ended(status: JobStatus = JobStatus.COMMITTED) -> JobRecord:
    winners = [
        Winner(attempt=attempt, worker=0, size_bytes=1, places=tuple(PEERS.index(node) for node in places))
        for attempt, places in PLACES.items()
    ]
    winners.append(Winner(attempt=12, worker=0, is_empty=True))  # of which there is nothing to keep
    stage = StageRecord(kind=StageKind.MAP, tasks=3, partitions=0, winners=tuple(winners))
    return replace(born(JOB, "ab", 0.0), status=status, stage=0, stages=(stage,), nodes=PEERS)


ROOM_BYTES = 1 << 40
NUMBER = ResultRecords.number_of(ended())


class HouseRing:
    """A ring on which the owners of a job's key are the first peers by name."""

    def __init__(self, members: list[Member]) -> None:
        self._ring = Ring.of(members)
        self.apart = self._ring.apart
        self._names = sorted(member.id for member in members)

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, node: NodeId) -> bool:
        return node in self._names

    def owners(self, key: str, count: int) -> Any:
        is_of_a_job = key.count("/") == 1
        return tuple(self._names[:count]) if is_of_a_job else self._ring.owners(key, count)


class House:
    """A keeper of results on one of five peers; the first three keep the records of jobs."""

    def __init__(self, me: NodeId = A) -> None:
        self.said: list[tuple[NodeId, Any]] = []
        self.sending: list[Callable[[Any, float], None]] = []
        self.lying = {attempt: part for part, attempt in enumerate(PLACES) if me in PLACES[attempt]}
        self.members = {node: Member(node, f"{node}:1", session=1) for node in PEERS}
        self.record: JobRecord | None = ended()
        self.kept: list[tuple[str, float]] = []
        self.over: list[str] = []
        self.log: list[str] = []
        self.plans = {JOB: PLAN, OTHER: PLAN}
        self.gone: set[str] = set()
        self.swim: Any = SimpleNamespace(get=self.members.get, version=0)
        self.clock: Any = SimpleNamespace(is_new=lambda _now: False, moment=lambda end_s: end_s)
        numbers = iter(range(1, 1_000))
        context: Any = SimpleNamespace(
            me=me,
            swim=self.swim,
            clock=self.clock,
            member_ids=lambda: set(self.members),
            send=self.say,
            fresh_number=lambda: next(numbers),
            warn=self.log.append,
        )
        self.context = context
        table: Any = SimpleNamespace(plan=self.plans.get, is_gone=self.gone.__contains__)
        store: Any = SimpleNamespace(
            jobs=[JOB],
            held=self.held,
            sources=lambda _job, _stage, attempts, _: attempts[0] in self.lying,
            suspects=SimpleNamespace(of=lambda _job: ()),
        )
        transfers: Any = SimpleNamespace(send=self.send, share=RepairShare())
        votes = {JOB_KEY + JOB: None, JOB_KEY + OTHER: None}
        self.votes: dict[str, Any] = dict.fromkeys(
            votes, SimpleNamespace(record=SimpleNamespace(members=(me,), terminal=False))
        )
        group = Group(
            key="k", place=GroupPlace(0, 0), members=tuple(AcceptorId(node, "00" * 8) for node in PEERS[:3])
        )
        registers: Any = SimpleNamespace(acceptor=self.votes, job_group=lambda _job: group, me=me)
        self.lifetimes: Any = SimpleNamespace(
            own_end=lambda _job: END_S,
            until=lambda _job: END_S,
            is_over=lambda _job: True,
            is_needed=lambda _job, _now: False,
            is_being_removed=lambda _job: False,
            keep_result=lambda job, at: self.kept.append((job, at)),
            time_is_over=lambda job, _now: self.over.append(job),
        )
        records: Any = SimpleNamespace(
            row=lambda _job: self.record,
            stored_number=lambda _job: ResultRecords.number_of(self.record) if self.record else 0,
            number_of=ResultRecords.number_of,
            keep=lambda _record: None,
            is_superseded=lambda _job, _number: False,
        )
        finals: Any = SimpleNamespace(
            seek=lambda _job, _now: self.record,
            get=lambda _job: self.record,
            as_told=lambda _job: None,
            records=records,
        )
        arrivals: Any = None
        holder = ResultHolder(
            context, table, store, transfers, arrivals, self.lifetimes, records, lambda _job, _digest: None
        )
        self.holder = holder
        self.blocks: Any = SimpleNamespace(
            ring=Ring(),
            peers=SimpleNamespace(awaited=frozenset(), present=frozenset()),
            inputs=SimpleNamespace(reused=frozenset(), is_reused=lambda _job: False),
            own_room_bytes=lambda: ROOM_BYTES,
        )
        self.replicator = ResultReplicator(
            context, table, registers, self.lifetimes, finals, self.blocks, holder
        )
        self.change()
        self.tick(0.0)

    def send(self, *about: Any, is_repair: bool, **_: Any) -> None:
        assert is_repair
        self.sending.append(about[5])

    def say(self, to: NodeId, message: Any) -> None:
        self.said.append((to, message))
        if isinstance(message, AskResultCopies):
            self.look = message.number

    def held(self, _job: str) -> list[tuple[int, HeldGroup]]:
        cut = HeldGroup(stage=0, partitions=(1,), tasks=(5,), attempts=(15,))
        of_maps = HeldGroup(stage=1, partitions=(), tasks=(6,), attempts=(16,))
        parts = HeldGroup(
            stage=0, partitions=(), tasks=tuple(self.lying.values()), attempts=tuple(self.lying)
        )
        return [(0, cut), (1, of_maps), (0, parts)]

    def change(self, *gone: NodeId, **members: Any) -> None:
        """Membership has news: who is gone, and what is new about others."""
        for node in gone:
            del self.members[node]
        for node, about in members.items():
            self.members[NodeId(node)] = replace(self.members[NodeId(node)], **about)
        self.context.view = View.of(self.members.values())
        self.blocks.ring = HouseRing([one for one in self.members.values() if not one.meta])
        self.swim.version += 1

    def tick(self, now: float) -> list[tuple[NodeId, Any]]:
        """Do what is due; returns what was said."""
        self.said.clear()
        self.replicator.tick(now)
        return list(self.said)

    def hear(self, message: Any, sender: NodeId, now: float) -> list[tuple[NodeId, Any]]:
        self.said.clear()
        self.replicator.hear(message, sender, now)
        return list(self.said)

    def answer(self, held: dict[NodeId, tuple[int, ...]], now: float) -> list[tuple[NodeId, Any]]:
        """Peers answer the current check; returns what is said to the last answer.

        The job's owners and the holders of parts have its record.
        """
        owners = self.blocks.ring.owners(JOB_KEY + JOB, 3)
        said: list[tuple[NodeId, Any]] = []
        for node, attempts in held.items():
            assert said == []
            record = NUMBER if attempts or node in owners else 0
            said = self.hear(
                ResultCopiesAre(
                    number=self.look, job=JOB, attempts=attempts, record=record, room_bytes=ROOM_BYTES
                ),
                node,
                now,
            )
        return said

    def settle(self) -> None:
        """The job ends at 0.0, and the first check finds all copies."""
        self.replicator.job_is_over(JOB, 0.0)
        now = self.replicator.next_deadline()
        self.tick(now)
        assert self.answer({A: (10,), B: (10, 11), C: (), D: (11,), E: ()}, now) == []


def looking(house: House | None = None, gone: NodeId = D) -> House:
    """A peer that looks at a result since a holder has gone; at 2.5."""
    house = house or House()
    house.settle()
    house.change(gone)
    assert house.tick(2.0) == []
    assert house.replicator.next_deadline() == 2.0 + SETTLE_S
    assert {to for to, _ in house.tick(2.0 + SETTLE_S)} == set(house.members)
    return house


def ordering() -> tuple[House, CopyPart]:
    """One that has found a part with one copy, and has told its holder to send another."""
    house = looking()
    ((holder, order),) = house.answer({A: (10,), B: (10, 11), C: (), E: ()}, 3.0)
    assert (holder, order.attempt) == (B, 11)
    return house, order
