"""Peers that leave in good order, any number at once, take no running job's quorum along."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from mapreduce.engines.ring.replicas.placement import DRAINING
from mapreduce.packing.specs.spec import InputSplit, JobPlan, StepPlan
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace, Record
from membership.features import LEVEL
from membership.view import Member, View
from p2p.jobs.groups import first_group, next_members
from p2p.messages import jobs as q
from p2p.messages.keys import DISK_META, JOB_KEY, LOCK_KEY
from p2p.messages.leader_worker import pack_record
from p2p.peer.loop import DRAIN_LIMIT_S
from tests.p2p.memory_swarm import Asker, MemorySwarm, Node

JOB = "0123456789abcdef0123456789abcdef"
SPLIT = InputSplit(path="/0", name="0", size_bytes=1, key="/0:0")
STEP = StepPlan(name="main", map_only=True, splits=(SPLIT,))
PLAN = JobPlan(name="job", steps=(STEP,), split_bytes=100, python="3.11", level=LEVEL, replicas=2)


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[MemorySwarm]:
    made = MemorySwarm(tmp_path)
    yield made
    made.close()


def begin_job(swarm: MemorySwarm, *, with_locks: bool = False, digest: str = "00" * 32) -> list[str]:
    """Have a job run that comes to no end, as nobody has its code; return its group, the leader first."""
    engines = [node.engine for node in swarm.nodes.values()]
    for engine in engines:
        engine.parts.table.take_plan(JOB, PLAN)
    view = engines[0].parts.swim.view
    members = first_group(JOB, PLAN.replicas, view, {member.id for member in view.ring_members})
    payload = pack_record(born(JOB, digest, 1e9))
    first = Record(generation=0, epoch=0, members=members, payload=payload)
    engines[0].parts.registers.found(JOB_KEY + JOB, first, swarm.now)
    assert swarm.run(20.0, lambda: leader(swarm) is not None)
    leads = leader(swarm)
    assert leads is not None
    if with_locks:
        record = leads.engine.parts.leading.get(JOB).record  # type: ignore[union-attr]
        leads.engine.parts.locks.lead(JOB, record, swarm.now, is_wanted=True)
        swarm.run(1.0)
        assert leads.engine.parts.registers.group(LOCK_KEY + JOB) is not None
    return [leads.id, *[member.node for member in members if member.node != leads.id]]


def leader(swarm: MemorySwarm) -> Node | None:
    """Who leads the job, and has led it long enough to say so."""
    found = [node for node in swarm.nodes.values() if node.engine.parts.leading.get(JOB) is not None]
    return found[0] if found else None


def leave_at_once(swarm: MemorySwarm, names: Sequence[str], *, killed: str = "") -> float:
    """Have peers leave at the same moment, and perhaps one of them die of it; return how long it took."""
    began = swarm.now
    leaving = set(names)

    def have_left() -> bool:
        for name in sorted(leaving):
            swarm.nodes[name].peer.leave(swarm.now)
            if (name == killed and swarm.now - began > 0.5) or swarm.nodes[name].peer.has_left:
                swarm.crash(name, wipe=True)
                leaving.remove(name)
        return not leaving

    assert swarm.run(2 * DRAIN_LIMIT_S, have_left)
    return swarm.now - began


def assert_goes_on(swarm: MemorySwarm) -> None:
    """The job has a leader, whose word counts: it can be ended."""
    assert swarm.run(10.0, lambda: leader(swarm) is not None)
    client, asked = Asker(swarm), next(iter(swarm.nodes.values()))
    answer = client.ask(asked, q.CancelJob(number=1, job=JOB), 15.0)
    assert isinstance(answer, q.Cancelled)
    assert answer.view is not None
    assert answer.view.state is JobStatus.CANCELLED


@pytest.mark.slow
@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("places", "killed"),
    [((1, 2), -1), ((0, 1), -1), ((0, 1, 2), -1), ((0, 1, 2), 0), ((1, 2), 1)],
    ids=["two", "leader-and-one", "all-three", "all-and-leader-killed", "two-and-one-killed"],
)
def test_those_who_keep_a_running_job_may_leave_at_once(
    swarm: MemorySwarm, places: tuple[int, ...], killed: int
) -> None:
    swarm.start(*"abcdef")
    group = begin_job(swarm)
    took_s = leave_at_once(
        swarm, [group[place] for place in places], killed=group[killed] if killed >= 0 else ""
    )
    assert took_s < DRAIN_LIMIT_S / 2
    assert_goes_on(swarm)


@pytest.mark.slow
def test_the_keepers_of_a_jobs_locks_may_leave_at_once(swarm: MemorySwarm) -> None:
    swarm.start(*"abcdef")
    group = begin_job(swarm, with_locks=True)
    assert leave_at_once(swarm, group) < DRAIN_LIMIT_S / 2
    swarm.run(5.0)
    leads = leader(swarm)
    assert leads is not None
    locks = leads.engine.parts.registers.group(LOCK_KEY + JOB)
    assert locks is not None
    assert {member.node for member in locks.members} <= swarm.nodes.keys()


def test_the_last_peer_goes_on_alone_with_a_job_whose_others_have_left(swarm: MemorySwarm) -> None:
    swarm.start(*"abc")
    group = begin_job(swarm)
    assert leave_at_once(swarm, group[:2]) < DRAIN_LIMIT_S / 2
    assert_goes_on(swarm)


def test_one_of_three_leaves_soon_as_the_others_are_enough(swarm: MemorySwarm) -> None:
    swarm.start(*"abc")
    group = begin_job(swarm)
    assert leave_at_once(swarm, group[1:2]) < 3.0
    assert leave_at_once(swarm, group[:1]) < DRAIN_LIMIT_S / 2, "a job goes on with the last one"
    assert_goes_on(swarm)


def test_nobody_waits_for_a_job_that_has_lost_its_quorum_already(swarm: MemorySwarm) -> None:
    swarm.start(*"abcd")
    group = begin_job(swarm)
    for name in group[:2]:
        swarm.crash(name, wipe=True)
    swarm.run(10.0)
    assert leave_at_once(swarm, group[2:]) < 3.0


def test_all_may_leave_at_once_and_do_not_wait_for_each_other(swarm: MemorySwarm) -> None:
    swarm.start(*"abc")
    begin_job(swarm)
    assert leave_at_once(swarm, "abc") < 3.0


def members_of(names: str, leaving: str = "") -> tuple[View, list[AcceptorId]]:
    """A view of peers, some of which are about to leave, and what they are as acceptors."""
    members = []
    for name in names:
        marks = ((DRAINING, "1"),) if name in leaving else ()
        members.append(Member(NodeId(name), f"memory:{name}", meta=(*marks, (DISK_META, "00" * 8))))
    return View.of(members), [AcceptorId(NodeId(name), "00" * 8) for name in names]


@pytest.mark.parametrize(
    ("here", "group", "leaving", "size"),
    [
        ("abcde", "abc", "", None),
        ("abcde", "abc", "a", 3),
        ("abcde", "abc", "abc", 1),
        ("abc", "abc", "c", None),
        ("abc", "abc", "bc", 1),
        ("ab", "abc", "", None),
        ("a", "abc", "", None),
        ("ab", "abc", "b", 1),
        ("abc", "abc", "abc", None),
    ],
)
def test_who_leaves_is_replaced_and_where_nobody_is_left_to_do_so_the_group_shrinks(
    here: str, group: str, leaving: str, size: int | None
) -> None:
    view, _ = members_of(here, leaving)
    _, keepers = members_of(group)
    chosen = next_members(
        JOB, Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=tuple(keepers)), 2, view
    )
    assert (None if chosen is None else len(chosen)) == size
    assert chosen is None or not {member.node for member in chosen}.intersection(leaving)
