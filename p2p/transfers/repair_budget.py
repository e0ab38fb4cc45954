"""The rate limit for repairs, which leaves disk and network capacity to jobs.

A token bucket that holds one second's worth of bytes. The last read may overdraw it; the next then waits
until the deficit is refilled.
"""

from __future__ import annotations

from math import inf
from typing import Final

REPAIR_BYTES_PER_S: Final = 64 << 20


class RepairBudget:
    """The bytes that repairs may read now. The caller passes the time, in seconds."""

    def __init__(self) -> None:
        self._left_bytes = float(REPAIR_BYTES_PER_S)
        self._grown_at = -inf

    def has_room(self, now: float) -> bool:
        """Whether another piece may be read."""
        grown_s = max(0.0, min(1.0, now - self._grown_at))
        self._grown_at = now
        self._left_bytes = min(float(REPAIR_BYTES_PER_S), self._left_bytes + grown_s * REPAIR_BYTES_PER_S)
        return self._left_bytes > 0

    def spend(self, size_bytes: int) -> None:
        """Deduct bytes that were read."""
        self._left_bytes -= size_bytes

    def take(self, size_bytes: int, now: float) -> bool:
        """Deduct these bytes if there is room; otherwise return False."""
        if not self.has_room(now):
            return False
        self.spend(size_bytes)
        return True
