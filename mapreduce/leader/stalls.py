"""Detects a stalled job. A stall is reported once, with its reason, and cleared only by progress.

Progress is a number that grows when a task is first granted or a winner is written. Beats, regranted tasks,
moved places and logged events do not count: a job with only such activity is exactly the one to report.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

__all__ = ["StallWatch"]


class StallWatch:
    """Watches one job.

    Args:
        stall_s: this much time without progress is a stall.
        now: when watching begins, in seconds.
    """

    def __init__(self, stall_s: float, now: float) -> None:
        self._stall_s = stall_s
        self._since = now
        self._progress = 0
        self._is_reported = False

    def check(self, progress: int, now: float, reason: Callable[[], str]) -> str | None:
        """Return what to announce: a stall, "" for its end, or None.

        Args:
            progress: grows whenever a task moves.
            now: in seconds.
            reason: what the job waits for, in words.
        """
        if progress != self._progress:
            was_reported, self._is_reported = self._is_reported, False
            self._progress, self._since = progress, now
            return "" if was_reported else None
        if now < self.due_at:
            return None
        self._is_reported = True
        return f"no progress for {now - self._since:.0f} s: {reason()}"

    @property
    def due_at(self) -> float:
        """When to check again, in seconds."""
        return inf if self._is_reported else self._since + self._stall_s
