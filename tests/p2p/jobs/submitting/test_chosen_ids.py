"""How a job with a chosen id begins while peers are missing."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.generations import MAX_GENERATION, is_another_generation
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.features import said_of_us
from membership.view import Member, Status, View
from p2p.jobs.submitting.chosen_ids import Beginning, Known, beginning, refusal
from p2p.messages.keys import ALONE_META

JOB = "0" * 32
B, C = NodeId("b"), NodeId("c")


def member(name: str, status: Status = Status.ALIVE, **meta: str) -> Member:
    said = tuple(sorted((dict(said_of_us()) | meta).items()))
    return Member(NodeId(name), f"{name}:1", status=status, meta=said)


def ring(alive: str, dead: str = "") -> View:
    return View.of([*map(member, alive), *(member(name, Status.DEAD) for name in dead)])


def begun(group: str, view: View, known: Known | None = None) -> Beginning:
    return beginning(JOB, [AcceptorId(NodeId(name), "00" * 8) for name in group], view, known or Known())


@pytest.mark.parametrize("names", ["a", "ab", "abc"])
def test_on_a_whole_ring_it_begins_like_any_job(names: str) -> None:
    assert (refusal(member("a"), ring(names), Known()), begun(names, ring(names))) == ("", Beginning())


def test_a_peer_that_has_left_is_not_missed() -> None:
    assert begun("a", View.of([member("a"), member("b", Status.LEFT)]), Known(voters=[B])) == Beginning()


def test_each_of_two_peers_begins_a_branch_of_its_own() -> None:
    one, other = begun("a", ring("a", dead="b")), begun("b", ring("b", dead="a"))
    assert (one.absent, other.absent) == (("b",), ("a",))
    assert is_another_generation(*sorted((one.generation, other.generation)))
    assert begun("a", ring("a"), Known(voters=[B])) == one


def test_a_pair_that_was_chosen_before_the_cut_is_no_branch() -> None:
    assert begun("ab", ring("a", dead="b")) == Beginning()


@pytest.mark.parametrize(("alive", "dead"), [("a", "bc"), ("ab", "cd"), ("ab", "cde")])
def test_a_minority_and_a_half_refuse_it(alive: str, dead: str) -> None:
    assert f"only {len(alive)} of {len(alive + dead)} peers" in refusal(
        member("a"), ring(alive, dead), Known()
    )


def test_a_minority_that_has_restarted_remembers_the_others() -> None:
    assert "only 1 of 3 peers" in refusal(member("a"), ring("a"), Known(voters=[B, C]))


def test_one_of_two_refuses_it_only_if_it_was_told_to_wait() -> None:
    view = ring("a", dead="b")
    assert refusal(member("a"), view, Known()) == ""
    assert "--when-alone wait" in refusal(member("a", **{ALONE_META: "wait"}), view, Known())


def test_one_of_two_begins_no_branch_of_a_job_that_runs_once() -> None:
    assert "max_attempts=1" in refusal(member("a"), ring("a", dead="b"), Known(), runs_once=True)
    for view in (ring("a"), ring("ab"), ring("ab", dead="c")):
        assert refusal(member("a"), view, Known(), runs_once=True) == ""


def test_a_majority_grants_locks_and_outranks_whatever_the_other_side_began() -> None:
    view = ring("ab", dead="c")
    most = begun("a", view)
    assert (refusal(member("a"), view, Known()), most.absent) == ("", ())
    assert begun("c", ring("c", dead="a")).generation < most.generation < MAX_GENERATION // 4


def test_two_peers_that_have_both_restarted_apart_begin_different_generations() -> None:
    one, other = begun("a", ring("a"), Known(parted=[B])), begun("b", ring("b"), Known(parted=[NodeId("a")]))
    assert is_another_generation(*sorted((one.generation, other.generation)))


def test_a_peer_that_misses_nobody_takes_it_although_it_was_told_to_wait() -> None:
    me = member("a", **{ALONE_META: "wait"})
    assert refusal(me, View.of([me]), Known()) == ""
