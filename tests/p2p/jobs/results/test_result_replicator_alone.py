"""How a peer looks after the copies of a result, by itself: whom it asks, what it orders, when it rests."""

from __future__ import annotations

from math import inf
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.generations import LEAST_LEAP
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
from membership.bounds import NodeId
from p2p.jobs.results import check_orders, result_checks, result_replicator
from p2p.jobs.results.check_orders import ORDER_AGAIN_S
from p2p.jobs.results.check_schedule import MAX_TRIES, RETRY_S, SETTLE_S
from p2p.jobs.results.result_checks import ANSWER_LIMIT_S, SEND_LIMIT_S
from p2p.jobs.results.result_peers import STAGGER_S, part_key
from p2p.jobs.results.result_replicator import FIRST_CHECK_S
from p2p.messages.results import (
    AskResultCopies,
    CheckResult,
    CopyOutcome,
    CopyPart,
    KeepRecord,
    ResultCopiesAre,
)
from tests.p2p.result_house import (
    END_S,
    JOB,
    NUMBER,
    OTHER,
    PEERS,
    ROOM_BYTES,
    A,
    B,
    C,
    D,
    E,
    House,
    ended,
    looking,
    ordering,
)


def test_a_result_whose_holders_stay_is_checked_once() -> None:
    house = House()
    house.replicator.job_is_over(JOB, 0.0)
    house.replicator.job_is_over(JOB, 0.5)  # said again
    assert house.replicator.next_deadline() == FIRST_CHECK_S
    house.settle()
    assert house.replicator.next_deadline() == inf
    house.change(E)
    assert house.tick(2.0) == []
    assert house.replicator.next_deadline() == inf


def test_who_keeps_no_record_of_a_job_does_not_look_after_its_result() -> None:
    house = House()
    house.votes.clear()
    house.record = None
    house.replicator.job_is_over(JOB, 0.0)
    assert house.replicator.next_deadline() == inf


@pytest.mark.parametrize("about", [{"session": 2}, {"meta": ((DRAINING, ""),)}])
def test_a_holder_that_starts_anew_or_is_about_to_leave_counts_no_more(about: dict[str, Any]) -> None:
    house = House()
    house.settle()
    house.change(d=about)
    house.tick(2.0)
    asked = house.tick(2.0 + SETTLE_S)
    assert [to for to, _ in asked] == list(PEERS)
    assert {message for _, message in asked} == {
        AskResultCopies(number=house.look, job=JOB, stage=0, left_s=END_S - 2.5, record=NUMBER)
    }
    assert house.replicator._schedule.running
    said = house.answer({A: (10,), B: (10, 11), C: (), D: (11,), E: ()}, 3.0)
    if "meta" in about:  # what it has goes with it
        assert [(to, order.attempt) for to, order in said] == [(B, 11)]
    else:
        assert said == []
        assert house.replicator.next_deadline() == inf


def test_a_holder_that_is_full_still_has_what_it_has() -> None:
    house = House()
    house.settle()
    house.change(d={"meta": ((FULL, ""),)})
    house.tick(2.0)
    assert house.replicator.next_deadline() == inf


def test_of_a_part_with_too_few_copies_its_holder_sends_one_to_the_next_owner_and_then_all_is_well() -> None:
    house, order = ordering()
    owners = house.blocks.ring.owners(part_key(JOB, 1), 4)
    assert order == CopyPart(
        number=house.look,
        job=JOB,
        stage=0,
        attempt=11,
        to=next(node for node in owners if node != B),
        is_calm=True,
    )
    assert house.hear(CopyOutcome(number=house.look, job=JOB, attempt=11, to=order.to), B, 4.0) == []
    assert house.replicator.next_deadline() == 4.0
    house.tick(4.0)
    held = {A: (10,), B: (10, 11), C: (), E: ()}
    assert house.answer({**held, order.to: (*held[order.to], 11)}, 4.0) == []
    assert house.replicator.next_deadline() == inf
    house.change(next(node for node in (C, E) if node != order.to))  # it holds nothing
    house.tick(4.5)
    assert house.replicator.next_deadline() == inf
    house.change(order.to)  # it is relied on now
    house.tick(5.0)
    assert house.replicator.next_deadline() == 5.0 + SETTLE_S


def test_a_copy_is_asked_for_until_it_is_known_how_that_ended() -> None:
    house, order = ordering()
    assert house.replicator.next_deadline() == 3.0 + ORDER_AGAIN_S
    assert house.tick(3.0 + ORDER_AGAIN_S) == [(B, order)]
    late = CopyOutcome(number=7, job=JOB, attempt=11, to=order.to)
    house.hear(late, B, 9.0)
    house.hear(replace(late, number=house.look, attempt=10), B, 9.0)
    assert house.replicator._schedule.running
    house.tick(3.0 + SEND_LIMIT_S)
    assert not house.replicator._schedule.running
    assert house.replicator.next_deadline() == 3.0 + SEND_LIMIT_S + RETRY_S


def try_in_vain(house: House, now: float) -> float:
    """Let the peer look, and let the copy that it wants fail; returns when it looks again."""
    house.tick(now)
    ((holder, order),) = house.answer({A: (10,), B: (10, 11), C: (), E: ()}, now)
    house.hear(CopyOutcome(number=house.look, job=JOB, attempt=11, to=order.to, reason="full"), holder, now)
    return house.replicator.next_deadline()


def test_a_copy_that_cannot_be_made_is_tried_again_after_a_while_and_not_for_ever() -> None:
    house = House()
    house.replicator.job_is_over(JOB, 0.0)
    house.change(D)
    now = FIRST_CHECK_S
    for _ in range(2):
        for _ in range(MAX_TRIES - 1):
            due = try_in_vain(house, now)
            assert due == now + RETRY_S
            now = due
        assert house.log == []
        assert try_in_vain(house, now) == inf
        assert len(house.log) == 1
        house.tick(now + 1.0)
        assert house.replicator.next_deadline() == inf
        house.log.clear()
        house.hear(CheckResult(job=JOB), B, now)  # that may change something
        now += SETTLE_S
        assert house.replicator.next_deadline() == now
    house.replicator.forget_job(JOB)


def test_who_does_not_answer_holds_nothing_and_is_sent_nothing_and_is_asked_again() -> None:
    house = looking()
    assert house.answer({A: (10,), B: (10, 11), C: ()}, 3.0) == []
    assert house.replicator.next_deadline() == 2.5 + ANSWER_LIMIT_S
    orders = house.tick(2.5 + ANSWER_LIMIT_S)
    assert [(holder, order.attempt) for holder, order in orders] == [(B, 11)]
    assert orders[0][1].to in (A, C)
    house = looking()
    house.answer({A: (10,), C: ()}, 3.0)
    assert house.hear(ResultCopiesAre(number=9, job=JOB, attempts=()), B, 3.0) == []
    ((_, order),) = house.tick(2.5 + ANSWER_LIMIT_S)  # of part 1 nobody who has answered has a copy
    assert order.attempt == 10
    assert order.to == C


def test_a_silent_peer_is_not_asked_again_where_nothing_is_missing() -> None:
    house = looking()
    house.answer({A: (10,), B: (10, 11), C: (11,)}, 3.0)
    assert house.tick(2.5 + ANSWER_LIMIT_S) == []
    assert house.replicator.next_deadline() == inf


def test_copies_are_made_together_and_looked_at_when_all_have_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    held: dict[NodeId, tuple[int, ...]] = {A: (10,), B: (11,), C: (), E: ()}
    house = looking()
    orders = [order for _, order in house.answer(held, 3.0)]
    assert [order.attempt for order in orders] == [10, 11]
    for order, reason in zip(orders, ("", "full"), strict=True):
        assert house.replicator._schedule.running
        house.hear(
            CopyOutcome(number=house.look, job=JOB, attempt=order.attempt, to=order.to, reason=reason), A, 4.0
        )
    assert house.replicator.next_deadline() == 4.0  # one has come: there is hope
    monkeypatch.setattr(check_orders, "MAX_SENDING", 1)
    assert len(looking().answer(held, 3.0)) == 1


@pytest.mark.parametrize(
    ("took_s", "reason", "following"),
    [(0.1, "", [11]), (0.1, "full", []), (result_checks.FRESH_S, "", [])],
)
def test_quick_copies_are_followed_by_the_next_without_another_check(
    monkeypatch: pytest.MonkeyPatch, took_s: float, reason: str, following: list[int]
) -> None:
    monkeypatch.setattr(check_orders, "MAX_SENDING", 1)
    house = looking()
    [(_, order)] = house.answer({A: (10,), B: (11,), C: (), E: ()}, 3.0)
    outcome = CopyOutcome(number=house.look, job=JOB, attempt=order.attempt, to=order.to, reason=reason)
    assert [one.attempt for _, one in house.hear(outcome, A, 3.0 + took_s)] == following


def test_a_part_that_lies_nowhere_is_looked_for_when_somebody_comes() -> None:
    house = looking()
    assert house.answer({A: (10,), B: (10,), C: (), E: ()}, 3.0) == []
    assert house.replicator.next_deadline() == inf
    house.change()
    house.tick(4.0)
    assert house.replicator.next_deadline() == 4.0 + SETTLE_S


def test_while_too_few_peers_are_here_a_result_waits_for_others_to_come() -> None:
    house = House()
    house.settle()
    house.change(B, C, D, E)
    house.tick(2.0)
    house.tick(2.0 + SETTLE_S)
    assert house.answer({A: (10, 11)}, 3.0) == []
    assert house.replicator.next_deadline() == inf
    house.change()
    house.tick(3.5)
    assert house.replicator.next_deadline() == inf
    house.members[B] = replace(house.members[A], id=B, address="b:1")
    house.change()
    house.tick(4.0)
    assert house.replicator.next_deadline() == 4.0 + SETTLE_S


def is_checked_when_the_ring_grows(house: House, peers: int, record: int = NUMBER) -> bool:
    """Let a check find all copies on the first peers, and then add the next one."""
    members = dict(house.members)
    house.change(*PEERS[peers:])
    house.replicator.job_is_over(JOB, 0.0)
    house.tick(FIRST_CHECK_S)
    house.tick(FIRST_CHECK_S + SETTLE_S)
    for node in PEERS[:peers]:
        attempts = (10, 11) if node in (A, B) else ()
        house.hear(
            ResultCopiesAre(
                number=house.look, job=JOB, attempts=attempts, record=record, room_bytes=ROOM_BYTES
            ),
            node,
            2.0,
        )
    assert house.replicator.next_deadline() == inf
    house.members[PEERS[peers]] = members[PEERS[peers]]
    house.change()
    house.tick(3.0)
    return house.replicator.next_deadline() < inf


@pytest.mark.parametrize(("peers", "is_checked"), [(2, True), (3, False)])
def test_a_record_gets_more_copies_until_the_ring_has_room_for_all(peers: int, is_checked: bool) -> None:
    assert is_checked_when_the_ring_grows(House(), peers) == is_checked


def test_a_result_of_a_later_generation_is_shown_to_peers_that_may_come_back_with_an_earlier_one() -> None:
    house = House()
    house.record = replace(ended(), ballot=LEAST_LEAP)
    assert is_checked_when_the_ring_grows(house, 3, NUMBER + LEAST_LEAP)


def test_a_peer_that_holds_a_part_gets_the_record_although_it_does_not_own_the_job() -> None:
    house = House()
    house.change(E)
    house.replicator.job_is_over(JOB, 0.0)
    house.tick(FIRST_CHECK_S)
    for node, attempts in {A: (10,), B: (10, 11), C: ()}.items():
        house.hear(
            ResultCopiesAre(
                number=house.look, job=JOB, attempts=attempts, record=NUMBER, room_bytes=ROOM_BYTES
            ),
            node,
            3.0,
        )
    said = house.hear(
        ResultCopiesAre(number=house.look, job=JOB, attempts=(11,), record=0, room_bytes=ROOM_BYTES), D, 3.0
    )
    assert [(to, type(order)) for to, order in said] == [(D, KeepRecord)]


def test_who_goes_while_it_is_asked_is_not_waited_for() -> None:
    house = looking()
    house.answer({A: (10,), B: (10, 11)}, 3.0)
    asked = list(house.said)
    house.change(E)
    house.tick(3.0)
    assert house.replicator.next_deadline() == 3.0 + SETTLE_S
    assert asked == []
    ((_, order),) = house.hear(
        ResultCopiesAre(number=house.look, job=JOB, attempts=(), record=NUMBER, room_bytes=ROOM_BYTES), C, 3.1
    )
    assert order.attempt == 11


def test_the_first_check_of_a_result_asks_all_peers() -> None:
    house = House()
    house.replicator.job_is_over(JOB, 0.0)
    assert len(house.tick(FIRST_CHECK_S)) == len(PEERS)


def test_a_job_that_ended_without_a_result_needs_copies_of_its_record_only() -> None:
    house = House()
    house.record = ended(JobStatus.CANCELLED)
    house.replicator.job_is_over(JOB, 0.0)
    house.tick(FIRST_CHECK_S)
    assert house.answer(dict.fromkeys((A, B, D, E), ()), 1.0) == []
    ((to, order),) = house.hear(
        ResultCopiesAre(number=house.look, job=JOB, attempts=(), record=0, room_bytes=ROOM_BYTES), C, 1.0
    )
    assert (to, order) == (
        C,
        KeepRecord(number=house.look, job=JOB, record=NUMBER, spec_digest="ab", source=A),
    )


def test_a_record_that_is_still_being_read_is_asked_for_again() -> None:
    house = House()
    house.record = None
    house.replicator.job_is_over(JOB, 0.0)
    assert house.tick(FIRST_CHECK_S) == []
    assert house.replicator.next_deadline() == FIRST_CHECK_S + RETRY_S
    house.record = ended()
    assert house.tick(FIRST_CHECK_S + RETRY_S)


def test_while_the_clock_is_new_nobody_is_told_how_long_to_keep_a_result() -> None:
    house = House()
    house.clock.is_new = lambda now: now < 2.0
    house.replicator.job_is_over(JOB, 0.0)
    assert house.tick(FIRST_CHECK_S) == []
    assert house.replicator.next_deadline() == FIRST_CHECK_S + RETRY_S
    assert house.tick(FIRST_CHECK_S + RETRY_S)


def test_a_result_whose_time_is_over_is_not_looked_at_unless_the_clock_was_wrong() -> None:
    house = House()
    house.replicator.job_is_over(JOB, 0.0)
    assert house.tick(END_S) == []
    assert house.replicator.next_deadline() == inf
    house.lifetimes.own_end = lambda _job: END_S + 50
    house.replicator.clock_was_set(END_S)
    house.tick(END_S)
    asked = house.tick(END_S + SETTLE_S)
    assert {message.left_s for _, message in asked} == {50.0 - SETTLE_S}


def test_only_a_few_results_are_checked_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(result_replicator, "MAX_CHECKS", 1)
    house = House()
    for job in (JOB, OTHER):
        house.replicator.job_is_over(job, 0.0)
    assert {message.job for _, message in house.tick(FIRST_CHECK_S)} == {JOB}
    assert house.replicator.next_deadline() == FIRST_CHECK_S + ANSWER_LIMIT_S


def test_a_turn_reviews_one_batch_of_results_and_none_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_replicator, "MAX_RESULTS", 1)
    house = House()
    for job in (JOB, OTHER):
        house.replicator.job_is_over(job, 100.0)
    house.change(D)
    house.tick(1.0)
    assert house.replicator.next_deadline() <= 1.0
    house.tick(1.25)
    assert {message.job for _, message in house.tick(1.0 + SETTLE_S)} == {JOB}
    assert {message.job for _, message in house.tick(1.25 + SETTLE_S)} == {OTHER}


def test_the_members_of_a_group_act_one_after_another() -> None:
    for place, node in enumerate((A, B, C, E)):
        house = House(node)
        house.replicator.job_is_over(JOB, 0.0)
        assert house.replicator.next_deadline() == FIRST_CHECK_S + min(place, 3) * STAGGER_S


def test_an_answer_to_an_earlier_check_does_not_count_as_a_copy() -> None:
    house = looking()
    house.answer({A: (10,), B: (10, 11), E: ()}, 3.0)
    house.hear(
        ResultCopiesAre(number=house.look - 1, job=JOB, attempts=(11,), record=NUMBER, room_bytes=ROOM_BYTES),
        C,
        3.0,
    )
    ((_, order),) = house.answer({C: ()}, 3.1)
    assert order.attempt == 11


def test_a_leaving_peer_hands_over_a_part_that_arrives_after_it_has_finished(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    house = House()
    house.settle()
    house.replicator.drain(2.0)
    house.replicator.job_is_over(JOB, 2.0)
    house.tick(2.0)
    house.answer({A: (), B: (10, 11), C: (10,), D: (11,), E: ()}, 2.0)
    house.replicator.job_is_over(JOB, 3.0)
    assert house.replicator.has_handed_over()
    monkeypatch.setattr(type(house.replicator._holder), "parts", lambda _self, _job: {12: None})
    house.replicator.job_is_over(JOB, 4.0)
    assert not house.replicator.has_handed_over()


@pytest.mark.parametrize("another_has_checked", [False, True])
def test_an_absent_peer_that_had_no_part_is_waited_for_only_if_another_may_have_sent_it_one(
    another_has_checked: bool,
) -> None:
    house = House()
    house.settle()
    house.change(D)
    house.blocks.peers.present = frozenset(house.members)
    house.tick(2.0)
    if another_has_checked:
        house.hear(AskResultCopies(number=7, job=JOB, stage=0, left_s=END_S, record=NUMBER), B, 2.1)
    house.swim.get = dict(house.members).get  # membership remembers the dead
    house.change(E)
    house.blocks.peers.awaited = frozenset({E})
    house.tick(2.2)
    house.tick(3.0)
    orders = house.answer({A: (10,), B: (10, 11), C: ()}, 3.0)
    assert [order.attempt for _, order in orders] == ([] if another_has_checked else [11])


def test_the_holder_of_a_surplus_part_is_told_again_until_it_has_dropped_it() -> None:
    house = House()
    house.replicator.job_is_over(JOB, 0.0)
    for on_c in ((10,), (10,), ()):
        now = house.replicator.next_deadline()
        assert now < inf
        house.tick(now)
        said = house.answer({A: (10,), B: (10, 11), C: on_c, D: (11,), E: ()}, now)
        assert said == ([(C, CheckResult(job=JOB))] if on_c else [])
    assert house.replicator.next_deadline() == inf
