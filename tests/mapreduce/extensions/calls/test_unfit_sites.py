"""An unfit site does no more harm to calls than a lost one, and a bad call does none to a site."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from heapq import heappop, heappush
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.extensions.calls.call_mapper import BROKEN, OUT_OF_MEMORY, RETURNED, Outcome
from mapreduce.extensions.calls.direct.decisions import Fail, Policy, Send, Settle, Warn
from mapreduce.extensions.calls.direct.dispatcher import Dispatcher
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import (
    Began,
    Died,
    Doubted,
    Ended,
    Outcomes,
    Refused,
    SiteLost,
    SiteReady,
)
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.objects.exchange import ObjectExchange

RESULT = Outcome(RETURNED, b"", b"", 1.0)
NO_MEMORY = Outcome(OUT_OF_MEMORY, b"", b"", 0.0)
NO_INITIALIZER = Outcome(BROKEN, b"", b"", 0.0)
Answer = tuple[float, list[Any]]  # its delay, and its events


def runs(send: Send) -> Answer:
    return 1.0, [Outcomes(send.batch, 0, [RESULT]), Ended(send.batch)]


def kills(send: Send) -> Answer:
    return 0.01, [Died(send.batch, f"it crashed on {send.site}")]


def lacks_memory(send: Send) -> Answer:
    return 0.01, [Doubted(send.batch, 0, NO_MEMORY, f"it lacked memory on {send.site}")]


def fails_to_initialize(send: Send) -> Answer:
    return 0.01, [Doubted(send.batch, 0, NO_INITIALIZER, f"a mount is missing on {send.site}")]


def refuses(send: Send) -> Answer:
    return 0.01, [Refused(send.site, send.batch, f"the disk is full on {send.site}")]


class Ring:
    """Sites of one slot. Each call has its number as its function."""

    def __init__(self, *sites: Callable[[Send], Answer], calls: int) -> None:
        self.sites = list(sites)
        self.now = 0.0
        self.effects: list[Any] = []
        self.owner = Owner(Policy(tries_alone=3), lambda _: True)
        self._agenda: list[tuple[float, int, list[Any]]] = []
        for site in range(len(sites)):
            self.owner.receive(SiteReady(site, 1), 0.0)
        for number in range(calls):
            self.owner.submit(Call(program=0, function=number))

    def run(self, until: float = 1000.0) -> Ring:
        while self.now < until:
            for effect in self.owner.advance(self.now):
                self.effects.append(effect)
                if isinstance(effect, Send):
                    self.owner.receive(Began(effect.batch), self.now)
                    delay_s, events = self.sites[effect.site](effect)
                    heappush(self._agenda, (self.now + delay_s, effect.batch, events))
            if self.owner.is_idle:
                break
            self.now = self.owner.next_deadline
            if self._agenda and self._agenda[0][0] <= self.now:
                self.now, _, events = heappop(self._agenda)
                for event in events:
                    self.owner.receive(event, self.now)
        return self

    def seen(self, kind: type) -> list[Any]:
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def outcomes(self) -> list[Outcome]:
        return [outcome for settle in self.seen(Settle) for _, outcome in settle.outcomes]

    def tries(self) -> Counter[int]:
        return Counter(send.site for send in self.seen(Send))


@pytest.mark.parametrize("unfit", [kills, lacks_memory, refuses])
def test_an_unfit_site_costs_no_time_gets_few_calls_and_is_named_once(unfit: Any) -> None:
    ring = Ring(unfit, runs, runs, calls=100).run()
    assert ring.outcomes() == [RESULT] * 100
    assert ring.now == Ring(runs, runs, calls=100).run().now
    assert ring.tries()[0] < 10
    assert [warning.text[-4:] for warning in ring.seen(Warn)] == ["on 0"]


@pytest.mark.parametrize("unfit", [kills, lacks_memory, refuses])
def test_one_fit_site_among_many_is_enough(unfit: Any) -> None:
    assert Ring(*[unfit] * 5, runs, calls=10).run().outcomes() == [RESULT] * 10


@pytest.mark.parametrize("unfit", [kills, lacks_memory, refuses])
def test_a_site_that_recovers_takes_its_share_again(unfit: Any) -> None:
    ring = Ring(unfit, runs, calls=100).run(until=5)
    ring.sites[0] = runs
    assert ring.run().tries()[0] > 45


@pytest.mark.parametrize("poison", [range(5, 6), range(5, 90, 4), range(5, 35)])
def test_poisonous_calls_die_on_three_sites_and_slow_no_other_call(poison: range) -> None:
    def site(send: Send) -> Answer:
        return kills(send) if send.calls[0].function in poison else runs(send)

    ring = Ring(*[site] * 4, calls=100).run()
    failed = {fail.call.function: len(fail.call.avoids) for fail in ring.seen(Fail)}
    assert failed == dict.fromkeys(poison, 3)
    assert ring.now <= Ring(*[runs] * 4, calls=100 - len(poison)).run().now + 1
    assert not ring.seen(Warn)


def test_a_call_that_is_too_large_everywhere_keeps_its_own_error() -> None:
    ring = Ring(lacks_memory, lacks_memory, calls=1).run()
    assert (ring.outcomes(), ring.tries(), ring.seen(Warn)) == ([NO_MEMORY], {0: 1, 1: 1}, [])


def test_an_old_refusal_fails_no_call_when_the_other_sites_are_lost() -> None:
    ring = Ring(refuses, runs, calls=50).run(until=40)
    ring.sites[0] = runs
    ring.owner.receive(SiteLost(1, "it has left"), ring.now)
    assert ring.run().outcomes() == [RESULT] * 50


def test_calls_fail_even_if_each_refusal_outlasts_a_rest() -> None:
    def refuses_slowly(send: Send) -> Answer:
        return 60.0 + 17 * send.site, refuses(send)[1]

    assert len(Ring(*[refuses_slowly] * 3, calls=10).run(until=300).seen(Fail)) == 10


def test_a_bad_call_keeps_its_own_error_if_its_last_site_fails_to_initialize() -> None:
    assert Ring(lacks_memory, fails_to_initialize, calls=1).run().outcomes() == [NO_MEMORY]
    [fail] = Ring(kills, kills, fails_to_initialize, calls=1).run().seen(Fail)
    assert fail.cause.reason.startswith("it crashed")


def test_a_call_that_dies_once_returns_to_the_only_site_that_initializes() -> None:
    ring = Ring(kills, fails_to_initialize, fails_to_initialize, calls=1).run(until=0.01)
    ring.sites[0] = runs
    assert ring.run().outcomes() == [RESULT]


def test_an_initializer_that_fails_everywhere_breaks_the_pool() -> None:
    assert Ring(*[fails_to_initialize] * 3, calls=1).run().outcomes() == [NO_INITIALIZER]


def test_urgent_calls_from_an_unfit_site_do_not_pile_up_on_a_busy_one() -> None:
    def kills_urgent_calls(send: Send) -> Answer:
        send.calls[0].is_urgent = True
        return kills(send)

    ring = Ring(kills_urgent_calls, lambda send: (3600.0, runs(send)[1]), calls=100)
    assert ring.run(until=3000).tries() == {0: 1, 1: 2}
    assert ring.run(until=1e6).outcomes() == [RESULT] * 100


@pytest.mark.parametrize("unfit", [kills, lacks_memory, fails_to_initialize])
def test_a_call_that_others_may_await_moves_although_they_hold_all_slots(unfit: Any) -> None:
    owner = Ring(unfit, runs, calls=2).owner
    unused: Any = None
    dispatcher: Any = object.__new__(Dispatcher)
    dispatcher._owner = owner
    dispatcher._unfinished = defaultdict(SimpleNamespace)
    dispatcher._shared = SimpleNamespace(objects={0: "a queue"})
    dispatcher._exchange = ObjectExchange(unused, owner, unused, print)
    sends: list[Any] = owner.advance(0.0)
    producer, consumer = sends
    for event in (Outcomes(producer.batch, 0, []), *unfit(producer)[1]):
        dispatcher._receive(event, 0.0)
    retries = [(send.site, send.calls) for send in owner.advance(0.0) if isinstance(send, Send)]
    assert retries == [(consumer.site, producer.calls)]
