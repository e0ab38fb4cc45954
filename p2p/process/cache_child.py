"""Runs the orders of `p2p.process.cache_service` in a child process, one after another.

Shell: starts and ends processes.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from mapreduce.packing.specs.spec import RingCache
from p2p.messages.deliveries import DeliveryIs
from p2p.process.deliveries import IDLE_S, DeliveryProcess

LOOK_EVERY_S = 0.05

Start = Callable[[bytes], DeliveryProcess]


class CacheChild:
    """A process that works on one cache at a time, and stays for `IDLE_S`.

    Args:
        order: It returns the packed order for a cache that is due, or None if there is nothing to do.
        ended: It is told the outcome in either case.
    """

    def __init__(
        self,
        start: Start,
        order: Callable[[RingCache, float], bytes | None],
        ended: Callable[[RingCache, DeliveryIs, float], None],
    ) -> None:
        self._start = start
        self._order = order
        self._ended = ended
        self._due: dict[RingCache, float] = {}
        self._process: DeliveryProcess | None = None
        self._running: RingCache | None = None
        self._look_at = inf

    def schedule(self, cache: RingCache, at_latest: float) -> None:
        """Make a cache due at this time, unless it is due earlier."""
        self._due[cache] = min(at_latest, self._due.get(cache, inf))

    def next_deadline(self) -> float:
        """When to be ticked again."""
        if self._running or not self._due:
            return self._look_at
        return min(self._look_at, *self._due.values())

    def tick(self, now: float) -> None:
        """Notice the end of the running order, and begin the next one that is due."""
        if self._running and self._process:
            state = self._process.answer()
            if state is None:
                self._look_at = now + LOOK_EVERY_S
                return
            cache, self._running = self._running, None
            self._look_at = now if state.error else now + IDLE_S
            self._ended(cache, state, now)
        if now >= self._look_at:
            self.close()
        for cache in sorted(self._due, key=self._due.__getitem__):
            if self._running is None and self._due[cache] <= now:
                del self._due[cache]
                self._begin(cache, now)

    def _begin(self, cache: RingCache, now: float) -> None:
        order = self._order(cache, now)
        if order is None:
            self._ended(cache, DeliveryIs(number=0), now)
            return
        try:
            if self._process is None or not self._process.resume(order):
                self.close()
                self._process = self._start(order)
        except OSError as error:
            self._ended(
                cache, DeliveryIs(number=0, error=f"it cannot start a process: {error.strerror}"), now
            )
            return
        self._running = cache
        self._look_at = now + LOOK_EVERY_S

    def close(self) -> None:
        """End the process."""
        process, self._process = self._process, None
        self._look_at = inf
        if process is not None:
            process.close()
