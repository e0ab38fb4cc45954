"""The pace of calls that overlap. Results come in bursts, so the time between two turns says nothing."""

from __future__ import annotations

from collections import deque

ROUNDS = 4  # so many times `in_flight` calls count as recent
LEAST_CALLS = 64  # so that the rare slow ones are among them


class WindowPace:
    """Follows the recent calls of a window with so many in flight. Stored results are no calls."""

    def __init__(self, in_flight: int) -> None:
        self._in_flight = in_flight  # The window has at most so many calls at once.
        # Of the calls that have succeeded last. Each check adds up thousands, so they are plain numbers.
        most = max(LEAST_CALLS, ROUNDS * in_flight)
        self._began_at: deque[float] = deque(maxlen=most)  # Their starts.
        self._took_s: deque[float] = deque(maxlen=most)  # Their durations.
        self._rows: deque[int] = deque(maxlen=most)  # Their sizes.

    def returned(self, began_at: float, now: float, rows: int) -> None:
        """A call for so many rows has succeeded."""
        self._began_at.append(began_at)
        self._took_s.append(now - began_at)
        self._rows.append(rows)

    @property
    def row_s(self) -> float:
        """How long the window has lately taken for a row, with all its waits; 0 before `in_flight` calls."""
        if len(self._rows) < self._in_flight:
            return 0.0
        return (self._began_at[-1] + self._took_s[-1] - self._began_at[0]) / max(1, sum(self._rows))

    def saved_s(self, rows: float, oldest_s: float) -> float:
        """Return how much sooner so many rows end if one more share takes half of them.

        First the window must drain. Its threads then idle from the end of a usual call to that of the
        slowest.

        Args:
            oldest_s: The oldest running call has taken this long so far.
        """
        times_s = self._took_s or [0.0]
        idle_s = max(oldest_s, *times_s) - sum(times_s) / len(times_s) / 2
        return rows * self.row_s / 2 - idle_s
