"""The calls that wait for a slot, and how many of them make a batch.

A batch holds as many calls as fit into its time, by what the same function has taken so far. An unknown
function gets a batch for each call. Calls leave in order, so a worker seldom changes its program.

Calls that avoid the same sites wait in a *lane* of their own, so they hold up no call that could go there.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

MAX_BATCH_BYTES = 4 << 20
MAX_BATCH_FILES = 16
MAX_FUNCTIONS = 1024  # beyond this, the oldest is measured anew
GROWTH = 16  # a batch has at most so many calls for each that was measured


@dataclass(slots=True, eq=False, kw_only=True)
class Call:
    """What scheduling needs to know of a call.

    Attributes:
        function: what its time is filed under.
        files: its large values.
        runs_alone: it shares no batch, because it may kill its process or machine.
        failures: the site and the reason, for each time that it died alone or its outcome was doubted.
        avoids: those sites, and others that are no better.
        began_on: the last of those sites that could at least begin it.
        is_urgent: other calls may wait for it, so its retry runs alone, and waits for no slot.
        losses: how often its site was lost.
        recalls: how often it was taken back before it began.
    """

    program: int
    function: Hashable
    size_bytes: int = 0
    files: Sequence[str] = ()
    runs_alone: bool = False
    failures: tuple[tuple[int, str], ...] = ()
    avoids: frozenset[int] = frozenset()
    began_on: int | None = None
    is_urgent: bool = False
    losses: int = 0
    recalls: int = 0


class _Timing(NamedTuple):
    call_s: float
    measured: int


_UNKNOWN = _Timing(0.0, 0)


class WaitingCalls:
    """The queue of an executor's calls. Like that of `ProcessPoolExecutor`, it has no bound."""

    def __init__(self) -> None:
        self._calls: deque[Call] = deque()
        self.urgent: deque[Call] = deque()
        self._lanes: dict[tuple[int, frozenset[int]], deque[Call]] = {}  # by program and avoided sites
        self._timings: dict[Hashable, _Timing] = {}

    def __len__(self) -> int:
        return len(self.urgent) + len(self._calls) + sum(map(len, self._lanes.values()))

    def __bool__(self) -> bool:
        return bool(self._calls or self.urgent or self._lanes)

    def heads(self) -> list[Call]:
        """Return the calls that can begin a batch, with those that have failed first."""
        heads = list(self.urgent)
        for queue in (*self._lanes.values(), self._calls):
            if queue:
                heads.append(queue[0])
        return heads

    def add(self, call: Call) -> None:
        """Queue a new call."""
        self._calls.append(call)

    def put_back(self, calls: Sequence[Call]) -> None:
        """Queue calls ahead of all new ones."""
        for call in reversed(calls):
            if call.is_urgent:
                self.urgent.append(call)
            elif call.avoids:
                self._lanes.setdefault((call.program, call.avoids), deque()).append(call)
            else:
                self._calls.appendleft(call)

    def remove(self, is_chosen: Callable[[Call], bool]) -> list[Call]:
        """Take calls out of the queue."""
        calls = list(chain(self.urgent, *self._lanes.values(), self._calls))
        self.urgent.clear()
        self._lanes.clear()
        self._calls.clear()
        self.put_back([call for call in calls if not is_chosen(call)])
        return list(filter(is_chosen, calls))

    def measure(self, function: Hashable, times_s: Sequence[float]) -> None:
        """Note how long calls have taken. The estimate rises at once, and falls by halves."""
        before = self._timings.pop(function, _UNKNOWN)
        call_s = max(sum(times_s) / len(times_s), before.call_s / 2)
        self._timings[function] = _Timing(call_s, before.measured + len(times_s))
        if len(self._timings) > MAX_FUNCTIONS:
            del self._timings[next(iter(self._timings))]

    def take_batch(self, first: Call, max_calls: int, budget_s: float) -> list[Call]:
        """Take one of the `heads`, and the calls that fit behind it."""
        if first.is_urgent:
            self.urgent.remove(first)
            return [first]
        if first.avoids:
            lane = first.program, first.avoids
            self._lanes[lane].popleft()
            if not self._lanes[lane]:
                del self._lanes[lane]
            return [first]
        batch = [self._calls.popleft()]
        if first.runs_alone:
            return batch
        total_s = cost_s = self._cost_s(first, budget_s)
        size_bytes = first.size_bytes
        files = set(first.files)
        while self._calls and len(batch) < max_calls:
            call = self._calls[0]
            if call.function != batch[-1].function:
                cost_s = self._cost_s(call, budget_s)
            total_s += cost_s
            is_full = total_s > budget_s or size_bytes > MAX_BATCH_BYTES or len(files) > MAX_BATCH_FILES
            if is_full or call.runs_alone or call.program != first.program:
                break
            batch.append(self._calls.popleft())
            size_bytes += call.size_bytes
            files.update(call.files)
        return batch

    def _cost_s(self, call: Call, budget_s: float) -> float:
        timing = self._timings.get(call.function)
        if timing is None:
            return budget_s
        return max(timing.call_s, budget_s / (GROWTH * timing.measured))
