"""Tells a job's leader when the job has run for longer than `--max-runtime` allows.

The time counts from the job's first stage, so time in the queue is excluded. The record holds that moment in
ring time, so a later leader continues the count.

The leader that opened the first stage uses its own monotonic clock and ignores corrections of ring time. A
later leader computes the deadline as soon as its ring time is confirmed.
"""

from __future__ import annotations

from math import inf


class RuntimeLimit:
    """The limit of one job.

    Args:
        limit_s: With None, the job may run for as long as it takes.

    Attributes:
        due_at: The limit is reached at this monotonic time. It is infinity while that time is unknown.
    """

    def __init__(self, limit_s: float | None) -> None:
        self.due_at = inf
        self._limit_s = limit_s

    def begin(self, now: float) -> None:
        """The first stage was opened by this leader, just now."""
        if self._limit_s is not None:
            self.due_at = now + self._limit_s

    def go_on(self, began_at_s: float, wall_offset_s: float) -> None:
        """Another leader has opened the first stage.

        Args:
            began_at_s: That happened at this ring time. It is 0.0 if no stage is open.
            wall_offset_s: Adding it to a monotonic time gives the ring time.
        """
        if self._limit_s is not None and began_at_s and self.due_at == inf:
            self.due_at = began_at_s - wall_offset_s + self._limit_s

    def end(self) -> None:
        """The job's end is decided."""
        self._limit_s = None
        self.due_at = inf

    def text(self) -> str:
        """Describe the exceeded limit."""
        assert self._limit_s is not None, "a job without a limit does not exceed it"
        return f"it ran longer than {self._limit_s:g} s, its limit (--max-runtime)"
