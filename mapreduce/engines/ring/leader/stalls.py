"""Detects, for a job's leader, that the job makes no progress.

A stall is reported once, with its reason, and cleared only by progress.
Progress is a number that grows when a task is first granted, a running attempt advances, or a winner is
written. Beats, regranted tasks, moved targets and logged events do not count: a job with only such activity
is exactly the one to report.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf

from mapreduce.system.plain_text import job_list
from membership.bounds import NodeId


class StallWatch:
    """Watches one job.

    Args:
        stall_s: A job has stalled after this long without progress.
    """

    def __init__(self, stall_s: float, now: float) -> None:
        self._stall_s = stall_s
        self._since = now
        self._progress = 0
        self._unserved = ""
        self._named_jobs: set[str] = set()
        self._is_reported = False

    def check(self, progress: int, unserved: str, now: float, reason: Callable[[], str]) -> str | None:
        """Return what to announce: a stall, "" for its end, or None.

        Args:
            progress: This number grows whenever a task advances.
            unserved: If no peer may run some task, this text says so. It is announced at once.
            reason: It returns a text that says what the job waits for.
        """
        stall_news = self._check_progress(progress, now, reason)
        if unserved != self._unserved:
            self._unserved = unserved
            return unserved
        if unserved:  # already announced, and it says more than "no progress" would
            return None
        return stall_news

    def _check_progress(self, progress: int, now: float, reason: Callable[[], str]) -> str | None:
        """Return the text of a stall that begins now, "" if a reported stall ends, or else None."""
        if progress != self._progress:
            was_reported = self._is_reported
            self._progress = progress
            self._since = now
            self._is_reported = False
            return "" if was_reported else None
        if now >= self.due_at:
            self._is_reported = True
            return f"no progress for {now - self._since:.0f} s: {reason()}"
        return None

    def about_others(self, stalled_jobs: Iterable[str]) -> str:
        """Return a line about other jobs whose stalled tasks hold slots; "" if all were named before."""
        new = sorted(set(stalled_jobs) - self._named_jobs)
        if not new:
            return ""
        self._named_jobs.update(new)
        return f"tasks of {job_list(new)} hold slots and report no progress; see 'ringreduce status ID'"

    @property
    def due_at(self) -> float:
        """When to check again, in seconds."""
        return inf if self._is_reported else self._since + self._stall_s


def node_set(nodes: Iterable[NodeId]) -> str:
    """Return peers' ids as text: "{a, b}"."""
    return "{" + ", ".join(nodes) + "}"
