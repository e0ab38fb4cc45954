"""Deadlines by key, for collections that are too large to scan in every turn of the loop.

`p2p.jobs.results` uses them to schedule work for each job, such as its expiry.

A heap orders the deadlines and a dictionary says which of its entries are current. Stale entries are
discarded when they reach the top, or all at once when they outnumber the current ones.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, MutableMapping
from math import inf

EXTRA_ENTRIES = 64


class Deadlines(MutableMapping[str, float]):
    """A mapping from keys to times in seconds that finds its earliest entry in amortised O(log n)."""

    def __init__(self) -> None:
        self._times: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []

    def __getitem__(self, key: str) -> float:
        return self._times[key]

    def __setitem__(self, key: str, at: float) -> None:
        if self._times.get(key) == at:
            return
        self._times[key] = at
        heapq.heappush(self._heap, (at, key))
        if len(self._heap) > 2 * len(self._times) + EXTRA_ENTRIES:
            self._heap = sorted((time, name) for name, time in self._times.items())

    def __delitem__(self, key: str) -> None:
        del self._times[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._times)

    def __len__(self) -> int:
        return len(self._times)

    def earliest(self) -> float:
        """Return the earliest deadline; infinity if there is none."""
        heap = self._heap
        while heap and self._times.get(heap[0][1]) != heap[0][0]:
            heapq.heappop(heap)
        return heap[0][0] if heap else inf

    def pop_due(self, now: float, limit: int) -> list[str]:
        """Remove and return up to `limit` keys that are due, the earliest first."""
        due: list[str] = []
        while len(due) < limit and self.earliest() <= now:
            _, key = heapq.heappop(self._heap)
            del self._times[key]
            due.append(key)
        return due
