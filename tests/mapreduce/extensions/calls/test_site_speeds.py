"""The last calls avoid a slow site, and no call waits for ever beside its idle slots."""

from __future__ import annotations

from statistics import median

import pytest

from mapreduce.extensions.calls.call_mapper import RETURNED, Outcome
from mapreduce.extensions.calls.direct.decisions import Policy, Send
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import Began, Ended, Outcomes, SiteLost, SiteReady
from mapreduce.extensions.calls.direct.waiting import Call
from tools.simulation.call_times import Run, TimedWorld

EQUAL = (1, 1, 1, 1)
FAST, SLOW = 0, 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "limit"),
    [
        (Run(items=48), 1.25),
        (Run(items=96), 1.2),
        (Run(items=100, is_uneven=True), 1.25),
        (Run(items=200, is_uneven=True), 1.15),
        (Run(items=200, way="feed"), 1.25),
        (Run(items=200, is_uneven=True, slowness=EQUAL), 1.1),
        (Run(items=10_000, slowness=EQUAL), 1.1),
        (Run(items=6000, way="submit", slowness=EQUAL), 1.1),
    ],
    ids=str,
)
def test_a_run_ends_near_its_bound(run: Run, limit: float) -> None:
    assert (
        median(TimedWorld(run, seed).times_the_bound() for seed in range(3 if run.is_uneven else 1)) < limit
    )


def sites_of(owner: Owner, now: float, calls: int = 0) -> list[int]:
    """Submit calls, and begin every batch that is sent."""
    for _ in range(calls):
        owner.submit(Call(program=0, function="f"))
    sends = [effect for effect in owner.advance(now) if isinstance(effect, Send)]
    for send in sends:
        owner.receive(Began(send.batch), now)
    return [send.site for send in sends]


@pytest.fixture
def owner() -> Owner:
    """It has seen a call take 1 s on `FAST` and 5 s on `SLOW`, and is idle."""
    owner = Owner(Policy(batches_per_slot=2), lambda _: True)
    for site in (FAST, SLOW):
        owner.receive(SiteReady(site, 3), 0.0)
    for batch, site in enumerate(sites_of(owner, 0.0, calls=6), 1):
        owner.receive(Outcomes(batch, 0, [Outcome(RETURNED, b"", b"", 5.0 if site == SLOW else 1.0)]), 5.0)
        owner.receive(Ended(batch), 5.0)
    owner.advance(5.0)
    return owner


def test_a_slow_site_gets_calls_only_while_many_are_left(owner: Owner) -> None:
    assert sites_of(owner, 100.0, calls=7) == [FAST] * 3
    assert sites_of(owner, 100.0, calls=100).count(SLOW) == 6


def test_a_slow_site_gets_the_last_calls_if_the_others_make_no_progress(owner: Owner) -> None:
    sites_of(owner, 100.0, calls=7)
    assert 103.0 < owner.next_deadline < 120.0
    assert sites_of(owner, owner.next_deadline) == [SLOW] * 3


def test_a_slow_site_gets_the_last_calls_if_it_is_the_only_one(owner: Owner) -> None:
    owner.receive(SiteLost(FAST, "silent"), 100.0)
    assert sites_of(owner, 100.0, calls=2) == [SLOW] * 2


def test_calls_that_may_wait_for_each_other_take_every_slot(owner: Owner) -> None:
    owner.shares_objects = True
    assert sorted(sites_of(owner, 100.0, calls=6)) == [FAST] * 3 + [SLOW] * 3
