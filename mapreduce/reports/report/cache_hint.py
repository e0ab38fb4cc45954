"""Names `cache=` near the start of a long step of slow calls. Its attempts know whether it has one.

The pace counts from the first call that has returned, since that one may load a model. `Progress.left_s`
would come too late: it waits for a hundredth of the stage, which is a quarter of an hour in a job of a day.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Progress


LONG_S = 600.0
WATCH_S = 20.0
SLOW_CALL_S = 1e-3  # storing its result then costs a few per cent at most


class _Start(NamedTuple):
    stage_number: int
    at: float
    fraction: float


class CacheHint:
    """Follows the progress of one job."""

    def __init__(self) -> None:
        self._start: _Start | None = None
        self._is_given = False

    def hint(self, progress: Progress, now: float) -> str:
        """Take the job's progress, and return the hint if it is due, or a task's `warning`; else ""."""
        if urgent := next((one.live.warning for one in progress.tasks if one.live.warning), ""):
            return urgent
        lives = [one.live for one in progress.tasks if one.live.could_cache and one.live.records > 1]
        if self._is_given or not lives:
            return ""
        start = self._start
        # The fraction falls if work is lost, or if an input proves longer than it seemed.
        if start is None or start.stage_number != progress.stage_number or progress.fraction < start.fraction:
            self._start = _Start(progress.stage_number, now, progress.fraction)
            return ""
        gained = progress.fraction - start.fraction
        are_slow = sum(live.running_s for live in lives) >= SLOW_CALL_S * sum(live.records for live in lives)
        if now - start.at < WATCH_S or not gained or not are_slow:
            return ""
        left_s = (1 - progress.fraction) * (now - start.at) / gained
        if WATCH_S + left_s <= LONG_S:
            return ""
        self._is_given = True
        return (
            f"step {progress.step!r} may take over ten minutes; if its slow function needs no earlier rows, "
            'pass cache="NAME" with it, so that a rerun repeats no finished call (see "Costly calls")'
        )
