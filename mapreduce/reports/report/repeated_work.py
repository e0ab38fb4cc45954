"""Says once why a task repeats much work. Its attempts know the reason (`Live.why_unsaved`).

Both engines pass the job's progress here. A task has begun again if its oldest attempt has become younger,
whether the earlier one has failed, died or gone with its peer. A last attempt has no successor, so its
failure gets no warning. On a ring the client watches, since the leader may be lost with the attempt.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Progress
    from mapreduce.reports.traces.live import Live


# A task also seems younger for a moment if a view is stale, or if a backup outlasts the winner.
SURE_AFTER_S = 5.0


class RepeatedWork:
    """Follows the progress of one job."""

    def __init__(self) -> None:
        self._has_warned = False
        self._round = 0, 0
        self._unsaved: dict[str, Live] = {}  # by task, its oldest attempt that had much to lose
        self._successor_s: dict[str, float] = {}  # by task, the age at which a younger one was first alone

    def warning(self, progress: Progress, lost_outputs: int = 0) -> str:
        """Take the job's progress, and return the warning if it is due; else "".

        Args:
            lost_outputs: So many finished tasks have had to run again, which saving would not have prevented.
        """
        if self._has_warned:
            return ""
        if self._round != (progress.stage_number, lost_outputs):
            self._round = progress.stage_number, lost_outputs
            self._unsaved.clear()
            self._successor_s.clear()
        for task, live in _oldest_of_whole_tasks(progress).items():
            if self._is_repeating(task, live):
                self._has_warned = True
                return (
                    f"a task repeats over a minute of work, as the {progress.stage} tasks of step "
                    f"{progress.step!r} cannot save their progress: {self._unsaved[task].why_unsaved}"
                )
        return ""

    def _is_repeating(self, task: str, live: Live) -> bool:
        earlier = self._unsaved.get(task)
        if earlier is not None and live.running_s < earlier.running_s:
            self._successor_s[task] = min(live.running_s, self._successor_s.get(task, live.running_s))
            return live.running_s - self._successor_s[task] >= SURE_AFTER_S
        self._successor_s.pop(task, None)
        self._unsaved.pop(task, None)
        if live.why_unsaved:
            self._unsaved[task] = live
        return False


def _oldest_of_whole_tasks(progress: Progress) -> dict[str, Live]:
    """A divided task has tapes, so its young attempts may be doing new work."""
    divided = dict(progress.divided)
    by_age = sorted(progress.tasks, key=lambda one: one.live.running_s)
    return {one.task: one.live for one in by_age if one.task not in divided}
