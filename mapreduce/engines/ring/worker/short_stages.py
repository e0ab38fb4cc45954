"""Remembers which stages had short tasks on this worker, so that a loop's next round claims them together.

A worker that knows nothing of a stage claims one task for each slot, and one more. It measures these, and
claims again. In a loop of small jobs those claims, and a push for each lone output, cost more than the tasks.
Each round is a new job of the same session or name, whose stage has the same name and number of tasks.

the last such stage here                      the first claim has room for
unknown, slow, or with large outputs          the slots, and one more task
short tasks                                   the slots, and `queue_s` of such tasks, but at most `MAX_BRIDGE`
                                              for each slot

Why it is safe
--------------
A wrong expectation costs only time. It changes the room in a claim, and no message, task or commit. Until the
worker has measured a task of the new stage, it begins one for each slot. The others stay queued, so the
leader can revoke them for an idle worker (`mapreduce.engines.ring.leader.stragglers`).
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf

MAX_STAGES = 64
# Larger outputs must follow the links' speeds; see `mapreduce.engines.ring.worker.claiming`.
MAX_OUTPUT_BYTES = 32 << 10


class ShortStages:
    """The durations of tasks in the latest stages, shared by all jobs of one worker."""

    def __init__(self) -> None:
        self._task_s: dict[Hashable, float] = {}  # the latest last

    def note(self, stage: Hashable, task_s: float, output_bytes: float) -> None:
        """Record how long a stage's tasks have lately taken, and how large their outputs were."""
        self._task_s.pop(stage, None)
        if output_bytes <= MAX_OUTPUT_BYTES:
            self._task_s[stage] = task_s
        if len(self._task_s) > MAX_STAGES:
            del self._task_s[next(iter(self._task_s))]

    def expected_s(self, stage: Hashable) -> float:
        """Return how long a task of such a stage may take; infinity if nothing is to be expected."""
        return self._task_s.get(stage, inf)
