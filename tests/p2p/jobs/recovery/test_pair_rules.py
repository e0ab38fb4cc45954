"""The rules of a ring of two: which rings count as two, who wins a meeting, and what `submit` warns of."""

from __future__ import annotations

from itertools import product
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from mapreduce import Job, Step
from mapreduce.engines.protocol.generations import LEAST_LEAP, is_another_generation
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from mapreduce.engines.ring.replicas.placement import FULL, KEEPS_RECORDS
from mapreduce.packing.specs.spec import JobCode
from mapreduce.packing.specs.spec_building import spec_of
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace, Record
from membership.features import said_of_us
from membership.view import Member, Status, View
from p2p.jobs.groups import first_group, next_members, shortfall
from p2p.jobs.recovery.pair_rules import (
    REPLACED,
    Move,
    Standing,
    generation_after,
    hides_result,
    is_present,
    may_replace,
    obstacle,
    on_meeting,
    result_digest,
    was_one_of_two,
)
from p2p.messages.keys import DISK_META, JOB_KEY
from tests.p2p.jobs.test_job_groups import PLAN

JOB = "0123456789abcdef0123456789abcdef"
A, B, C = (AcceptorId(NodeId(name), "00") for name in "abc")


def member(name: str, status: Status = Status.ALIVE, *, host: str = "", **meta: str) -> Member:
    said = {**dict(said_of_us()), DISK_META: "00", **meta}
    return Member(NodeId(name), f"{host or name}:1", status=status, meta=tuple(sorted(said.items())))


@pytest.mark.parametrize(
    ("members", "replicas", "keepers", "warning"),
    [
        ([member("b")], 2, 2, ""),
        ([member("b")], 1, 1, ""),
        ([member("b", alone="wait")], 2, 2, "--when-alone wait"),
        ([member("b"), member("c")], 2, 3, ""),
        ([member("b"), member("c")], 3, 3, "surviving 2 takes 5 peers"),
        ([member("b"), member("c", Status.LEFT)], 2, 2, ""),
        ([member("b"), member("c", Status.DEAD)], 2, 1, "(c:1), or run 'ringreduce forget-absent'"),
        ([member("b"), member("c", Status.DEAD, host="b")], 2, 2, ""),
        ([member("b", given_up="c@1"), member("c", Status.DEAD)], 2, 2, ""),
        ([member("b", given_up="c@0"), member("c", Status.DEAD)], 2, 1, "forget-absent"),  # it was back since
    ],
)
def test_only_a_ring_of_two_forms_a_pair_and_a_weak_group_is_warned_of(
    members: list[Member], replicas: int, keepers: int, warning: str
) -> None:
    view = View.of([member("a"), *members])
    group = first_group(JOB, replicas, view, {one.id for one in view.ring_members})
    said = shortfall(group, replicas, view)
    assert (len(group), warning in said, bool(said)) == (keepers, True, bool(warning))


@pytest.mark.parametrize(
    ("sealed_to", "others", "may_continue"),
    [
        ((), [], True),
        ((A,), [], True),
        ((A, B, C), [member("c")], False),
        ((), [member("c")], True),
        ((), [member("c", Status.DEAD)], False),
        ((), [member("c"), member("d", Status.DEAD)], False),  # the other half may think the same
    ],
)
def test_a_survivor_waits_if_other_peers_may_have_continued(
    sealed_to: tuple[AcceptorId, ...], others: list[Member], may_continue: bool
) -> None:
    vote = Record(generation=0, epoch=0, members=(A, B), sealed_to=sealed_to)
    view = View.of([member("a"), member("b", Status.DEAD), *others])
    assert (not obstacle(vote, born(JOB, "00", 0.0), PLAN, member("a"), view)) == may_continue


@pytest.mark.parametrize(("unseen", "is_pair"), [("", True), ("c", True), ("cd", False), ("cde", False)])
def test_two_peers_of_a_larger_ring_that_restart_alone_form_no_pair(unseen: str, is_pair: bool) -> None:
    view, voters = View.of([member("a"), member("b")]), [NodeId(name) for name in unseen]
    group = first_group(JOB, 2, view, {A.node, B.node}, voters)
    assert len(group) == 1 + is_pair
    assert ("forget-absent" in shortfall(group, 2, view, voters)) != is_pair
    single = Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=(A,))
    assert next_members(JOB, single, 2, view, voters) == ((A, B) if is_pair else None)


@pytest.mark.parametrize(("unseen", "may_continue"), [("b", True), ("bc", False)])
def test_a_restarted_member_of_a_pair_remembers_that_the_ring_has_grown(
    unseen: str, may_continue: bool
) -> None:
    vote, voters = Record(generation=0, epoch=0, members=(A, B)), [NodeId(name) for name in unseen]
    assert (
        not obstacle(vote, born(JOB, "00", 0.0), PLAN, member("a"), View.of([member("a")]), voters)
    ) == may_continue


@pytest.mark.parametrize("with_room", ["a", "ab"])
@pytest.mark.parametrize("mark", [KEEPS_RECORDS, "1"])
def test_a_full_peer_becomes_a_keeper_only_while_records_fit(with_room: str, mark: str) -> None:
    view = View.of([*map(member, with_room), member("c", full=mark)])
    keepers = len(with_room) + 1 if mark == KEEPS_RECORDS else 1
    assert len(first_group(JOB, 2, view, {one.id for one in view})) == keepers
    single = Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=(A,))
    assert len(next_members(JOB, single, 2, view) or single.members) == keepers


def test_a_pair_does_not_depend_on_the_votes_of_a_peer_whose_disk_fills_up() -> None:
    pair = Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=(A, B))
    assert next_members(JOB, pair, 2, View.of([member("a"), member("b", **{FULL: "1"})])) == (A,)
    assert next_members(JOB, pair, 2, View.of([member("a"), member("b", Status.DEAD)])) is None


def test_the_two_sides_never_number_their_attempts_alike() -> None:
    rng = Random(0)
    for _ in range(500):
        bases = rng.randrange(1 << 24), rng.randrange(1 << 24)
        drawn = (
            generation_after(bases[0], A.node, B.node, rng),
            generation_after(bases[1], B.node, A.node, rng),
        )
        assert is_another_generation(*sorted(drawn))
        assert all(map(is_another_generation, bases, drawn))


def branch(me: AcceptorId, other: AcceptorId, generation: int, status: JobStatus, done: int) -> Standing:
    group = Group(key=JOB_KEY + JOB, place=GroupPlace(generation * LEAST_LEAP, 0), members=(me,))
    return Standing(job=JOB, acceptor=me, group=group, status=status, done=done, absent=(other.node,))


def test_of_two_branches_exactly_one_merges_and_the_other_admits_its_record() -> None:
    for first, second, done, generation in product(JobStatus, JobStatus, (0, 1, 2), (1, 3)):
        one, other = branch(A, B, generation, first, done), branch(B, A, 2, second, 1)
        moves = on_meeting(one, other), on_meeting(other, one)
        assert set(moves) == {Move.MERGE, Move.REPLY}
        winner, loser = (one, other) if moves[0] is Move.MERGE else (other, one)
        assert may_replace(loser.status, winner.status)


def test_a_running_branch_does_not_replace_a_generation_whose_locks_may_be_held() -> None:
    group = Group(key=JOB_KEY + JOB, place=GroupPlace(LEAST_LEAP, 0), members=(A, B))
    locking = Standing(job=JOB, acceptor=A, group=group, uses_locks=True)
    assert on_meeting(branch(C, B, 2, JobStatus.RUNNING, 9), locking) is Move.NONE


@pytest.mark.parametrize(("absent", "merger"), [("", A), ("a", A), ("b", B), ("ab", A)])
def test_one_member_of_a_winning_pair_merges_and_it_is_one_that_the_loser_misses(
    absent: str, merger: AcceptorId
) -> None:
    earlier = Group(key=JOB_KEY + JOB, place=GroupPlace(0, 0), members=(A, C))
    later = Group(key=JOB_KEY + JOB, place=GroupPlace(LEAST_LEAP, 0), members=(A, B))
    loser = Standing(job=JOB, acceptor=C, group=earlier, absent=tuple(map(NodeId, absent)))
    winners = [Standing(job=JOB, acceptor=one, group=later, absent=(C.node,)) for one in (A, B)]
    assert [one.acceptor for one in winners if on_meeting(one, loser) is Move.MERGE] == [merger]


@pytest.mark.parametrize("disk", ["00", "01"])
def test_a_partner_that_returns_with_another_disk_is_absent(disk: str) -> None:
    view = View.of([member("a"), member("b", **{DISK_META: disk})])
    assert is_present(B, view) == (disk == B.disk)


def test_a_new_keeper_avoids_the_zones_of_the_survivors() -> None:
    view = View.of([replace(member(name), zone=zone) for name, zone in zip("abdef", "xyxyz", strict=True)])
    for job in "0123456789":
        assert [
            one.node
            for one in next_members(job, Group(key=job, place=GroupPlace(0, 0), members=(A, B, C)), 2, view)
        ] == ["a", "b", "f"]


@pytest.mark.parametrize(
    ("status", "uses_locks", "alone", "cancels", "may_continue"),
    [
        (JobStatus.RUNNING, True, "", False, False),
        (JobStatus.RUNNING, True, "", True, True),
        (JobStatus.RUNNING, False, "wait", False, False),
        (JobStatus.RUNNING, True, "wait", True, False),
        (JobStatus.COMMITTED, True, "wait", False, True),
    ],
)
def test_no_branch_runs_with_locks_or_against_the_operators_word(
    status: JobStatus, uses_locks: bool, alone: str, cancels: bool, may_continue: bool
) -> None:
    me = member("a", alone=alone)
    vote = Record(generation=0, epoch=0, members=(A, B))
    record = replace(born(JOB, "00", 0.0), status=status, lock_members=(A, B) if uses_locks else ())
    view = View.of([me, member("b", Status.DEAD)])
    assert (not obstacle(vote, record, PLAN, me, view, cancels=cancels)) == may_continue
    assert obstacle(replace(vote, sealed_to=(B,)), record, PLAN, me, view, cancels=cancels)


@pytest.mark.parametrize(
    ("job", "options", "waits"),
    [
        (Job(str.split), {}, False),
        (Job(str.split), {"job_id": JOB}, False),
        (Job(str.split), {"resubmit": False}, True),
        (Job(str.split, max_attempts=1), {}, True),
        (Job(steps={"send": Step(mapper=str.split, max_attempts=1)}), {}, True),
        (Job(steps={"send": Step(mapper=str.split, max_attempts=2)}, max_attempts=1), {}, False),
    ],
)
def test_a_job_that_runs_once_goes_on_at_neither_end_but_may_be_cancelled(
    job: Job, options: Any, waits: bool
) -> None:
    plan = spec_of(job, JobCode(job=b"", files={}, file=None, digest=""), [], options).plan
    vote, record = Record(generation=0, epoch=0, members=(A, B)), born(JOB, "00", 0.0)
    me, view = member("a"), View.of([member("a"), member("b", Status.DEAD)])
    assert ("--no-resubmit or max_attempts=1" in obstacle(vote, record, plan, me, view)) == waits
    assert not obstacle(vote, record, plan, me, view, cancels=True)
    assert not obstacle(vote, replace(record, status=JobStatus.COMMITTED), plan, me, view)


def test_a_peer_that_lacks_the_plan_does_not_go_on_alone() -> None:
    vote, record = Record(generation=0, epoch=0, members=(A, B)), born(JOB, "00", 0.0)
    me, view = member("a"), View.of([member("a"), member("b", Status.DEAD)])
    assert obstacle(vote, record, None, me, view)
    assert not obstacle(vote, record, None, me, view, cancels=True)


def test_no_end_is_lost_to_a_worse_one() -> None:
    worst_first = [JobStatus.RUNNING, JobStatus.FAILED, JobStatus.CANCELLED, JobStatus.COMMITTED]
    for (own_rank, own), (rank, other) in product(enumerate(worst_first), repeat=2):
        assert may_replace(own, other) == (rank >= own_rank)


def test_of_two_running_branches_the_one_with_more_tasks_wins() -> None:
    earlier = branch(A, B, 1, JobStatus.RUNNING, 5)
    later = branch(B, A, 2, JobStatus.RUNNING, 4)
    assert on_meeting(earlier, later) is Move.MERGE
    assert on_meeting(earlier, replace(later, absent=())) is Move.RETIRE


def test_a_result_replaces_other_bytes_only_if_it_says_so() -> None:
    def ended(*digests: bytes, events: Any = (), status: JobStatus = JobStatus.COMMITTED) -> Any:
        last = Mock(winners=[Mock(digest=digest) for digest in digests])
        return Mock(status=status, stages=[Mock(winners=[]), last], events=events)

    lost = result_digest(ended(b"a", b"b"))
    assert hides_result(ended(b"a", b"c"), lost)
    assert hides_result(ended(b"b", b"a"), lost)
    assert hides_result(ended(b"c", events=[Mock(kind="warning", subject=lost)]), lost)
    assert not hides_result(ended(b"c", events=[Mock(kind=REPLACED, subject=lost, text="reworded")]), lost)
    assert hides_result(ended(b"c", events=[Mock(kind=REPLACED, subject="another", text=lost)]), lost)
    assert not hides_result(ended(b"a", b"b"), lost)
    assert not hides_result(ended(b"c"), "")
    assert not hides_result(ended(b"c", status=JobStatus.RUNNING), lost)


def standing(me: AcceptorId, generation: int, *members: AcceptorId, **more: Any) -> Standing:
    group = Group(key=JOB_KEY + JOB, place=GroupPlace(generation * LEAST_LEAP, 0), members=members)
    return Standing(job=JOB, acceptor=me, group=group, **more)


B_WITHOUT_VOTE = Standing(job=JOB, acceptor=B)
B_ALONE = branch(B, A, 2, JobStatus.RUNNING, 0)
MEETINGS = {
    "the absent peer has no vote": (standing(A, 1, A, absent=("b",)), B_WITHOUT_VOTE, Move.MERGE, Move.REPLY),
    "a stranger has no vote": (standing(A, 1, A), B_WITHOUT_VOTE, Move.NONE, Move.NONE),
    "one generation": (standing(A, 1, A, B), standing(B, 1, A, B), Move.NONE, Move.NONE),
    "the merge has not arrived": (standing(A, 3, A, B), B_ALONE, Move.RESEND, Move.REPLY),
    "a restart": (standing(A, 3, A, uses_locks=True), B_ALONE, Move.REPLY, Move.RETIRE),
    "locks may be held": (standing(A, 1, A, C, uses_locks=True), B_ALONE, Move.NONE, Move.NONE),
    "locks needed both": (standing(A, 1, A, B, uses_locks=True), B_ALONE, Move.REPLY, Move.MERGE),
}


@pytest.mark.parametrize("case", MEETINGS)
def test_both_sides_of_a_meeting_know_their_move(case: str) -> None:
    one, other, *moves = MEETINGS[case]
    assert [on_meeting(one, other), on_meeting(other, one)] == moves


def test_a_record_that_hides_a_result_is_merged_by_one_member() -> None:
    moves = [on_meeting(standing(me, 3, B, A, C), B_ALONE, hides=True) for me in (A, C)]
    assert moves == [Move.MERGE, Move.NONE]


@pytest.mark.parametrize("third", [Status.ALIVE, Status.SUSPECT, Status.DEAD])
def test_only_a_living_newcomer_may_be_the_replacement_of_a_partner(third: Status) -> None:
    view = View.of([member("a"), member("b", Status.DEAD), member("c", third)])
    assert was_one_of_two(view, [C.node]) == (third is Status.ALIVE)
    assert not was_one_of_two(view, [])
    assert not was_one_of_two(view, [C.node], [NodeId("d"), NodeId("e")])
