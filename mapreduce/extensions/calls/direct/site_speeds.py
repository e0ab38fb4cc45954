"""How fast each site runs calls, and how many batches it may therefore hold.

Theory
------
A call cannot move once it has begun. So a slow site lengthens a run whenever it begins a call that outlasts
all the work that is left for the faster ones. Its *depth* says how many batches it may hold for each slot:
as many as it would finish before the faster sites have finished everything else. That is the full depth for
most of a run, then 1, and 0 for the last calls.

Calls differ too, and their times are unknown beforehand. So each time is compared with recent ones of the
same function on all sites, in logarithms. A site is *slow* only if its mean stands out from that noise, and
the more calls differ, the earlier it stops. Near the end, a batch is not sent ahead to a site that is
unmeasured or may be slow, nor to any if calls are long. That costs only a round trip for each call.

*No call waits for ever beside an idle slot.* The faster sites may be held by other jobs, or their calls may
wait for the one that is held back. So a depth of 0 lasts only as long after the last progress as a call would
take on that site. Old measurements fade, so a site that gets no calls is tried again.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from math import exp, inf, log, sqrt
from typing import NamedTuple

MAX_FUNCTIONS = 1024
SHORTEST_S = 1e-6
LEVEL_CALLS = 16  # a function's usual time follows so many of its last calls
MEMORY_ROUNDS = 16  # a measurement fades while each slot runs so many calls
MIN_SLOWNESS = 1.2  # a smaller difference is not worth an idle slot
STANDARD_ERRORS = 1.5
LAST_ROUNDS = 8  # a site four times slower needs so many for a batch and the one behind it
SHORT_CALL_S = 0.25  # beside longer calls, a round trip matters ever less
MAX_CAUTION = 3.0
MIN_PATIENCE_S = 1.0


class SiteLoad(NamedTuple):
    """A site, its usable slots, and the batches that it holds."""

    site: int
    slots: int
    batches: int


class Outlook(NamedTuple):
    """The calls that wait or run; see `mapreduce.extensions.calls.direct.owner` for the rest."""

    calls_left: int
    is_fed: bool
    progress_at: float


class SpeedVerdict(NamedTuple):
    """How many batches a site may hold for each slot, and until when a depth of 0 holds without progress."""

    depth: int
    is_slow: bool = False
    until: float = inf


@dataclass(slots=True)
class _Mean:
    value: float = 0.0
    weight: float = 0.0

    def add(self, sample: float, max_weight: float = inf) -> None:
        self.weight = min(self.weight + 1, max_weight)
        self.value += (sample - self.value) / self.weight


class SiteSpeeds:
    """The speeds of one executor's sites. A site that holds up no call gets `full_depth`."""

    def __init__(self, full_depth: int) -> None:
        self._full_depth = full_depth
        self._levels: dict[Hashable, _Mean] = {}  # the logarithm of a call's time, by function
        self._excess: dict[int, _Mean] = {}  # over those levels, by site
        self._variance = _Mean()  # within a site
        self._unfaded = 0
        self._usual_s = 0.0  # of the function that was measured last
        self._last_call_s = 0.0

    def measure(self, site: int, function: Hashable, call_s: float) -> None:
        """Note how long a call has taken, or each of a batch on average."""
        sample = log(max(call_s, SHORTEST_S))
        level = self._levels.pop(function, None) or _Mean()
        if level.weight:
            excess = self._excess.setdefault(site, _Mean())
            if excess.weight:
                self._variance.add((sample - level.value - excess.value) ** 2, 4 * LEVEL_CALLS)
            excess.add(sample - level.value)
            self._unfaded += 1
            sample -= excess.value  # so a slow site does not raise the level
        level.add(sample, LEVEL_CALLS)
        self._levels[function] = level
        self._usual_s = exp(level.value)
        self._last_call_s = call_s
        if len(self._levels) > MAX_FUNCTIONS:
            del self._levels[next(iter(self._levels))]

    def forget(self, site: int) -> None:
        """Drop a lost site."""
        self._excess.pop(site, None)

    def usual_s(self, function: Hashable) -> float | None:
        """Return the recent time of a function's calls, if any has ended."""
        return exp(self._levels[function].value) if function in self._levels else None

    def verdicts(self, loads: Sequence[SiteLoad], outlook: Outlook, now: float) -> dict[int, SpeedVerdict]:
        """Judge the sites, which all have slots."""
        slots = sum(load.slots for load in loads)
        self._fade(slots)
        calls_left = outlook.calls_left * (2 if outlook.is_fed else 1)
        cautious = SpeedVerdict(self._full_depth if calls_left >= LAST_ROUNDS * slots else 1)
        call_s = max(self._usual_s, self._last_call_s)  # the first calls to end are the shortest
        is_worth_a_risk = outlook.is_fed or calls_left / slots >= call_s / SHORT_CALL_S
        usual = SpeedVerdict(self._full_depth) if is_worth_a_risk else cautious
        verdicts = {load.site: usual if load.site in self._excess else cautious for load in loads}
        measured = sorted((load for load in loads if load.site in self._excess), key=self._excess_of)
        fast = self._fast_site(measured)
        faster_slots = 0.0  # in slots of the fast site
        for load in measured:
            slowness = exp(self._excess_of(load) - fast.value)
            if slowness >= MIN_SLOWNESS and faster_slots:
                rounds = (calls_left - load.batches) / faster_slots
                verdict = self._of_slower(self._excess[load.site], fast, rounds, outlook.progress_at, now)
                verdicts[load.site] = verdict._replace(depth=min(verdict.depth, usual.depth))
            faster_slots += load.slots / slowness
        return verdicts

    def _of_slower(
        self, excess: _Mean, fast: _Mean, rounds: float, progress_at: float, now: float
    ) -> SpeedVerdict:
        """`rounds` is how many calls each faster slot has left."""
        noise = sqrt(self._variance.value)
        gap = excess.value - fast.value
        is_slow = gap > STANDARD_ERRORS * noise * sqrt(1 / excess.weight + 1 / fast.weight)
        rounds_of_call = exp(gap) * min(1 + noise, MAX_CAUTION)
        until = progress_at + max(rounds_of_call * self._usual_s, MIN_PATIENCE_S)
        if is_slow and rounds < rounds_of_call and now < until:
            return SpeedVerdict(0, is_slow, until)
        return SpeedVerdict(max(1, int(rounds / rounds_of_call)), is_slow)

    def _excess_of(self, load: SiteLoad) -> float:
        return self._excess[load.site].value

    def _fast_site(self, fastest_first: Iterable[SiteLoad]) -> _Mean:
        """Return the site at the end of the fastest third of the capacity. The very fastest was lucky."""
        capacities = [(load, load.slots * exp(-self._excess_of(load))) for load in fastest_first]
        missing = sum(capacity for _, capacity in capacities) / 3
        for load, capacity in capacities:
            missing -= capacity
            if missing <= 0:
                return self._excess[load.site]
        return _Mean()

    def _fade(self, slots: int) -> None:
        if not self._unfaded:
            return
        share = exp(-self._unfaded / (MEMORY_ROUNDS * slots))
        self._unfaded = 0
        for site, excess in list(self._excess.items()):
            excess.weight *= share
            if excess.weight < 0.1:
                del self._excess[site]
