"""What a peer does about results when others ask, and when it is about to leave; by itself."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import pytest
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from p2p.jobs.results.check_schedule import REST_S, SETTLE_S
from p2p.jobs.results.result_checks import ANSWER_LIMIT_S
from p2p.jobs.results.result_peers import part_key
from p2p.jobs.results.result_replicator import FIRST_CHECK_S
from p2p.messages.results import (
    AskResultCopies,
    CheckResult,
    CopyOutcome,
    CopyPart,
    ResultCopiesAre,
    TimeIsOver,
)
from p2p.transfers.bulk import SendFailed, Sent
from tests.p2p.result_house import END_S, JOB, NUMBER, PEERS, ROOM_BYTES, A, B, C, D, E, House, looking

# -- being asked ----------------------------------------------------------------------------------------

ASKED = AskResultCopies(number=9, job=JOB, stage=0, left_s=50.0, record=NUMBER)


def test_who_is_asked_says_which_whole_parts_lie_here_and_keeps_them() -> None:
    house = House(B)
    assert house.hear(ASKED, C, 1.0) == [
        (C, ResultCopiesAre(number=9, job=JOB, attempts=(10, 11), record=NUMBER, room_bytes=ROOM_BYTES))
    ]
    assert house.kept == [(JOB, 51.0)]
    house.gone.add(JOB)
    assert house.hear(ASKED, C, 1.0) == []


def test_who_hears_another_member_look_rests_unless_that_one_is_about_to_leave() -> None:
    for about, rests in (({}, True), ({"meta": ((DRAINING, ""),)}, False)):
        house = House()
        house.change(c=about)
        house.replicator.job_is_over(JOB, 0.0)
        house.hear(ASKED, C, 0.5)
        assert house.replicator.next_deadline() == (0.5 + REST_S if rests else FIRST_CHECK_S)
    house = looking()
    house.hear(ASKED, C, 3.0)
    assert house.replicator.next_deadline() == 2.5 + ANSWER_LIMIT_S


def test_a_peer_that_is_no_owner_of_the_job_leaves_the_check_to_the_peer_that_runs_one() -> None:
    house = House(D)
    house.replicator.job_is_over(JOB, 0.0)
    house.hear(ASKED, A, 0.5)
    assert house.replicator.next_deadline() == inf
    house.change(A)
    house.tick(2.0)
    assert house.replicator.next_deadline() < inf


def test_a_copy_is_sent_once_and_whoever_asked_last_hears_how_that_ended() -> None:
    order = CopyPart(number=5, job=JOB, stage=0, attempt=10, to=C)
    for event, reason in ((Sent(tag=0, size_bytes=1), ""), (SendFailed(tag=0, reason="full"), "full")):
        house = House()
        assert house.hear(order, B, 1.0) == house.hear(replace(order, number=6), D, 1.1) == []
        (copy_ended,) = house.sending
        copy_ended(event, 2.0)
        assert house.said == [(D, CopyOutcome(number=6, job=JOB, attempt=10, to=C, reason=reason))]
        assert house.replicator.copies_made == (not reason)
        house.hear(order, B, 3.0)
        assert len(house.sending) == 2


def test_what_does_not_lie_here_or_has_nobody_to_take_it_is_not_sent() -> None:
    house = House()
    house.change(E)
    for attempt, to in ((11, C), (10, E)):
        ((asker, answer),) = house.hear(CopyPart(number=5, job=JOB, stage=0, attempt=attempt, to=to), B, 1.0)
        assert (asker, answer.to, bool(answer.reason)) == (B, to, True)
    assert house.sending == []


def test_when_something_was_damaged_everybody_is_told_and_who_looks_after_it_looks() -> None:
    house = House()
    house.replicator.report_damage(JOB)
    assert house.said == [(node, CheckResult(job=JOB)) for node in PEERS]
    house.settle()
    house.hear(CheckResult(job=JOB), D, 5.0)
    assert house.replicator.next_deadline() == 5.0 + SETTLE_S
    house.hear(CheckResult(job=JOB), D, 5.2)
    assert house.replicator.next_deadline() == 5.0 + SETTLE_S
    house.tick(5.0 + SETTLE_S)
    house.hear(CheckResult(job=JOB), D, 5.6)
    assert house.replicator.next_deadline() == 5.6 + SETTLE_S  # the reply may predate the damage


def test_that_a_results_time_is_over_is_passed_on_and_then_it_is_forgotten() -> None:
    house = House()
    house.hear(TimeIsOver(job=JOB), B, 1.0)
    assert house.over == [JOB]
    house.replicator.job_is_over(JOB, 0.0)
    house.replicator.forget_job(JOB)
    assert house.replicator.next_deadline() == inf


def test_who_may_hold_a_part_is_said_best_first() -> None:
    house = House()
    assert house.replicator.holders(JOB, 0, [B, A]) == [B, A]
    owners = list(house.blocks.ring.owners(part_key(JOB, 0), 5))
    assert house.replicator.holders(JOB, 0, [B, NodeId("gone")]) == [B, *[one for one in owners if one != B]]
    assert house.replicator.holders(JOB, 0, []) == owners
    house = looking(house, gone=B)
    house.answer({A: (10,), C: (10,), D: (11,), E: ()}, 3.0)
    assert house.replicator.holders(JOB, 0, [B, E, A])[:3] == [A, C, E]


# -- leaving --------------------------------------------------------------------------------------------


def test_who_is_about_to_leave_sees_to_what_lies_with_it_first() -> None:
    house = House(D)  # it keeps no records
    house.votes.clear()
    house.record = None
    house.clock.is_new = lambda _now: True
    house.change(d={"meta": ((DRAINING, ""),)})
    house.replicator.drain(1.0)
    assert (house.replicator.has_handed_over(), house.replicator.to_hand_over) == (False, 1)
    asked = house.tick(1.0)
    assert {message.left_s for _, message in asked} == {END_S - 1.0}
    assert (house.replicator.has_handed_over(), house.replicator.to_hand_over) == (False, 1)
    house.hear(ASKED, A, 1.1)  # it has no time to rest
    ((holder, order),) = house.answer({A: (), B: (11,), C: (), D: (11,), E: ()}, 1.2)
    assert (holder, order.attempt) == (B, 11)
    house.hear(CopyOutcome(number=house.look, job=JOB, attempt=11, to=order.to), B, 2.0)
    house.tick(2.0)
    house.answer({**dict.fromkeys((A, C, D, E), ()), B: (11,), order.to: (11,)}, 2.1)
    assert (house.replicator.has_handed_over(), house.replicator.to_hand_over) == (True, 0)
    house.replicator.job_is_over(JOB, 3.0)  # said again
    assert house.replicator.has_handed_over()


@pytest.mark.parametrize(
    "why",
    [
        lambda house: house.lying.clear(),
        lambda house: house.plans.clear(),
        lambda house: setattr(house.lifetimes, "until", lambda _job: inf),
        lambda house: setattr(house.lifetimes, "is_over", lambda _job: False),
    ],
    ids=["nothing is here", "no spec", "no end", "it runs"],
)
def test_who_leaves_has_nothing_to_see_to(why: Callable[[House], None]) -> None:
    house = House(D)
    house.votes.clear()
    house.record = None
    why(house)
    house.replicator.drain(1.0)
    assert house.replicator.has_handed_over()


def test_a_part_that_arrives_at_a_leaving_peer_is_handed_over_too() -> None:
    house = House(E)
    house.votes.clear()
    house.record = None
    house.replicator.drain(1.0)
    house.hear(ASKED, A, 1.1)
    assert house.replicator.has_handed_over()
    house.lying[10] = 0
    house.hear(ASKED, A, 1.2)
    assert not house.replicator.has_handed_over()


def test_a_job_that_ends_while_a_holder_leaves_is_seen_to_as_well() -> None:
    house = House(D)
    house.votes.clear()
    house.lifetimes.is_over = lambda _job: False
    house.replicator.drain(1.0)
    assert house.replicator.has_handed_over()
    house.replicator.job_is_over(JOB, 2.0)
    assert not house.replicator.has_handed_over()
    assert house.replicator.next_deadline() == 2.0
