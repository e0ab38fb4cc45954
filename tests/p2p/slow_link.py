"""A connection of a given speed that loses nothing and keeps the order, on a clock that the test turns."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Any

MBIT = 125_000  # bytes per second


class SlowLink:
    """One direction. `carried` counts bytes, and `longest_wait_s` is the longest time in its queue."""

    def __init__(self, bytes_per_s: float, delay_s: float = 0.005) -> None:
        self.bytes_per_s, self.delay_s = bytes_per_s, delay_s
        self.carried = 0
        self.longest_wait_s = self.free_at = 0.0
        self._queue: deque[tuple[float, Any]] = deque()

    def send(self, message: Any, size_bytes: int, now: float) -> None:
        self.carried += size_bytes
        self.free_at = max(self.free_at, now) + size_bytes / self.bytes_per_s
        self.longest_wait_s = max(self.longest_wait_s, self.free_at - now)
        self._queue.append((self.free_at + self.delay_s, message))

    def arrived(self, now: float) -> Iterator[Any]:
        while self._queue and self._queue[0][0] <= now:
            yield self._queue.popleft()[1]
