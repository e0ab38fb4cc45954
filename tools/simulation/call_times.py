"""How long the owner of calls takes for 30 s of work on four peers, of which one may be slow.

    python -m tools.simulation.call_times [SEEDS]

Nothing fails here; `tools.simulation.calls` has the faults. Each figure is the time of a run over its
*bound*: all work divided by the speed of all slots, or the longest item on a fast slot if that is more. No
schedule beats the bound, and with few or uneven items none may reach it.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count, product
from math import ceil, inf
from statistics import median

from mapreduce.extensions.calls.call_mapper import RETURNED, Outcome
from mapreduce.extensions.calls.choice import ON_RING
from mapreduce.extensions.calls.direct.decisions import Recall, Send, Settle
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import BatchEvent, Began, Ended, Outcomes, SiteReady
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.pool import CHUNKS_PER_WORKER_ELSEWHERE
from tools.simulation.chance import child_random

WORK_S = 30.0
SLOTS = 4


@dataclass(frozen=True, kw_only=True)
class Run:
    """A script and its ring.

    Attributes:
        way: "map" has the default chunks of `Pool.map`, and "submit" a call for each item. "feed" keeps two
            calls for each slot unfinished, as joblib does.
        is_uneven: an item takes between a fifth and nine fifths of the mean.
        slowness: of each peer.
    """

    items: int
    way: str = "map"
    is_uneven: bool = False
    slowness: tuple[float, ...] = (1, 1, 1, 3)
    round_trip_s: float = 0.06


@dataclass
class _Peer:
    slowness: float
    free_slots: int = SLOTS
    queue: deque[Send] = field(default_factory=deque)


class TimedWorld:
    """One run with one seed."""

    def __init__(self, run: Run, seed: int, owner_type: type[Owner] = Owner) -> None:
        random = child_random(seed, "call times")
        self._run = run
        self._peers = [_Peer(slowness) for slowness in random.sample(run.slowness, len(run.slowness))]
        slots = SLOTS * len(self._peers)
        shares = [random.uniform(0.2, 1.8) if run.is_uneven else 1.0 for _ in range(run.items)]
        unit_s = WORK_S * slots / sum(shares)
        speed = sum(SLOTS / slowness for slowness in run.slowness)
        self._bound_s = max(WORK_S * slots / speed, max(shares) * unit_s * min(run.slowness))
        length = ceil(run.items / (CHUNKS_PER_WORKER_ELSEWHERE * slots)) if run.way == "map" else 1
        self._times_s = {
            Call(program=0, function="f"): sum(shares[start : start + length]) * unit_s
            for start in range(0, run.items, length)
        }
        self._unsubmitted = deque(self._times_s)
        self._unfinished = len(self._times_s)
        self._owner = owner_type(ON_RING, lambda _: True)
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()
        self._now = 0.0

    def times_the_bound(self) -> float:
        """Run all calls."""
        for site in range(len(self._peers)):
            self._owner.receive(SiteReady(site, SLOTS), 0.0)
        self._submit(2 * self._owner.slots if self._run.way == "feed" else len(self._unsubmitted))
        while True:
            for effect in self._owner.advance(self._now):
                if isinstance(effect, Send):
                    self._after(self._run.round_trip_s / 2, partial(self._take, effect))
                elif isinstance(effect, Recall):
                    self._after(self._run.round_trip_s / 2, partial(self._give_back, effect))
                elif isinstance(effect, Settle):
                    self._unfinished -= len(effect.outcomes)
                    self._after(0.001, partial(self._submit, len(effect.outcomes)))
            if not self._unfinished:
                return self._now / self._bound_s
            if self._agenda and self._agenda[0][0] <= self._owner.next_deadline:
                self._now, _, action = heappop(self._agenda)
                action()
            else:
                assert self._owner.next_deadline < inf, "every call ends"
                self._now = max(self._now, self._owner.next_deadline)

    def _after(self, delay_s: float, action: Callable[[], None]) -> None:
        heappush(self._agenda, (self._now + delay_s, next(self._order), action))

    def _submit(self, calls: int) -> None:
        for _ in range(min(calls, len(self._unsubmitted))):
            self._owner.submit(self._unsubmitted.popleft())

    def _report(self, *events: BatchEvent) -> None:
        def deliver() -> None:
            for event in events:
                self._owner.receive(event, self._now)

        self._after(self._run.round_trip_s / 2, deliver)

    def _take(self, send: Send) -> None:
        peer = self._peers[send.site]
        peer.queue.append(send)
        self._begin_next(peer)

    def _give_back(self, recall: Recall) -> None:
        queue = self._peers[recall.site].queue
        for send in [send for send in queue if send.batch == recall.batch]:
            queue.remove(send)
            self._report(Ended(send.batch))

    def _begin_next(self, peer: _Peer) -> None:
        if not peer.free_slots or not peer.queue:
            return
        peer.free_slots -= 1
        send = peer.queue.popleft()
        self._report(Began(send.batch))
        outcomes = []
        elapsed_s = 0.0
        for call in send.calls:
            outcomes.append(Outcome(RETURNED, b"", b"", self._times_s[call] * peer.slowness))
            elapsed_s += outcomes[-1].took_s
            if elapsed_s > send.budget_s:
                break
        self._after(elapsed_s, partial(self._finish, peer, send.batch, outcomes))

    def _finish(self, peer: _Peer, batch: int, outcomes: list[Outcome]) -> None:
        self._report(Outcomes(batch, 0, outcomes), Ended(batch))
        peer.free_slots += 1
        self._begin_next(peer)


def main(seeds: int) -> None:
    """Print the median and the worst of some seeds."""
    scripts = [("map", 48), ("map", 100), ("map", 200), ("map", 10_000), ("submit", 10_000), ("feed", 400)]
    print(f"{'way':8}{'items':>7}  {'work':8}{'equal peers':>16}{'one is 3x slower':>20}")
    for (way, items), is_uneven in product(scripts, (False, True)):
        row = f"{way:8}{items:7,}  {'uneven' if is_uneven else 'even':8}"
        for slowness, width in (((1, 1, 1, 1), 16), ((1, 1, 1, 3), 20)):
            run = Run(items=items, way=way, is_uneven=is_uneven, slowness=slowness)
            needs_seeds = is_uneven and items < 1000  # many items even out
            ratios = [TimedWorld(run, seed).times_the_bound() for seed in range(seeds if needs_seeds else 1)]
            row += f"{median(ratios):.2f} ({max(ratios):.2f})".rjust(width)
        print(row)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 10)
