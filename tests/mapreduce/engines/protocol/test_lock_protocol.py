"""Named locks, both sides alone: what peers say of their tasks' claims, and what the manager makes of it."""

from __future__ import annotations

from math import inf

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import (
    MAX_CLAIMS,
    AmendLocks,
    HasLocks,
    HeldLock,
    LockClaim,
    LockDenied,
    LockGranted,
    LockLost,
    PauseJob,
    ResumeJob,
    SayLocks,
    TellLocks,
    WantLocks,
    lock_key_of,
)
from mapreduce.engines.ring.leader.lock_manager import LockManager
from mapreduce.engines.ring.worker.lock_claims import ClaimsEffect, LockClaims
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.locks import Lock, LockTable, amend, locks_in
from membership.consensus.register import Record

JOB = "0" * 32
A, B = NodeId("a"), NodeId("b")
CONFIG = JobsConfig()


def claims() -> LockClaims:
    return LockClaims(session=7, config=CONFIG)


def answer(number: int, token: int = 0, *, session: int = 7) -> HasLocks:
    """The answer to a list, in which the first claim holds its lock if there is a token."""
    held = (HeldLock(serial=1, token=token),) if token else ()
    return HasLocks(job=JOB, session=session, held=held, number=number)


def pauses(effects: list[ClaimsEffect]) -> list[ClaimsEffect]:
    return [effect for effect in effects if isinstance(effect, PauseJob)]


def wants(number: int, *listed: LockClaim, session: int = 7) -> WantLocks:
    return WantLocks(job=JOB, session=session, number=number, claims=listed)


def claim(serial: int = 1, token: int = 0) -> LockClaim:
    return LockClaim(lock="x", serial=serial, token=token)


def table(token: int, *claimants: str) -> LockTable:
    return LockTable(token, (("x", Lock(token, claimants)),)) if claimants else LockTable(token)


def manager(now: float = 0.0, known: LockTable | None = None) -> LockManager:
    """One that has read its table."""
    made = LockManager(job=JOB, config=CONFIG)
    assert made.start() == [AmendLocks()]
    assert made.on_chosen(known or LockTable(), now) == []
    return made


# -- the peer of the tasks --------------------------------------------------------------------------------


def test_a_claim_is_said_at_once_and_again_until_it_is_over() -> None:
    mine = claims()
    (said,) = mine.want(JOB, 5, 1, "name", 10.0)
    first = LockClaim(lock=lock_key_of("name"), serial=1)
    assert said == SayLocks(wants(1, first))
    assert mine.next_deadline() == 10.0 + CONFIG.lock_renew_s
    assert mine.tick(mine.next_deadline()) == [SayLocks(wants(2, first))]
    assert mine.attempt_ended(JOB, 5, 11.0) == [SayLocks(wants(3))]
    assert mine.tick(20.0) == []


def test_a_task_is_told_of_its_lock_once_and_keeps_its_token() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    has = HasLocks(job=JOB, session=7, held=(HeldLock(serial=1, token=3),), number=1)
    assert mine.receive(has, 10.1) == [LockGranted(job=JOB, attempt=5, ticket=1, token=3)]
    assert mine.receive(has, 10.1) == []
    (said,) = mine.tick(11.0)
    assert said == SayLocks(wants(2, LockClaim(lock=lock_key_of("name"), serial=1, token=3)))


def test_what_another_life_was_told_is_nothing_to_this_one() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    assert mine.receive(answer(1, 3, session=6), 10.1) == []


def test_a_task_that_has_lost_its_lock_is_ended_and_one_that_waits_is_not() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    lost = HasLocks(job=JOB, session=7, held=(), lost=(1,))
    assert mine.receive(lost, 10.1) == []
    mine.receive(answer(1, 3), 10.1)
    (ended,) = mine.receive(lost, 10.1)
    assert isinstance(ended, LockLost)
    assert "it lost the lock 'name'" in ended.reason


def test_waiting_ends_with_a_line_that_says_for_what() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    denied, said = mine.tick(10.0 + CONFIG.lock_wait_s)
    assert isinstance(denied, LockDenied)
    assert denied.reason == "waited 600 s for the lock 'name', which others hold"
    assert said == SayLocks(wants(2))


def test_a_holder_ends_when_its_lease_is_over_counted_from_its_own_list() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    mine.tick(11.0)
    mine.receive(answer(1, 3), 12.0)
    mine.receive(answer(2, 3), 17.0)
    assert not pauses(mine.tick(11.0 + CONFIG.lock_hold_s - 0.1))
    assert mine.next_deadline() == 11.0 + CONFIG.lock_hold_s
    assert pauses(mine.tick(mine.next_deadline())) == [PauseJob(job=JOB, attempts=(5,))]


@pytest.mark.parametrize("token", [0, 4])
def test_an_answer_without_the_holders_token_renews_nothing(token: int) -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    mine.receive(answer(1, 3), 10.1)
    mine.tick(15.0)
    mine.receive(answer(2, token), 15.1)
    assert pauses(mine.tick(10.0 + CONFIG.lock_hold_s))


def test_a_grant_that_arrives_after_its_lease_is_not_taken() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 10.0)
    assert mine.receive(answer(1, 3), 10.0 + CONFIG.lock_hold_s) == []


def test_a_waiter_stays_while_it_is_answered_and_its_job_is_paused_until_the_next_answer() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 0.0)
    for number in range(2, 30):
        assert not pauses(mine.tick(float(number)))
        mine.receive(answer(number), float(number))
    assert pauses(mine.tick(40.0)) == [PauseJob(job=JOB, attempts=(5,))]
    mine.attempt_ended(JOB, 5, 40.0)
    assert mine.want(JOB, 6, 1, "name", 40.0) == [PauseJob(job=JOB, attempts=(6,))]
    assert mine.tick(41.0) == [SayLocks(wants(32))]
    assert mine.receive(answer(32), 41.1) == [ResumeJob(job=JOB)]


def test_a_waiter_ends_at_once_when_no_lock_can_be_granted() -> None:
    mine = claims()
    mine.want(JOB, 5, 1, "name", 0.0)
    assert mine.receive(replace(answer(0), is_paused=True), 0.1) == [PauseJob(job=JOB, attempts=(5,))]


def test_claims_are_bounded() -> None:
    mine = claims()
    for ticket in range(MAX_CLAIMS):
        mine.want(JOB, 5, ticket, "name", 10.0)
    (denied,) = mine.want(JOB, 5, MAX_CLAIMS, "name", 10.0)
    assert isinstance(denied, LockDenied)


# -- the manager -------------------------------------------------------------------------------------------


def test_a_list_is_answered_after_a_change_that_followed_it() -> None:
    kept = manager()
    assert kept.receive(wants(1, claim()), A, 1.0) == [
        AmendLocks(claims=(("x", "a/7/1"),), renewals=("a/7/1",))
    ]
    assert kept.receive(wants(2, claim()), A, 1.1) == []
    assert kept.on_chosen(table(1, "a/7/1"), 1.2) == [TellLocks(A, answer(1, 1))]
    assert kept.next_deadline() == 1.0 + CONFIG.lock_renew_s
    assert kept.tick(kept.next_deadline()) == [AmendLocks(renewals=("a/7/1",))]
    assert kept.on_chosen(table(1, "a/7/1"), 1.6) == [TellLocks(A, answer(2, 1))]


def test_a_claim_that_is_no_longer_listed_is_released_and_the_next_one_is_told() -> None:
    kept = manager(known=table(1, "a/7/1", "b/7/1"))
    kept.receive(wants(1, claim()), B, 1.0)
    assert kept.on_chosen(table(1, "a/7/1", "b/7/1"), 1.0) == [TellLocks(B, answer(1))]
    assert kept.receive(wants(2), A, 1.1) == [AmendLocks(releases=("a/7/1",))]
    assert TellLocks(B, answer(1, 2)) in kept.on_chosen(table(2, "b/7/1"), 1.2)


def test_answers_are_sent_before_the_next_change_is_proposed() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    kept.receive(wants(1, claim()), B, 1.1)
    effects = kept.on_chosen(table(1, "a/7/1"), 1.2)
    assert [type(effect) for effect in effects] == [TellLocks, AmendLocks]


def test_a_list_from_before_a_claim_does_not_release_it() -> None:
    assert manager(known=table(1, "a/7/5")).receive(wants(4), A, 1.0) == [AmendLocks()]


def test_a_holder_is_evicted_a_lease_after_its_last_stamp_was_seen_even_if_its_peer_is_dead() -> None:
    kept = manager(known=table(1, "a/7/1"))
    kept.receive(wants(1, claim(token=1)), A, 1.0)
    kept.on_chosen(LockTable(1, (("x", Lock(1, ("a/7/1",), renewals=1)),)), 2.0)
    assert kept.peer_is_gone(A, 3.0) == []
    assert kept.next_deadline() == 2.0 + CONFIG.lock_lease_s
    assert kept.tick(kept.next_deadline()) == [AmendLocks(evictions=(("a/7/1", (1, 1)),))]


def test_an_eviction_does_nothing_after_a_renewal_or_a_grant_that_it_has_missed() -> None:
    record = Record(generation=0, epoch=0, members=(AcceptorId(A, "d"),))
    for change in (
        amend(claims=[("x", "a")]),
        amend(evictions=[("a", None)]),
        amend(renewals=["a"]),
        amend(evictions=[("a", (1, 0))]),
    ):
        record = replace(record, payload=change(record))
    assert locks_in(record).stamps() == {"a": (1, 1)}
    assert locks_in(replace(record, payload=amend(evictions=[("a", (1, 1))])(record))).locks == ()


@pytest.mark.parametrize("holder", ["b/7/1", "a/7/1"], ids=["by-another", "queued-again"])
def test_an_evicted_holder_that_lives_hears_that_it_has_lost_its_lock(holder: str) -> None:
    kept = manager(known=table(2, holder))
    kept.receive(wants(1, claim(token=1)), A, 1.0)
    assert kept.on_chosen(table(2, holder), 1.1) == [TellLocks(A, replace(answer(1), lost=(1,)))]


def test_a_list_that_comes_late_changes_nothing() -> None:
    kept = manager()
    kept.receive(wants(2), A, 1.0)
    kept.on_chosen(LockTable(), 1.0)
    assert kept.receive(wants(1, claim()), A, 1.1) == []


def test_whoever_a_new_manager_finds_in_the_table_has_a_lease() -> None:
    kept = manager(now=50.0, known=table(1, "a/7/1"))
    assert kept.tick(50.0 + CONFIG.lock_lease_s - 0.1) == []
    assert kept.tick(50.0 + CONFIG.lock_lease_s) == [AmendLocks(evictions=(("a/7/1", (1, 0)),))]


def test_a_table_that_is_full_is_tried_again_after_a_while_and_not_at_once() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    assert kept.on_chosen(LockTable(), 1.1) == [TellLocks(A, answer(1))]
    assert kept.next_deadline() == 1.1 + CONFIG.retry_s
    assert kept.tick(kept.next_deadline()) == [AmendLocks(claims=(("x", "a/7/1"),))]
    assert kept.next_deadline() == inf  # the change is under way
    kept.on_chosen(table(1, "a/7/1"), 2.5)
    assert kept.next_deadline() == 2.5 + CONFIG.lock_lease_s


def test_after_a_change_of_unknown_outcome_the_manager_reads_before_it_goes_on() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    assert kept.on_failed(1.1) == []
    assert kept.receive(wants(2, claim()), A, 1.2) == []
    assert kept.tick(1.1 + CONFIG.retry_s) == [AmendLocks()]


def test_a_lease_that_is_over_does_not_wake_a_manager_that_waits_to_read_its_table() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    failed_at = 1.0 + CONFIG.lock_lease_s + 1.0
    kept.on_failed(failed_at)
    assert kept.next_deadline() == failed_at + CONFIG.retry_s


def test_a_dead_peer_takes_no_lock_along_that_another_holds_and_gets_none_that_it_has_asked_for() -> None:
    kept = manager(known=table(1, "a/7/1"))
    kept.receive(wants(1, claim()), B, 1.0)
    kept.receive(wants(2, claim(), claim(2)), B, 1.1)
    assert kept.peer_is_gone(B, 1.2) == []  # the change is still under way
    assert kept.on_chosen(table(1, "a/7/1", "b/7/1"), 1.3) == [AmendLocks(evictions=(("b/7/1", None),))]


def test_a_table_that_took_all_claims_is_not_full() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    kept.on_chosen(table(1, "a/7/1"), 1.1)
    assert kept.receive(wants(1, claim()), B, 1.1) == [
        AmendLocks(claims=(("x", "b/7/1"),), renewals=("b/7/1",))
    ]


def test_a_table_that_took_one_of_two_claims_is_full() -> None:
    kept = manager()
    kept.receive(wants(1, claim(), claim(2)), A, 1.0)
    (told,) = kept.on_chosen(table(1, "a/7/1"), 1.1)
    assert isinstance(told, TellLocks)
    assert kept.next_deadline() == 1.1 + CONFIG.retry_s


def test_who_falls_silent_while_the_table_is_full_gets_no_place_in_it() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    kept.on_chosen(LockTable(), 1.0 + CONFIG.lock_lease_s - 0.1)
    assert kept.tick(1.0 + CONFIG.lock_lease_s + CONFIG.retry_s) == []


def test_who_has_given_its_lock_back_is_waited_for_no_more() -> None:
    kept = manager(known=table(1, "a/7/1"))
    kept.receive(wants(1), A, 1.0)
    assert kept.on_chosen(LockTable(1), 1.1) == [TellLocks(A, answer(1))]
    assert kept.next_deadline() == inf


def test_a_claim_whose_change_has_failed_is_made_again_when_the_table_is_read() -> None:
    kept = manager()
    kept.receive(wants(1, claim()), A, 1.0)
    kept.on_failed(1.1)
    assert kept.tick(kept.next_deadline()) == [AmendLocks()]
    assert kept.next_deadline() == inf  # it is being read
    assert kept.on_chosen(LockTable(), 3.0) == [AmendLocks(claims=(("x", "a/7/1"),), renewals=("a/7/1",))]


def test_a_task_lets_go_of_one_lock_and_keeps_the_others_also_those_of_other_jobs() -> None:
    mine, other = claims(), "1" * 32
    mine.want(JOB, 5, 1, "x", 10.0)
    mine.want(JOB, 5, 2, "y", 10.0)
    mine.want(JOB, 6, 1, "z", 10.0)
    mine.want(other, 5, 1, "x", 11.0)
    assert mine.release(JOB, 5, 3, 12.0) == mine.release("2" * 32, 5, 1, 12.0) == []
    (said,) = mine.release(JOB, 5, 1, 12.0)
    assert isinstance(said, SayLocks)
    assert [one.lock for one in said.message.claims] == [lock_key_of("y"), lock_key_of("z")]
    mine.drop_job(JOB)
    assert mine.next_deadline() == 11.0 + CONFIG.lock_renew_s
    assert [one.message.job for one in mine.tick(12.0) if isinstance(one, SayLocks)] == [other]


def test_claims_are_repeated_when_their_renewal_is_due_and_not_at_every_tick() -> None:
    mine = claims()
    mine.want("job", 1, 1, "name", 0.0)
    assert mine.tick(CONFIG.lock_renew_s / 2) == []
    assert len(mine.tick(CONFIG.lock_renew_s)) == 1
