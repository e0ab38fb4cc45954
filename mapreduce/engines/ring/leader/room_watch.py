"""Fails a job that cannot fit on the ring, so that its outputs do not keep other work out.

Theory
------
A job *lacks room* while refusals keep arriving, none of its tasks runs, and it makes no progress. A mark of a
full disk is no evidence: the job may be slow for another reason. These count as refusals:

* a worker reports that a target had no room for an output;
* no reduce task can begin although a worker is idle, and a target had no room for its copy of a partition;
* every worker is full, and has returned a task because its input did not fit.

Meanwhile targets move, evictable data is deleted, other jobs end, and the user may free space. Failing loses
the job's work, so a job that has run for long also waits for longer. A leader that takes over begins the wait
anew.

The wait also lasts while a peer with room is awaited (`mapreduce.engines.ring.leader.absent_peers`), and
while an earlier job runs tasks, since that job frees its outputs when it ends.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.stalls import node_set
from mapreduce.errors import Cause
from mapreduce.packing.specs.spec import TaskFolder
from mapreduce.system.plain_text import seconds_text, size_text
from membership.bounds import NodeId

SHARE_OF_AGE = 0.1
QUIET_S = 10.0  # without a refusal for so long, the job waits for something else
ADVICE = "'ringreduce df' shows what takes the space: free some, raise --max-disk, or add a peer"


class RoomWatch:
    """Watches one job, which waits for room for at least `wait_s`."""

    def __init__(self, wait_s: float) -> None:
        self._wait_s = wait_s
        self._progress = 0
        self._refused_at = -inf
        self._fails_at = inf
        self._patience_s = wait_s
        self._awaited: Sequence[NodeId] = ()
        self._refused_bytes: dict[NodeId, int] = {}  # by worker

    def refused(self, worker: NodeId, size_bytes: int, now: float) -> None:
        """Some data found no room; `size_bytes` is 0 if its size is unknown."""
        self._refused_at = now
        if size_bytes:
            self._refused_bytes[worker] = size_bytes

    def earlier_job_runs(self, now: float) -> None:
        """Put the failure off by half a wait. If the earlier job finds no room either, ours fails first."""
        self._fails_at = max(self._fails_at, now + self._wait_s / 2)

    def is_over(
        self, progress: int, age_s: float, now: float, *, runs_tasks: bool, awaited: Sequence[NodeId] = ()
    ) -> bool:
        """Return whether the job has lacked room for too long. `progress` grows whenever a task moves."""
        if runs_tasks or progress != self._progress or now >= self._refused_at + QUIET_S:
            self._progress = progress
            self._fails_at = inf
            self._refused_at = -inf
            self._refused_bytes.clear()
            return False
        if self._fails_at == inf:
            self._patience_s = max(self._wait_s, SHARE_OF_AGE * age_s)
            self._fails_at = now + self._patience_s
        self._awaited = awaited
        if awaited:
            self._fails_at = now + self._patience_s
        return self._refused_at >= self._fails_at

    @property
    def waiting_for(self) -> str:
        """What the job waits for if it lacks room; else ""."""
        if self._fails_at == inf:
            return ""
        if self._awaited:
            return f"waiting for room on the ring, or for {node_set(self._awaited)} to return; {ADVICE}"
        patience = seconds_text(self._patience_s)
        return f"waiting for room on the ring (the job fails after {patience} without it); {ADVICE}"

    @property
    def refused_bytes(self) -> int:
        """The size of the outputs that wait for room."""
        return sum(self._refused_bytes.values())

    def failure(self, record: JobRecord, need: str, folder: TaskFolder | None) -> Failure:
        """Return the job's failure, with what it has stored and what it would need."""
        stages = (stage for stage in record.stages if not stage.is_dropped)
        stored_bytes = sum(winner.size_bytes for stage in stages for winner in stage.winners if winner)
        refused_bytes = self.refused_bytes
        more = f"another {size_text(refused_bytes)}" if refused_bytes else "its tasks' input"
        message = (
            f"the job does not fit on the ring: it has written {size_text(stored_bytes)}, and there was no "
            f"room for {more} for {seconds_text(self._patience_s)}. {need}"
        )
        if folder is not None and not folder.is_only_copy:
            message += "With --url-only (url_only=True), the peers keep no copy of the output. "
        kind = FailureKind.ENVIRONMENT_FAILED
        return Failure(kind=kind, message=message + ADVICE, cause=Cause.NO_ROOM)
