"""The outputs of one job that a target has refused for lack of room.

They stay in working files, so the worker begins no further task of the job: each would take more of the
host's reserve. The leader decides how long the job waits (`mapreduce.engines.ring.leader.room_watch`).
"""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.engines.ring.worker.held import HeldAttempts
from membership.bounds import NodeId


class RefusedOutputs:
    """The refusals that concern the attempts in `attempts`."""

    def __init__(self, attempts: HeldAttempts) -> None:
        self._attempts = attempts
        self._refusals: set[tuple[int, NodeId]] = set()
        self._unreported: set[tuple[int, NodeId]] = set()

    def add(self, attempts: Iterable[int], target: NodeId) -> None:
        """A target had no room for these attempts' outputs."""
        refusals = {(attempt, target) for attempt in attempts}
        self._refusals |= refusals
        self._unreported |= refusals

    def are_waiting(self) -> bool:
        """Whether some output must still go to a target that has refused it."""
        if self._refusals:
            self._refusals = {refusal for refusal in self._refusals if self._is_owed(*refusal)}
        return bool(self._refusals)

    def take_bytes(self) -> int:
        """Return the size of the waiting outputs that were refused since the last call; 0 only for none."""
        attempts = {attempt for attempt, target in self._unreported if self._is_owed(attempt, target)}
        self._unreported.clear()
        outputs = (self._attempts.by_number[attempt].output for attempt in attempts)
        return sum(max(1, output.result.size_bytes) for output in outputs if output is not None)

    def _is_owed(self, attempt: int, target: NodeId) -> bool:
        held = self._attempts.by_number.get(attempt)
        return held is not None and target in held.owed
