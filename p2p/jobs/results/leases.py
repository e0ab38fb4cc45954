"""How long clients want a job's kept steps to stay, beyond the job's time to live.

A lease is a hint that each peer keeps by itself. A peer that misses one drops its copy early, and the result
replicator of another peer restores it. If all miss it, the parts are computed again.

It is stored as a segment whose attempt is the lease's end, in seconds of ring time, so that it
survives a restart and goes with the job. A lease that ended at `WAIVED_AT_S` marks a spare result, and one
that ended at `FETCHED_AT_S` a result that no longer waits for its reader; it holds the time of the fetch.

Reads and writes segments.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from mapreduce.plan import MAX_STEPS
from p2p.storage.segments import DamagedSegment
from p2p.storage.store import Store

LEASE_STAGE: Final = 3 * MAX_STEPS  # no job has so many stages
# A lease is written a little longer than was asked, so that a loop does not write one in every round.
SLACK: Final = 1.01
WAIVED_AT_S: Final = 1
FETCHED_AT_S: Final = 2


class Leases:
    """The leases on one peer. All times are ring time."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._asked_at_s: dict[str, float] = {}

    def end_s(self, job: str) -> float:
        """Return when a job's lease ends; 0 if it has none."""
        held = (covers.attempts for stage, covers in self._store.held(job) if stage == LEASE_STAGE)
        return float(max((attempt for attempts in held for attempt in attempts), default=0))

    def idle_s(self, job: str, now_s: float) -> float:
        """Return how long ago this process has last extended a job's lease; -1 if it has not."""
        return max(0.0, now_s - self._asked_at_s[job]) if job in self._asked_at_s else -1.0

    def extend(self, job: str, now_s: float, keep_s: float) -> None:
        """Have a job stay for at least `keep_s`."""
        self._asked_at_s[job] = now_s
        if self.end_s(job) < now_s + keep_s:
            fetched_at_s = self.fetched_at_s(job)
            self._store.drop(job, (LEASE_STAGE,))
            self._put(job, int(now_s + SLACK * keep_s) + 1)
            if fetched_at_s is not None:
                self.note_fetch(job, fetched_at_s)

    def waive(self, job: str) -> None:
        """Record that a job's result is spare."""
        if self.end_s(job) <= FETCHED_AT_S:
            self._put(job, WAIVED_AT_S)

    def is_waived(self, job: str) -> bool:
        """Whether `waive` was called for a job, also before a restart."""
        return self._store.holds(job, LEASE_STAGE, WAIVED_AT_S)

    def note_fetch(self, job: str, now_s: float) -> None:
        """Record when a job's result was first fetched."""
        self._put(job, FETCHED_AT_S, b"%d" % now_s)

    def fetched_at_s(self, job: str) -> float | None:
        """Return the time that `note_fetch` has recorded, if any."""
        with suppress(DamagedSegment, OSError, ValueError):
            if located := self._store.find(job, LEASE_STAGE, FETCHED_AT_S):
                return float(self._store.read(located))
        return None

    def is_fetched(self, job: str) -> bool:
        """Whether `note_fetch` was called for a job, also before a restart."""
        return self._store.holds(job, LEASE_STAGE, FETCHED_AT_S)

    def forget(self, job: str) -> None:
        """A job has expired."""
        self._asked_at_s.pop(job, None)

    def _put(self, job: str, end_s: int, data: bytes = b"") -> None:
        if not self._store.holds(job, LEASE_STAGE, end_s):
            with suppress(OSError):  # a full disk
                self._store.put(job, LEASE_STAGE, 0, end_s, data, waits=False)
