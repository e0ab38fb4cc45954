"""The locks of one peer's jobs, with surroundings that only write down what they are asked for."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import LockClaim, WantLocks
from mapreduce.engines.protocol.record import born, with_lock_members
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace, Record
from p2p.jobs.locks import HEAL_PAUSE_S, JobLocks
from p2p.messages.keys import LOCK_KEY

JOB = "0" * 32
MEMBERS = tuple(AcceptorId(NodeId(name), "00" * 8) for name in ("a", "b", "c"))
RECORD = born(JOB, "00" * 32, 0.0)


class FakeDesk:
    """All that locks use, of a peer that leads the job; proposals to its register are numbered from 0."""

    def __init__(self) -> None:
        self.swim = SimpleNamespace(me=SimpleNamespace(session=1))
        self.known = Group(key=LOCK_KEY + JOB, place=GroupPlace(0, 0), members=MEMBERS)
        self.founded: list[Record] = []
        self.record = RECORD
        self.has_ended = False
        self.named = 0

    def generation(self, _job: str) -> int:
        return 0

    def get(self, _job: str) -> FakeDesk:
        return self

    def plan(self, _job: str) -> None:
        return None

    def group(self, _key: str) -> Group:
        return self.known

    def job_group(self, _job: str) -> Group:
        return self.known

    def found(self, _key: str, record: Record, _now: float) -> None:
        self.founded.append(record)

    def propose(self, _job: str, _change: Callable[[Record], bytes], _now: float) -> int:
        self.named += 1
        return self.named - 1

    def propose_to(self, _key: str, _change: object, _now: float) -> int:
        return 1


def locks_on(desk: Any) -> JobLocks:
    return JobLocks(desk, desk, desk, desk, desk, JobsConfig(), lambda *_: None)


def ask(locks: JobLocks, number: int) -> None:
    claims = (LockClaim(lock="x", serial=1),)
    locks.hear(WantLocks(job=JOB, session=1, number=number, claims=claims), NodeId("a"), 0.0)


def test_a_first_name_that_came_to_nothing_is_sought_again_when_a_lock_is_wanted_again() -> None:
    desk = FakeDesk()
    locks = locks_on(desk)
    ask(locks, 1)
    ask(locks, 2)
    assert desk.named == 1
    locks.naming_failed(JOB, (7,))  # somebody else's
    ask(locks, 3)
    assert desk.named == 1
    locks.naming_failed(JOB, (0,))
    ask(locks, 4)
    assert desk.named == 2


def test_a_later_group_is_named_again_until_the_jobs_record_has_it() -> None:
    desk = FakeDesk()
    locks = locks_on(desk)
    locks.lead(JOB, with_lock_members(RECORD, 0, MEMBERS), 0.0)
    locks.on_register(reg.Founded(group=desk.known), 0.0)
    locks.heal(10.0)
    assert desk.named == 0
    desk.known = replace(desk.known, place=GroupPlace(0, 1))
    locks.on_register(reg.GroupChanged(group=desk.known), 10.0)
    assert desk.named == 1
    locks.heal(20.0)
    assert desk.named == 1, "while a proposal is under way there is no second one"
    locks.naming_failed(JOB, (0,))
    locks.heal(20.0)
    locks.heal(20.0 + HEAL_PAUSE_S)
    assert desk.named == 2
    named = with_lock_members(RECORD, 1, MEMBERS)
    assert locks.on_read(JOB, 1, named, 30.0)
    locks.heal(40.0)
    assert desk.named == 2


def test_locks_are_founded_where_the_jobs_record_says_though_its_group_is_another_one_by_now() -> None:
    desk = FakeDesk()
    locks = locks_on(desk)
    others = tuple(AcceptorId(NodeId(name), "00" * 8) for name in ("d", "e", "f"))
    locks.lead(JOB, with_lock_members(RECORD, 0, others), 0.0)
    assert [record.members for record in desk.founded] == [others]
