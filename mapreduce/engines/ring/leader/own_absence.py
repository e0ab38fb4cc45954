"""Keeps a leader that has slept, or is cut off, from granting all tasks again to its own worker.

To such a leader all others seem silent. So in a step with a limit or without backups, a lease expires only
just after a proposal was chosen, which shows that a majority still follows this leader. It asks for one a
beat ahead, so the tasks of a worker that is really gone wait no longer.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.task_pool import TaskPool


@dataclass(slots=True)
class OwnAbsence:
    """The doubt of one leader.

    Attributes:
        needs_proposal: The leader is to propose now, even without a change.
    """

    _config: JobsConfig
    needs_proposal: bool = False
    _chosen_at: float = -inf

    def chosen(self, now: float) -> None:
        """A proposal of this leader was chosen."""
        self._chosen_at = now
        self.needs_proposal = False

    def is_possible(self, pool: TaskPool, now: float) -> bool:
        """Call this each beat. Return whether leases are over for which the leader may be to blame."""
        beat_s, lease_s = self._config.beat_s, self._config.lease_s
        silent_s = now - min((attempt.mentioned_at for attempt in pool.attempts.values()), default=now)
        self.needs_proposal = silent_s > lease_s - beat_s
        return silent_s > lease_s and now - self._chosen_at > 2 * beat_s
