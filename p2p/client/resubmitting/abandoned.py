"""The jobs that a client has given up, and cancels if they return.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from math import inf

CANCEL_EVERY_S = 8.0  # a peer pursues each request for this long
MAX_CANCELLED = 16  # most never return, so only the latest are worth the messages
MAX_REMEMBERED = 1_024


class AbandonedJobs:
    """The abandoned jobs of one ring. Threads may share it: a race only repeats a request."""

    def __init__(self) -> None:
        self._cancel_at: dict[str, float] = {}  # inf once the job has ended

    def __contains__(self, job: str) -> bool:
        return job in self._cancel_at

    def add(self, job: str) -> None:
        """Give a job up."""
        self._cancel_at[job] = -inf
        for oldest in list(self._cancel_at)[:-MAX_REMEMBERED]:
            self._cancel_at.pop(oldest, None)

    def ended(self, job: str) -> None:
        """Record that a job is over."""
        if job in self._cancel_at:
            self._cancel_at[job] = inf

    def may_run(self, job: str) -> bool:
        """Whether a job is not known to be over."""
        return self._cancel_at.get(job) != inf

    def take_due(self, now: float) -> list[str]:
        """Return the jobs to cancel now."""
        open_jobs = [(job, due_at) for job, due_at in self._cancel_at.copy().items() if due_at < inf]
        due = [job for job, due_at in open_jobs[-MAX_CANCELLED:] if due_at <= now]
        self._cancel_at.update(dict.fromkeys(due, now + CANCEL_EVERY_S))
        return due
