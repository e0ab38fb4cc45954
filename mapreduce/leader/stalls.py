"""Detects a stalled job, and says what it waits for.

A stall is reported once, with its reason, and cleared only by progress.
Progress is a number that grows when a task is first granted, a running attempt advances, or a winner is
written. Beats, regranted tasks, moved places and logged events do not count: a job with only such activity is
exactly the one to report.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from math import inf

from mapreduce.leader.inventories import Inventories
from mapreduce.leader.stage_run import StageRun
from membership.view import NodeId

__all__ = ["StallWatch", "node_set", "waiting_for"]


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


def waiting_for(
    run: StageRun | None,
    inventories: Inventories,
    *,
    is_gathering: bool,
    quorum_missing: Sequence[NodeId],
    disk_errors: str | None,
) -> str:
    """Return what a job waits for, in words.

    Args:
        run: its running stage; None until the leader's takeover is chosen.
        quorum_missing: the silent members of its group, if it lacks a quorum.
        disk_errors: why no peer accepts copies, as far as known; None if some peer does.
    """
    if quorum_missing:
        return f"waiting for a quorum: {node_set(quorum_missing)} do not answer"
    if run is None:
        return "waiting for the job's group to agree on a leader"
    if is_gathering:
        return f"waiting for {node_set(inventories.silent)} to report their outputs"
    if inventories.missed:
        return f"waiting for copies of {inventories.missed} outputs that no peer holds"
    if disk_errors is None:
        return run.waiting_for("")
    return run.waiting_for("; no peer takes copies" + (f" ({disk_errors})" if disk_errors else ""))


def node_set(nodes: Iterable[NodeId]) -> str:
    """Return peers' ids as text: "{a, b}"."""
    return "{" + ", ".join(nodes) + "}"
