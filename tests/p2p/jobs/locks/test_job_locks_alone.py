"""What a peer does about locks: for tasks here that want them, and for jobs that it leads."""

from __future__ import annotations

from math import inf
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import HasLocks, HeldLock, LockClaim, WantLocks
from mapreduce.engines.protocol.record import JobRecord, born, with_lock_members
from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.locks import locks_in
from membership.consensus.register import NO_BALLOT, Fence, Group, GroupPlace, Record
from membership.errors import UnknownRegister
from membership.view import Member, View
from p2p.jobs.locks import HEAL_PAUSE_S, JobLocks
from p2p.messages.keys import DISK_META, LOCK_KEY
from p2p.messages.leader_worker import pack_record
from p2p.tasks.events import LockAsked

JOB = "0" * 32
A, B, C, D = (AcceptorId(NodeId(name), "00" * 8) for name in "abcd")
KEY = LOCK_KEY + JOB
RECORD = with_lock_members(born(JOB, "ab", 0.0), 0, (A, B, C))
CONFIG = JobsConfig()


class House:
    """All that locks use, of peer a; `told` is what they ask for."""

    def __init__(self) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.known: Group | None = Group(key=KEY, place=GroupPlace(0, 0), members=(A, B, C), settled=True)
        self.leaders: dict[str, Any] = {JOB: SimpleNamespace(record=RECORD, has_ended=False)}
        self.heard = {JOB: SimpleNamespace(leader=NodeId("b"))}
        self.is_there = True
        self.of_generation = 0
        self.here = "abc"
        self.table = Record(generation=0, epoch=0, members=(A, B, C))
        context: Any = SimpleNamespace(
            swim=SimpleNamespace(me=SimpleNamespace(session=1)),
            send=lambda to, message: self.told.append(("says", to, message)),
            absent_voters=tuple,
        )
        self.context = context
        self.come("abc")
        table: Any = SimpleNamespace(
            heard=self.heard,
            plan=lambda _job: SimpleNamespace(replicas=2, has_rival=False),
            packed=pack_record,
            record_in=lambda record: self.leaders[JOB].record,
        )
        registers: Any = SimpleNamespace(
            group=lambda _key: self.known,
            job_group=lambda _job: self.known,
            learn=lambda group, _now: self.told.append(("learns", group)),
            found=lambda _key, record, _now: self.told.append(("founds", record)),
            seal=lambda _key, members, _now: self.told.append(("seals", members)),
            close=lambda key: self.told.append(("closes", key)),
            forget=lambda key: self.told.append(("forgets", key)),
            propose=self.propose,
            propose_to=self.amend,
        )
        runner: Any = SimpleNamespace(
            answer_lock=lambda _job, attempt, answer: self.told.append(("answers", attempt, answer)),
            end=lambda _job, attempt, reason: self.told.append(("ends", attempt)),
        )
        leading: Any = SimpleNamespace(get=self.leaders.get, generation=lambda _job: self.of_generation)
        self.locks = JobLocks(context, table, registers, runner, leading, CONFIG, lambda *_: None)

    def come(self, names: str) -> None:
        self.context.view = View.of(
            Member(NodeId(name), f"{name}:1", meta=((DISK_META, "00" * 8),)) for name in names
        )

    def propose(self, _job: str, change: Any, _now: float) -> int | None:
        self.change = change
        self.told.append(("names",))
        return 5 if self.is_there else None

    def amend(self, key: str, change: Any, _now: float) -> int:
        if not self.is_there:
            raise UnknownRegister(key)
        self.table = replace(self.table, payload=change(self.table))
        self.told.append(("amends",))
        return 7

    def chosen(self, number: int = 7, now: float = 1.0) -> list[tuple[Any, ...]]:
        fence = Fence(GroupPlace(0, 0), NO_BALLOT)
        self.told.clear()
        self.locks.on_register(reg.Committed(key=KEY, proposal=number, record=self.table, fence=fence), now)
        return list(self.told)

    def wants(self, number: int, *claims: LockClaim, sender: NodeId = B.node, now: float = 1.0) -> list[Any]:
        self.told.clear()
        self.locks.hear(WantLocks(job=JOB, session=1, number=number, claims=claims), sender, now)
        return list(self.told)


def keeping() -> House:
    """A peer that leads the job, and has read the table of its locks."""
    house = House()
    house.locks.lead(JOB, RECORD, 0.0)
    assert house.told == [("founds", Record(generation=0, epoch=0, members=(A, B, C)))]
    assert house.known is not None
    house.locks.on_register(reg.Founded(group=house.known), 0.0)
    assert house.chosen() == []
    return house


# -- tasks of this peer ---------------------------------------------------------------------------------


def test_what_a_task_wants_is_said_to_who_leads_the_job_and_the_answer_goes_to_the_task() -> None:
    house = House()
    wanted = LockAsked(job=JOB, attempt=4, ticket=1, name="x", is_wanted=True)
    house.locks.asked(wanted, 1.0)
    ((_, to, said),) = house.told
    assert (to, len(said.claims)) == ("b", 1)
    house.told.clear()
    house.locks.hear(
        HasLocks(job=JOB, session=1, number=said.number, held=(HeldLock(serial=1, token=3),)), B.node, 1.1
    )
    ((_, attempt, answer),) = house.told
    assert (attempt, answer.ticket, answer.token) == (4, 1, 3)
    house.told.clear()
    house.locks.hear(HasLocks(job=JOB, session=1, held=(), lost=(1,)), B.node, 1.2)
    assert house.told == [("ends", 4)]
    house.told.clear()
    house.locks.asked(replace(wanted, is_wanted=False), 1.3)
    ((_, _, said),) = house.told
    assert said.claims == ()


def test_a_task_that_waits_too_long_is_told_so_and_one_that_is_over_claims_nothing() -> None:
    house = House()
    del house.heard[JOB]
    house.locks.asked(LockAsked(job=JOB, attempt=4, ticket=1, name="x", is_wanted=True), 1.0)
    assert house.told == []  # nobody leads the job just now: it will be said again
    assert house.locks.next_deadline() == 1.0 + CONFIG.lock_renew_s
    house.locks.tick(1.0 + CONFIG.lock_wait_s)
    ((_, attempt, answer),) = house.told
    assert (attempt, answer.token, bool(answer.reason)) == (4, 0, True)
    house.locks.asked(LockAsked(job=JOB, attempt=5, ticket=1, name="x", is_wanted=True), 1.0)
    house.locks.attempt_ended(JOB, 5, 2.0)
    assert house.locks.next_deadline() == inf


# -- keeping --------------------------------------------------------------------------------------------


def test_a_claim_is_written_to_the_lock_register_and_its_holder_hears_when_that_is_chosen() -> None:
    house = keeping()
    assert house.wants(1, LockClaim(lock="x", serial=1)) == [("amends",)]
    assert house.chosen(number=6) == []  # somebody else's
    ((_, to, has),) = house.chosen()
    assert (to, has.held) == ("b", (HeldLock(serial=1, token=1),))
    assert house.chosen() == []
    house.told.clear()
    house.locks.peer_is_gone(B.node, 2.0)
    assert house.told == []
    house.locks.tick(1.0 + CONFIG.lock_lease_s)
    assert house.told == [("amends",)]
    assert locks_in(house.table).locks == ()


@pytest.mark.parametrize(
    "event",
    [
        reg.Abandoned(key=KEY, proposals=(7,), uncertain=(7,)),
        reg.Refused(key=KEY, proposal=7, payload_bytes=2, payload_bytes_max=1),
    ],
    ids=["abandoned", "refused"],
)
def test_a_change_that_failed_is_followed_by_a_look(event: reg.RegisterEvent) -> None:
    house = keeping()
    house.wants(1, LockClaim(lock="x", serial=1))
    assert house.locks.next_deadline() == inf
    house.locks.on_register(reg.Abandoned(key=KEY, proposals=(6,), uncertain=()), 1.0)
    assert house.locks.next_deadline() == inf
    house.locks.on_register(event, 1.0)
    assert house.locks.next_deadline() == 1.0 + CONFIG.retry_s
    house.told.clear()
    house.locks.tick(1.0 + CONFIG.retry_s - 0.1)
    assert house.told == []
    house.locks.tick(1.0 + CONFIG.retry_s)
    assert house.told == [("amends",)]


def test_a_lock_register_that_is_not_known_is_tried_again() -> None:
    house = keeping()
    house.is_there = False
    assert house.wants(1, LockClaim(lock="x", serial=1)) == []
    assert house.locks.next_deadline() == 1.0 + CONFIG.retry_s


def test_nobody_keeps_the_locks_of_a_job_that_it_does_not_lead_or_that_has_ended() -> None:
    house = keeping()
    house.leaders[JOB].has_ended = True
    assert house.wants(1, LockClaim(lock="x", serial=1)) == []
    house.leaders.clear()
    assert house.wants(2, LockClaim(lock="x", serial=1)) == []
    house.locks.tick(1.0)
    assert house.told == [("closes", KEY)]
    house.told.clear()
    house.locks.tick(1.0)
    assert house.told == []


def test_a_job_without_locks_has_none_kept_until_one_is_wanted() -> None:
    house = House()
    plain = born(JOB, "ab", 0.0)
    house.leaders[JOB].record = plain
    house.locks.lead(JOB, plain, 0.0)
    assert house.told == []
    assert house.wants(1, LockClaim(lock="x", serial=1)) == [("names",)]
    # The change names the job's present group in its record, unless that is of another generation.
    named = house.change(Record(generation=0, epoch=0, members=(A, B, C), payload=b"old"))
    assert named == pack_record(with_lock_members(plain, 0, (A, B, C)))
    assert house.change(Record(generation=1, epoch=0, members=(A, B, C), payload=b"old")) == b"old"
    assert not house.locks.on_read(JOB, 4, RECORD, 1.0)
    house.told.clear()
    assert house.locks.on_read(JOB, 5, RECORD, 1.0)
    assert [what for what, *_ in house.told] == ["founds"]


def test_where_the_jobs_register_cannot_be_changed_or_is_not_known_the_next_wish_tries_again() -> None:
    house = House()
    plain = born(JOB, "ab", 0.0)
    house.leaders[JOB].record = plain
    house.is_there = False
    for number in (1, 2):
        assert house.wants(number, LockClaim(lock="x", serial=1)) == [("names",)]
    house.known = None
    assert house.wants(3, LockClaim(lock="x", serial=1)) == []


def later(record: JobRecord = RECORD) -> JobRecord:
    return with_lock_members(record, 2, (B, C, D))


def test_a_new_leader_finds_a_later_group_where_the_jobs_record_says() -> None:
    house = House()
    house.locks.lead(JOB, later(), 0.0)
    assert house.told == [
        ("learns", Group(key=KEY, place=GroupPlace(0, 2), members=(B, C, D))),
        ("amends",),  # it reads the table
    ]


def test_a_dead_keeper_of_the_locks_is_replaced_but_not_again_and_again() -> None:
    house = keeping()
    house.told.clear()
    house.locks.heal(10.0)
    assert house.told == []
    house.come("abd")
    house.locks.heal(10.0)
    house.locks.heal(10.0 + HEAL_PAUSE_S - 0.1)
    assert [(what, set(about[0])) for what, *about in house.told] == [("seals", {A, B, D})]
    house.locks.heal(10.0 + HEAL_PAUSE_S)
    assert len(house.told) == 2


def test_peers_that_leave_are_told_when_the_jobs_record_names_the_group_without_them() -> None:
    house = keeping()
    house.told.clear()
    house.context.view = View.of(
        Member(
            NodeId(name),
            f"{name}:1",
            meta=(((DRAINING, ""),) if name == "d" else ()) + ((DISK_META, "00" * 8),),
        )
        for name in "abcd"
    )
    house.locks.heal(10.0)
    assert house.told == [("says", D.node, house.known)]
    assert house.known is not None
    house.known = replace(house.known, place=GroupPlace(0, 1))
    house.told.clear()
    house.locks.heal(20.0)
    assert house.told == [("names",)]
    house.locks.heal(20.0)
    assert house.told == [("names",)]


def test_who_leads_a_job_anew_lets_go_of_what_it_kept_before() -> None:
    house = keeping()
    house.told.clear()
    house.locks.lead(JOB, RECORD, 2.0)
    assert [what for what, *_ in house.told] == ["closes", "founds"]


def test_locks_of_a_job_go_with_it() -> None:
    house = keeping()
    house.told.clear()
    house.locks.forget_job(JOB)
    assert house.told == [("closes", KEY)]
    house.told.clear()
    house.locks.end_job(JOB)
    assert house.told == [("forgets", KEY)]
