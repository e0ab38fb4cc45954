"""The pace of calls that overlap. Results come in bursts, so the time between two turns says nothing."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

__all__ = ["WindowPace"]

ROUNDS = 4  # so many times `in_flight` calls count as recent
LEAST_CALLS = 64  # so that the rare slow ones are among them


class _Returned(NamedTuple):
    began_at: float
    took_s: float
    rows: int


class WindowPace:
    """Follows the recent calls of a window with so many in flight. Stored results are no calls."""

    def __init__(self, in_flight: int) -> None:
        self._in_flight = in_flight  # The window has at most so many calls at once.
        # These calls have succeeded last.
        self._recent: deque[_Returned] = deque(maxlen=max(LEAST_CALLS, ROUNDS * in_flight))

    def returned(self, began_at: float, now: float, rows: int) -> None:
        """A call for so many rows has succeeded."""
        self._recent.append(_Returned(began_at, now - began_at, rows))

    @property
    def row_s(self) -> float:
        """How long the window has lately taken for a row, with all its waits; 0 before `in_flight` calls."""
        if len(self._recent) < self._in_flight:
            return 0.0
        first, last = self._recent[0], self._recent[-1]
        return (last.began_at + last.took_s - first.began_at) / max(1, sum(one.rows for one in self._recent))

    def saved_s(self, rows: float, oldest_s: float) -> float:
        """Return how much sooner so many rows end if one more share takes half of them.

        First the window must drain. Its threads then idle from the end of a usual call to that of the
        slowest.

        Args:
            oldest_s: The oldest running call has taken this long so far.
        """
        times_s = [one.took_s for one in self._recent] or [0.0]
        idle_s = max(oldest_s, *times_s) - sum(times_s) / len(times_s) / 2
        return rows * self.row_s / 2 - idle_s
