"""Named locks from the tasks of several peers to the leader's register and back, with an ideal register."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import HasLocks, PauseJob, ResumeJob, WantLocks
from mapreduce.engines.protocol.record import JobRecord, born
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Ballot, Fence, Group, GroupPlace, Record
from membership.features import said_of_us
from membership.view import Member, View
from p2p.jobs.locks import JobLocks
from p2p.messages.keys import LOCK_KEY
from p2p.messages.leader_worker import pack_record, unpack_record
from p2p.tasks.events import LockAsked

JOB = "0" * 32
MEMBERS = tuple(AcceptorId(NodeId(name), "00" * 8) for name in "abc")


class Heard:
    """Everybody hears the job's leader."""

    def __init__(self, home: Home) -> None:
        self._home = home

    def get(self, _job: str) -> Any:
        return SimpleNamespace(leader=NodeId(self._home.leader))


class Home:
    """Peers, and what their locks ask of the service around them; every change is chosen at once."""

    def __init__(self, *names: str) -> None:
        self.now = 0.0
        self.leader = names[0]
        self.record: JobRecord = born(JOB, "00" * 32, 0.0)
        self.lock_record: Record | None = None
        self.proposals = 0
        self.is_failing = False  # the lock register takes no changes
        self.todo: deque[Callable[[], object]] = deque()
        self.tokens: dict[tuple[str, int], int] = {}  # by peer and attempt
        self.ended: list[tuple[str, int]] = []
        self.peers = {name: self.locks(name) for name in names}

    def locks(self, me: str) -> JobLocks:
        def report(event: reg.RegisterEvent) -> None:
            self.todo.append(lambda: self.peers[me].on_register(event, self.now))

        def found(_key: str, record: Record, _now: float) -> None:
            if self.lock_record is None:
                self.lock_record = record
            report(
                reg.Founded(group=Group(key=LOCK_KEY + JOB, place=GroupPlace(0, 0), members=record.members))
            )

        def propose_to(key: str, change: Callable[[Record], bytes], _now: float) -> int:
            assert self.lock_record is not None
            self.proposals += 1
            if self.is_failing:
                lost = (self.proposals,)
                report(reg.Abandoned(key=key, proposals=lost, uncertain=lost))
                return self.proposals
            self.lock_record = self.with_payload(self.lock_record, change(self.lock_record))
            fence = Fence(GroupPlace(0, 0), Ballot(1, NodeId(me), 1))
            report(reg.Committed(key=key, proposal=self.proposals, record=self.lock_record, fence=fence))
            return self.proposals

        def propose(job: str, change: Callable[[Record], bytes], _now: float) -> int:
            self.proposals += 1
            number = self.proposals
            before = Record(generation=0, epoch=0, members=MEMBERS, payload=pack_record(self.record))
            payload = change(before)
            if payload != before.payload:
                self.record = unpack_record(payload)
            self.todo.append(lambda: self.peers[me].on_read(job, number, self.record, self.now))
            return number

        def pause(news: PauseJob | ResumeJob, _now: float) -> None:
            for attempt in news.attempts if isinstance(news, PauseJob) else ():
                self.end(me, attempt)

        context: Any = SimpleNamespace(
            view=View.of([Member(NodeId(me), f"{me}:1", meta=said_of_us())]),
            send=lambda to, message: self.todo.append(lambda: self.hear(to, message, NodeId(me))),
            swim=SimpleNamespace(me=SimpleNamespace(session=1)),
        )
        table: Any = SimpleNamespace(
            heard=Heard(self),
            plan=lambda _job: SimpleNamespace(has_rival=False),
            packed=pack_record,
            record_in=lambda record: unpack_record(record.payload),
        )
        registers: Any = SimpleNamespace(
            job_group=lambda _job: Group(key=f"job/{JOB}", place=GroupPlace(0, 0), members=MEMBERS),
            found=found,
            propose=propose,
            propose_to=propose_to,
            close=lambda _key: None,
        )
        runner: Any = SimpleNamespace(
            answer_lock=lambda _job, attempt, answer: self.tokens.update({(me, attempt): answer.token}),
            end=lambda _job, attempt, _reason: self.end(me, attempt),
        )
        leading: Any = SimpleNamespace(
            get=lambda _job: self.leading() if self.leader == me else None, generation=lambda _job: 0
        )
        return JobLocks(context, table, registers, runner, leading, JobsConfig(), pause)

    @staticmethod
    def with_payload(record: Record, payload: bytes) -> Record:
        return Record(generation=0, epoch=0, members=record.members, payload=payload)

    def end(self, peer: str, attempt: int) -> None:
        self.ended.append((peer, attempt))
        self.todo.append(lambda: self.peers[peer].attempt_ended(JOB, attempt, self.now))

    def leading(self) -> Any:
        return SimpleNamespace(has_ended=False, record=self.record)

    def hear(self, to: NodeId, message: WantLocks | HasLocks, sender: NodeId) -> None:
        if to in self.peers:
            self.peers[to].hear(message, sender, self.now)

    def lead(self, peer: str) -> None:
        """Another peer leads the job from here on."""
        self.leader = peer
        self.peers[peer].lead(JOB, self.record, self.now)
        self.settle()

    def settle(self, seconds: float = 0.0) -> None:
        """Do what is to be done, and let time pass."""
        until = self.now + seconds
        while True:
            while self.todo:
                self.todo.popleft()()
            if self.now >= until:
                return
            self.now = min(until, self.now + 0.1)
            for peer in self.peers.values():
                peer.tick(self.now)

    def ask(self, peer: str, attempt: int, *, is_wanted: bool = True) -> None:
        event = LockAsked(job=JOB, attempt=attempt, ticket=1, name="door", is_wanted=is_wanted)
        self.peers[peer].asked(event, self.now)
        self.settle(5.0)


def test_a_lock_passes_from_task_to_task_with_growing_tokens() -> None:
    home = Home("a", "b", "c")
    home.ask("b", 7)
    assert home.record.lock_members == MEMBERS
    first = home.tokens["b", 7]
    assert first > 0
    home.ask("c", 8)
    assert ("c", 8) not in home.tokens  # it waits
    home.ask("b", 7, is_wanted=False)
    assert home.tokens["c", 8] > first
    assert home.ended == []


def test_a_task_that_ends_lets_go_of_its_lock() -> None:
    home = Home("a", "b", "c")
    home.ask("b", 7)
    home.ask("c", 8)
    home.peers["b"].attempt_ended(JOB, 7, home.now)
    home.settle(1.0)
    assert home.tokens["c", 8] > home.tokens["b", 7]


def test_the_next_leader_knows_who_holds_a_lock() -> None:
    home = Home("a", "b", "c")
    home.ask("b", 7)
    home.lead("c")
    home.ask("a", 9)
    assert ("a", 9) not in home.tokens
    home.ask("b", 7, is_wanted=False)
    assert home.tokens["a", 9] > home.tokens["b", 7]


def test_the_lock_of_a_peer_that_is_gone_is_given_to_the_next() -> None:
    home = Home("a", "b", "c")
    home.ask("b", 7)
    home.ask("c", 8)
    gone = home.peers.pop("b")
    home.peers["a"].peer_is_gone(NodeId("b"), home.now)
    home.settle(JobsConfig().lock_hold_s)
    assert ("c", 8) not in home.tokens
    home.settle(JobsConfig().lock_lease_s)
    assert home.tokens["c", 8] > home.tokens["b", 7]
    home.peers["b"] = gone  # it was only cut off: its task must not go on as if it held the lock
    home.settle(5.0)
    assert home.ended == [("b", 7)]


def test_a_lock_is_found_again_after_a_change_to_the_register_failed() -> None:
    home = Home("a", "b")
    home.ask("b", 7)
    home.ask("a", 8)
    home.is_failing = True
    home.ask("b", 7, is_wanted=False)
    assert ("a", 8) not in home.tokens
    home.is_failing = False
    home.settle(5.0)
    assert home.tokens["a", 8] > home.tokens["b", 7]


def test_a_job_that_wants_no_lock_has_no_register_for_them() -> None:
    home = Home("a", "b")
    home.lead("b")
    home.settle(5.0)
    assert home.record.lock_members == ()
    assert home.lock_record is None
