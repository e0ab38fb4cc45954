"""Finds out by trial how many narrow lanes an upload needs to fill the client's link.

A lane can look narrow although the client's link is full: TCP with BBR keeps the queue in each connection's
socket, where no ping meets it. More lanes would then only delay the first tasks. So they must prove to be
faster. After each period in which a lane had to wait, the count is:

================================================  ==============================================
the period                                        next count
================================================  ==============================================
was much slower than the best one                 twice as many, for `HOLD_S`
had the best count, and twice that is not tried   twice as many
any other                                         the least that has come near the best rate
================================================  ==============================================

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from math import inf

MOST_LANES = 4
PERIOD_S = 2.0  # several windows, since acknowledgements come in bursts
HOLD_S = 6.0
NEAR_BEST = 0.8
MUCH_SLOWER = 0.7


class LaneCount:
    """The number of narrow lanes that may be busy at once."""

    def __init__(self) -> None:
        self._count = 1
        self._best_rates: dict[int, float] = {}  # bytes per second, by count
        self._period_began_at = inf
        self._period_bytes = 0
        self._has_refused = False
        self._held_until = -inf

    def allows(self, lanes: int) -> bool:
        """Whether so many may be busy."""
        self._has_refused |= lanes > self._count
        return lanes <= self._count

    def arrived(self, wire_bytes: int, now: float) -> None:
        """Count a chunk that any lane has delivered."""
        self._period_began_at = min(self._period_began_at, now)
        self._period_bytes += wire_bytes
        if now - self._period_began_at < PERIOD_S:
            return
        self._count = self._next_count(self._period_bytes / (now - self._period_began_at), now)
        self._period_began_at = now
        self._period_bytes = 0
        self._has_refused = False

    def _next_count(self, rate: float, now: float) -> int:
        self._best_rates[self._count] = max(rate, self._best_rates.get(self._count, 0.0))
        best = max(self._best_rates.values())
        enough = min(count for count, one in self._best_rates.items() if one >= NEAR_BEST * best)
        more = min(2 * self._count, MOST_LANES)
        if self._has_refused and rate < MUCH_SLOWER * best:
            self._held_until = now + HOLD_S
            return more
        if self._has_refused and self._count == enough and more not in self._best_rates:
            return more
        return self._count if now < self._held_until else enough
