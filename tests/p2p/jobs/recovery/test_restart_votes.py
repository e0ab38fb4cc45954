"""What a job is restarted from, by the votes of all peers that are here."""

from __future__ import annotations

from collections.abc import Iterable

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import NO_BALLOT, Ballot, Group, Record
from p2p.jobs.recovery.restart_votes import Left, Refusal, VoteIs, find

JOB = "0" * 32
A, B, C, D, E = KEEPERS = tuple(AcceptorId(NodeId(name), f"0{name}") for name in "abcde")


def record(epoch: int, members: Iterable[AcceptorId], payload: bytes) -> Record:
    return Record(generation=0, epoch=epoch, members=tuple(members), payload=payload)


def vote(acceptor: AcceptorId, held: Record | None = None, round: int = 0, **more: object) -> VoteIs:
    group = Group(key="job/x", place=held.place, members=held.members) if held is not None else None
    accepted = Ballot(round, A.node, 1) if round else NO_BALLOT
    fields = {"group": group, "accepted": accepted, "record": held, "spec_digest": "11", **more}
    return VoteIs(number=1, job=JOB, acceptor=acceptor, **fields)  # type: ignore[arg-type]


def found(*votes: VoteIs) -> Left | Refusal:
    return find({one.acceptor.node: one for one in votes})


def test_the_newest_record_counts_by_its_place_and_then_by_its_ballot() -> None:
    group = (A, B, C, D, E)
    left = found(vote(A, record(0, group, b"old"), 3), vote(B, record(0, group, b"new"), 4))
    assert isinstance(left, Left)
    assert left.record is not None
    assert (left.record.payload, left.lost) == (b"new", ("c", "d", "e"))
    later = vote(B, record(1, (B, C, D), b"later"))
    left = found(vote(A, record(0, group, b"old"), 9), later)
    assert isinstance(left, Left)
    assert left.record is not None
    assert (left.record.payload, left.lost) == (b"later", ("c", "d"))


def test_a_keeper_that_has_lost_its_disk_is_no_part_of_a_quorum() -> None:
    held = record(0, (A, B, C), b"x")
    assert isinstance(found(vote(A, held), vote(B)), Refusal)
    left = found(vote(A, held), vote(AcceptorId(B.node, "another")))
    assert isinstance(left, Left)
    assert left.lost == ("b", "c")


def test_nothing_is_decided_while_another_peer_restarts_the_job() -> None:
    refusal = found(vote(A, record(0, (A, B, C), b"x")), vote(D, busy_with="e"))
    assert isinstance(refusal, Refusal)
    assert (refusal.reason, "peer e" in refusal.text) == ("busy", True)


def test_the_next_generation_is_counted_from_the_highest_leadership_that_any_peer_has_heard_of() -> None:
    left = found(vote(A, record(0, (A, B, C), b"x"), ballot=3), vote(D, ballot=70, keepers=("a", "b")))
    assert isinstance(left, Left)
    assert left.highest == 70


def test_without_any_record_the_keepers_are_those_that_the_last_leader_named() -> None:
    left = found(vote(D, keepers=("a", "b")), vote(E, keepers=("b", "c")))
    assert isinstance(left, Left)
    assert (left.record, left.lost, left.spec_digest) == (None, ("a", "b", "c"), "11")


def test_without_its_spec_a_job_cannot_go_on() -> None:
    refusal = found(vote(A, record(0, (A, B, C), b"x"), spec_digest=""))
    assert isinstance(refusal, Refusal)
    assert refusal.reason == "spec"
