"""The owner of an executor's calls, among sites that stall, refuse, crash and are lost.

A site's events arrive late, and again at any later time. One that is lost takes its site with it, as a
channel does; that site goes on running its batches, and their events arrive after `SiteLost`. Faults end at
`HEAL_AT_S`, and then every call must end: once, and with its own outcome.

A site may be unfit for life: it kills every call, or is too small for any. Such sites must fail no call while
the owner has a fit one that has never refused.

Some seeds have a time limit, which must fail exactly the calls that hang. Some ask for a quorum, without
which no lost call may be sent again.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import assert_never

from mapreduce.extensions.calls.call_mapper import OUT_OF_MEMORY, RETURNED, Outcome
from mapreduce.extensions.calls.direct.decisions import (
    Drop,
    Effect,
    Fail,
    Forget,
    Overdue,
    Policy,
    Recall,
    Send,
    Settle,
    Stop,
    Warn,
)
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import (
    BatchEvent,
    Began,
    Cut,
    Died,
    Doubted,
    Ended,
    Outcomes,
    Refused,
    SiteLost,
    SiteReady,
)
from mapreduce.extensions.calls.direct.waiting import Call
from tools.simulation.chance import child_random
from tools.simulation.world import Violation

FAULTS = ("lost", "doubled", "late", "busy", "refused", "slow call", "killer", "cancelled", "hungry", "hang")
FLAWS = ("killing site", "small site")
HEAL_AT_S = 10.0
LIMIT_S = 6.0  # above every slow call, but below such a call with its wait and its late events
MAX_STEPS = 100_000
MAX_SILENCE_S = 600.0  # without an event from any site


@dataclass(slots=True)
class _Future:
    answer: bytes
    takes_s: float
    kills: bool
    is_hungry: bool  # it is too large for every site
    is_held: bool = False  # it was lost, and there has been no quorum since
    is_started: bool = False
    is_cancelled: bool = False
    has_ended: bool = False
    runs_left: int = 1  # a death, a doubt or a loss allows another


@dataclass(slots=True)
class _Site:
    number: int
    free_slots: int
    flaw: str
    has_refused: bool = False
    queue: deque[Send] = field(default_factory=deque)
    unended: dict[int, Send] = field(default_factory=dict)  # as far as the owner knows
    hanging: dict[int, tuple[float, Send]] = field(default_factory=dict)  # by batch, with its start
    last_arrival: float = 0.0
    is_lost: bool = False
    is_given_up: bool = False


class CallWorld:
    """One seed. `fired` counts the faults that really happened, and what the owner did about them."""

    def __init__(self, seed: int, owner_type: type[Owner] = Owner) -> None:
        self.fired: Counter[str] = Counter()
        self._random = child_random(seed, "calls")
        self._rates = {fault: self._random.choice((0.0, 0.02, 0.1)) for fault in FAULTS}
        policy = Policy(
            batches_per_slot=self._random.randint(1, 2),
            tries_alone=self._random.randint(1, 3),
            max_runtime_s=self._random.choice((None, LIMIT_S)),
            resubmits=self._random.random() < 0.7,
        )
        self._policy = policy
        self._waits_when_alone = self._random.random() < 0.3
        self._ring_size = 0  # the sites at the last quorum, or more
        self._owner = owner_type(policy, self._may_start)
        self._owner.max_workers = self._random.choice((None, None, 1, 3))
        self._futures: dict[Call, _Future] = {}
        self._sites: list[_Site] = []
        self._program = 0
        self._forgotten: list[int] = []
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()
        self._now = 0.0
        self._heard_at = 0.0

    def run(self) -> None:
        """Raise `Violation` if the owner breaks a promise."""
        for _ in range(self._random.randint(1, 4)):
            self._after(self._random.random(), self._add_site)
        for _ in range(6):
            self._after(self._random.uniform(0, HEAL_AT_S), self._submit_burst)
        for _ in range(MAX_STEPS):
            if self._now > self._heard_at + MAX_SILENCE_S:
                break
            if self._agenda and self._agenda[0][0] <= self._owner.next_deadline:
                self._now, _, action = heappop(self._agenda)
                action()
            elif self._owner.next_deadline < inf:
                self._now = max(self._now, self._owner.next_deadline)
            else:
                break
            self._look_for_quorum()
            for effect in self._owner.advance(self._now):
                self._perform(effect)
        self._require(all(future.has_ended for future in self._futures.values()), "every call ends")
        self._require(self._owner.is_idle and self._owner.next_deadline == inf, "the owner comes to rest")
        replaced = {call.program for call in self._futures} - {self._program}
        self._require(sorted(self._forgotten) == sorted(replaced), "each old program is forgotten once")

    def _require(self, holds: bool, promise: str) -> None:
        if not holds:
            raise Violation(f"at {self._now:.3f} s: {promise}")

    def _after(self, delay_s: float, action: Callable[[], None]) -> None:
        heappush(self._agenda, (self._now + delay_s, next(self._order), action))

    def _strikes(self, fault: str) -> bool:
        strikes = self._now < HEAL_AT_S and self._random.random() < self._rates[fault]
        if strikes:
            self.fired[fault] += 1
        return strikes

    def _look_for_quorum(self) -> None:
        present = sum(not site.is_given_up for site in self._sites)
        self._ring_size = max(self._ring_size, present)
        needs_none = self._policy.resubmits and not self._waits_when_alone
        if needs_none or 2 * present > self._ring_size:
            self._ring_size = present
            for future in self._futures.values():
                future.is_held = False

    # -- the user's program ------------------------------------------------------------------------------

    def _submit_burst(self) -> None:
        self._program += self._random.randint(0, 1)
        for _ in range(self._random.choice((1, 5, 40))):
            call = Call(program=self._program, function=self._random.choice("fg"))
            takes_s = self._random.uniform(0.2, 5) if self._strikes("slow call") else 0.001
            if self._policy.max_runtime_s and self._strikes("hang"):
                takes_s = inf
            answer = b"%d" % len(self._futures)
            self._futures[call] = _Future(answer, takes_s, self._strikes("killer"), self._strikes("hungry"))
            self._owner.submit(call)
            if self._strikes("cancelled"):
                self._after(self._random.uniform(0, 0.1), partial(self._cancel, self._futures[call]))

    def _cancel(self, future: _Future) -> None:
        future.is_cancelled = not future.is_started

    def _may_start(self, call: Call) -> bool:
        future = self._futures[call]
        future.is_started = not future.is_cancelled
        return future.is_started

    def _end(self, call: Call) -> _Future:
        future = self._futures[call]
        self._require(not future.has_ended, "a call ends once")
        future.has_ended = True
        return future

    def _may_fail(self, call: Call) -> bool:
        future = self._futures[call]
        if future.kills or future.is_hungry:
            return True
        has_fit_site = any(not (site.flaw or site.has_refused or site.is_lost) for site in self._sites)
        has_met_flaw = any(self._sites[site].flaw for site, _ in call.failures)
        return has_met_flaw and not has_fit_site

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Send():
                self._take_batch(self._sites[effect.site], effect)
            case Recall():
                self._after(0.01, partial(self._give_back, self._sites[effect.site], effect.batch))
            case Stop():
                self._after(0.01, partial(self._stop, self._sites[effect.site], effect))
            case Settle():
                for call, outcome in effect.outcomes:
                    future = self._end(call)
                    self._require(future.answer == outcome.value, "a call gets its own outcome")
                    if outcome.kind != RETURNED:
                        self._require(self._may_fail(call), "a call moves to a site with enough memory")
            case Fail():
                self._end(effect.call)
                if isinstance(effect.cause, Died):
                    self._require(self._may_fail(effect.call), "a killer fails alone")
                if isinstance(effect.cause, Overdue):
                    self.fired["overdue"] += 1
                    future = self._futures[effect.call]
                    has_crashed = "crashed" in effect.cause.death.reason
                    self._require(future.takes_s == inf or has_crashed, "only a call that hangs is overdue")
            case Warn() if "peers answer" in effect.text:
                self.fired["held"] += 1
            case Warn():
                site = self._sites[int(effect.text.split()[-1])]
                self._require(bool(site.flaw) or site.has_refused, "a warning names an unfit site")
            case Drop():
                self._require(self._end(effect.call).is_cancelled, "only cancelled calls are dropped")
            case Forget():
                self._forgotten.append(effect.program)
            case _:
                assert_never(effect)

    # -- sites -------------------------------------------------------------------------------------------

    def _add_site(self) -> None:
        flaw = self._random.choice(FLAWS) if self._random.random() < 0.2 else ""
        site = _Site(len(self._sites), self._random.randint(1, 3), flaw)
        self._sites.append(site)
        self._owner.receive(SiteReady(site.number, site.free_slots, self._waits_when_alone), self._now)

    def _take_batch(self, site: _Site, send: Send) -> None:
        site.unended[send.batch] = send
        batches = sum(len(other.unended) for other in self._sites)
        programs = {call.program for call in send.calls}
        self._require(batches <= (self._owner.max_workers or inf), "max_workers bounds the batches")
        self._require(len(programs) == 1 and programs.isdisjoint(self._forgotten), "a batch has its program")
        is_held = any(self._futures[call].is_held for call in send.calls)
        self._require(not is_held, "a lost call waits for a quorum")
        if self._strikes("refused"):
            site.has_refused = True
            self._report(site, Refused(site.number, send.batch, f"site {site.number}"))
            return
        site.queue.append(send)
        if site.free_slots and self._strikes("busy"):  # another job takes the slot
            site.free_slots -= 1
            self._after(self._random.uniform(0, 3), partial(self._free_slot, site))
        self._begin_batches(site)

    def _give_back(self, site: _Site, batch: int) -> None:
        for send in list(site.queue):
            if send.batch == batch:
                self.fired["recalled"] += 1
                site.queue.remove(send)
                self._report(site, Ended(batch))

    def _stop(self, site: _Site, stop: Stop) -> None:
        """Any other batch has ended within the limit, whatever the owner has heard of it."""
        if stop.batch in site.hanging:
            began_at, send = site.hanging.pop(stop.batch)
            self._require(self._now >= began_at + stop.limit_s, "the wait for a slot does not count")
            self._allow_another_run(send)
            self._report(site, Died(stop.batch, f"it was stopped on {site.number}"))
            self._free_slot(site)

    def _free_slot(self, site: _Site) -> None:
        site.free_slots += 1
        self._begin_batches(site)

    def _begin_batches(self, site: _Site) -> None:
        while site.free_slots and site.queue:
            site.free_slots -= 1
            send = site.queue.popleft()
            timeline = self._run_batch(site, send)
            for delay_s, event in timeline:
                self._after(delay_s, partial(self._report, site, event))
            if send.batch not in site.hanging:
                self._after(timeline[-1][0], partial(self._free_slot, site))

    def _run_batch(self, site: _Site, send: Send) -> list[tuple[float, BatchEvent]]:
        timeline: list[tuple[float, BatchEvent]] = []
        if self._policy.max_runtime_s or self._random.random() < 0.5:
            timeline.append((0.0, Began(send.batch)))
        outcomes: list[Outcome] = []
        ending: BatchEvent = Ended(send.batch)
        reported = 0
        elapsed_s = 0.0
        for index, call in enumerate(send.calls):
            future = self._futures[call]
            self._require(not future.is_cancelled, "a cancelled call never runs")
            self._require(future.runs_left > 0, "a call runs again only after a death or a loss")
            future.runs_left -= 1
            elapsed_s += future.takes_s
            is_last = elapsed_s > send.budget_s
            if future.takes_s == inf and self._random.random() < 0.5:  # it holds the interpreter lock
                site.hanging[send.batch] = self._now, send
                return timeline
            if is_last:
                timeline.append((send.budget_s, Outcomes(send.batch, 0, outcomes.copy())))
                timeline.append((send.budget_s, Cut(send.batch, index + 1)))
                reported = index
            if future.takes_s == inf:
                site.hanging[send.batch] = self._now, send
                return timeline
            if site.flaw:
                self.fired[site.flaw] += 1
            if future.kills or site.flaw == "killing site":
                self._allow_another_run(send)
                return [*timeline, (elapsed_s, Died(send.batch, f"it crashed on {site.number}"))]
            if future.is_hungry or site.flaw == "small site":
                future.runs_left += 1
                outcome = Outcome(OUT_OF_MEMORY, future.answer, b"", future.takes_s)
                ending = Doubted(send.batch, index, outcome, f"it lacked memory on {site.number}")
                break
            outcomes.append(Outcome(RETURNED, future.answer, b"", future.takes_s))
            if is_last:
                break
        timeline.append((elapsed_s, Outcomes(send.batch, reported, outcomes[reported:])))
        return [*timeline, (elapsed_s, ending)]

    def _allow_another_run(self, send: Send) -> None:
        for call in send.calls:
            self._futures[call].runs_left += 1

    # -- the way back ------------------------------------------------------------------------------------

    def _report(self, site: _Site, event: BatchEvent) -> None:
        if not site.is_lost and self._strikes("lost"):
            site.is_lost = True
            self._arrive_in_order(site, self._random.uniform(0, 2), partial(self._lose, site))
            return
        delay_s = self._random.uniform(0, 2) if self._strikes("late") else 0.002
        self._arrive_in_order(site, delay_s, partial(self._deliver, site, event))

    def _arrive_in_order(self, site: _Site, delay_s: float, action: Callable[[], None]) -> None:
        site.last_arrival = max(site.last_arrival, self._now + delay_s)
        heappush(self._agenda, (site.last_arrival, next(self._order), action))

    def _deliver(self, site: _Site, event: BatchEvent | SiteLost) -> None:
        if isinstance(event, Ended | Died | Doubted | Refused):
            site.unended.pop(event.batch, None)
        self._heard_at = self._now
        self._owner.receive(event, self._now)
        if self._strikes("doubled"):
            self._after(self._random.choice((0.0, 0.1, 3.0)), partial(self._deliver, site, event))

    def _lose(self, site: _Site) -> None:
        for send in site.unended.values():
            self._allow_another_run(send)
            for index, call in enumerate(send.calls):
                if self._owner.call_at(send.batch, index) is call:
                    self._futures[call].is_held = True
        site.unended.clear()
        site.is_given_up = True
        self._deliver(site, SiteLost(site.number, "it is silent"))
        self._after(self._random.uniform(0, 2), self._add_site)
