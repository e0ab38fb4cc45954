"""The owner ends each call once, and keeps slots busy."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from mapreduce.extensions.calls.call_mapper import RETURNED, Outcome
from mapreduce.extensions.calls.direct.decisions import Fail, Overdue, Policy, Recall, Send, Stop, Warn
from mapreduce.extensions.calls.direct.dispatcher import LASTING_S, Backlog
from mapreduce.extensions.calls.direct.owner import MAX_LOSSES, RECALL_AFTER_S, REFUSED_FOR_S, Owner
from mapreduce.extensions.calls.direct.sites import (
    Aborted,
    Began,
    Cut,
    Died,
    Ended,
    Outcomes,
    Refused,
    SiteLost,
    SiteReady,
)
from mapreduce.extensions.calls.direct.waiting import Call
from tools.simulation.calls import FAULTS, FLAWS, CallWorld
from tools.simulation.world import Violation

QUICK = Outcome(RETURNED, b"", b"", 1e-6)


def owner_with(*slots: int, calls: int, **rules: Any) -> Owner:
    owner = Owner(Policy(**rules), lambda _: True)
    for site, count in enumerate(slots):
        owner.receive(SiteReady(site, count), 0.0)
    for _ in range(calls):
        owner.submit(Call(program=0, function="f"))
    return owner


def effects_of(owner: Owner, *events: Any, now: float = 0.0) -> list[Any]:
    for event in events:
        owner.receive(event, now)
    return owner.advance(now)


@pytest.mark.slow
def test_each_call_ends_once_whatever_is_lost_doubled_or_late() -> None:
    fired: Counter[str] = Counter()
    for seed in range(100):
        world = CallWorld(seed)
        world.run()
        fired += world.fired
    assert set(fired) == {*FAULTS, *FLAWS, "recalled", "overdue", "held"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "misread", "promise"),
    [
        (Cut, lambda cut: replace(cut, length=cut.length - 1), "runs again|fails alone"),
        (Outcomes, lambda event: replace(event, first_index=event.first_index + 1), "own outcome|runs again"),
        (SiteLost, lambda loss: SiteReady(loss.site, 0), "every call ends|comes to rest"),
        (Died, lambda death: Began(death.batch), "every call ends"),
        (SiteLost, lambda loss: replace(loss, may_run_on=False), "waits for a quorum"),
        (SiteReady, lambda ready: replace(ready, waits_when_alone=False), "waits for a quorum"),
    ],
)
def test_the_simulation_notices_a_misread_event(kind: type, misread: Any, promise: str) -> None:
    class Mistaken(Owner):
        def receive(self, event: Any, now: float) -> None:
            super().receive(misread(event) if isinstance(event, kind) else event, now)

    with pytest.raises(Violation, match=promise):  # noqa: PT012  # any seed may notice
        for seed in range(100):
            CallWorld(seed, Mistaken).run()


def test_a_pool_that_counts_its_processes_stays_with_its_workers_until_their_site_is_lost() -> None:
    owner = owner_with(1, 4, 4, calls=9, batches_per_slot=2, max_batch_calls=1)
    owner.max_workers = 2
    owner.counts_processes = True

    def sites_after(*events: Any) -> list[int]:
        return [one.site for one in effects_of(owner, *events) if isinstance(one, Send)]

    assert sites_after() == [0, 1]
    assert sites_after(Outcomes(2, 0, [QUICK]), Ended(2), Began(1)) == [1]
    assert sites_after(SiteReady(3, 8), Outcomes(1, 0, [QUICK]), Ended(1)) == [0]
    owner.receive(Outcomes(3, 0, [QUICK]), 0.0)
    assert sorted(sites_after(Ended(3), SiteLost(0, "gone"))) == [1, 2]


def test_calls_go_alone_until_their_function_is_known_to_be_quick() -> None:
    owner = owner_with(2, calls=22)
    assert [len(send.calls) for send in effects_of(owner)] == [1, 1]
    effects = effects_of(owner, Outcomes(1, 0, [QUICK]), Ended(1), Outcomes(2, 0, [QUICK]), Ended(2))
    assert [len(send.calls) for send in effects[2:]] == [10, 10]


def test_a_batch_that_does_not_begin_moves_and_then_waits_twice_as_long() -> None:
    owner = owner_with(8, 1, calls=1)
    assert effects_of(owner)[0].site == 0
    assert effects_of(owner, now=RECALL_AFTER_S) == [Recall(0, 1)]
    assert effects_of(owner, Ended(1), now=1.0)[0].site == 1
    assert owner.next_deadline == 1.0 + 2 * RECALL_AFTER_S
    assert effects_of(owner, Began(2), now=9.0) == []


def test_a_limit_for_each_site_holds_for_later_sites_and_spares_smaller_ones() -> None:
    owner = Owner(Policy(batches_per_slot=2), lambda _: True)
    owner.receive(SiteReady(0, 8), 0.0)
    owner.limit_sites(3)
    for _ in range(200):
        owner.submit(Call(program=0, function="f"))
    sends = effects_of(owner, SiteReady(1, 4), SiteReady(2, 2))
    assert Counter(send.site for send in sends) == {0: 3, 1: 3, 2: 4}
    assert owner.slots == 8


def test_a_backlog_is_reported_once_and_only_if_it_lasts() -> None:
    reports: list[tuple[int, int]] = []
    backlog = Backlog()
    backlog.on_lasting = lambda limit, slots: reports.append((limit, slots))
    told = [(2, 4)]
    for step, (calls, expected) in enumerate([(3, []), (2, []), (3, []), (3, told), (3, told), (3, told)]):
        backlog.advance(step * LASTING_S, calls=calls, slots=4, max_workers=2)
        assert reports == expected


def test_a_call_whose_sites_keep_dying_fails() -> None:
    owner = owner_with(calls=1)
    for site in range(MAX_LOSSES):
        (send,) = effects_of(owner, SiteReady(site, 1))
        loss = SiteLost(site, "silent")
        effects = effects_of(owner, loss)
    assert effects == [Fail(send.calls[0], loss)]


def test_a_call_fails_only_when_every_site_has_refused_it_for_a_while() -> None:
    owner = owner_with(1, calls=1)
    effects_of(owner)
    refusal = Refused(0, 1, "no such package")
    assert effects_of(owner, refusal) == []
    (send,) = effects_of(owner, SiteReady(1, 1))
    assert effects_of(owner, Refused(1, 2, "no such package")) == []
    assert effects_of(owner, now=REFUSED_FOR_S) == [Fail(send.calls[0], refusal)]


def test_an_aborted_batch_fails_the_waiting_calls_but_no_running_one() -> None:
    owner = owner_with(2, calls=3)
    _, running = effects_of(owner)
    assert [type(effect) for effect in effects_of(owner, Aborted(1, OSError()))] == [Fail, Fail]
    assert effects_of(owner, Outcomes(2, 0, [QUICK]))[0].outcomes == [(running.calls[0], QUICK)]


def test_a_time_limit_counts_from_a_calls_start_and_fails_it_without_a_retry() -> None:
    owner = owner_with(1, calls=2, max_runtime_s=5.0)
    (send,) = effects_of(owner)
    assert effects_of(owner, Began(1), now=100.0) == []
    assert owner.next_deadline == 105.0
    assert effects_of(owner, now=105.0) == [Stop(0, 1, 5.0)]
    death = Died(1, "it ran longer than 5 s")
    failure, next_send = effects_of(owner, death, now=105.1)
    assert failure == Fail(send.calls[0], Overdue(5.0, death))
    assert next_send.calls != send.calls


def test_an_outcome_that_arrives_after_the_time_limit_counts() -> None:
    owner = owner_with(1, calls=1, max_runtime_s=5.0)
    (send,) = effects_of(owner)
    effects_of(owner, Began(1))
    assert effects_of(owner, now=600.0) == [Stop(0, 1, 5.0)]
    (settle,) = effects_of(owner, Outcomes(1, 0, [QUICK]), Ended(1), now=600.1)
    assert settle.outcomes == [(send.calls[0], QUICK)]


def test_a_call_that_may_wait_for_shared_objects_outlasts_the_limit_with_one_warning() -> None:
    owner = owner_with(2, calls=2, max_runtime_s=5.0)
    owner.shares_objects = True
    effects_of(owner)
    effects_of(owner, Began(1), Began(2))
    assert [type(effect) for effect in effects_of(owner, now=5.0)] == [Warn]
    assert effects_of(owner, now=50.0) == []


@pytest.mark.parametrize(
    ("sites", "lost", "resubmits", "waits_when_alone", "runs_again"),
    [
        (3, 2, True, False, True),
        (3, 1, False, True, True),
        (3, 2, False, False, False),
        (4, 2, True, True, False),
        (2, 1, True, False, True),
        (2, 1, False, False, False),
        (2, 1, True, True, False),
    ],
)
def test_a_lost_call_runs_again_where_a_job_would_go_on(
    sites: int, lost: int, resubmits: bool, waits_when_alone: bool, runs_again: bool
) -> None:
    owner = owner_with(calls=1, resubmits=resubmits)
    effects_of(owner, *(SiteReady(site, 1, waits_when_alone) for site in range(sites)))
    effects = effects_of(owner, *(SiteReady(site, 0) for site in range(lost)))
    for site in reversed(range(lost)):
        effects += effects_of(owner, SiteLost(site, "silent"))
    assert [type(effect) for effect in effects] == [Send if runs_again else Warn]
    assert not owner.is_idle
    if not runs_again:
        assert [type(effect) for effect in effects_of(owner, SiteReady(sites, 1))] == [Send]


def test_the_calls_of_a_peer_that_has_left_need_no_quorum() -> None:
    owner = owner_with(calls=1)
    effects_of(owner, SiteReady(0, 1, waits_when_alone=True), SiteReady(1, 1, waits_when_alone=True))
    assert [type(one) for one in effects_of(owner, SiteLost(0, "it has left", may_run_on=False))] == [Send]


def test_a_held_call_ends_with_its_program() -> None:
    owner = owner_with(1, calls=1, resubmits=False)
    effects_of(owner)
    effects_of(owner, SiteLost(0, "silent"))
    owner.abandon(None, OSError())
    assert [type(effect) for effect in effects_of(owner)] == [Fail]
    assert owner.is_idle


@pytest.mark.parametrize("seed", range(100, 115))
def test_each_call_ends_once_in_a_random_history(seed: int) -> None:
    CallWorld(seed).run()
