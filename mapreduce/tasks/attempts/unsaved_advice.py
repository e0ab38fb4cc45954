"""Decides whether an attempt has advice in case it is lost. It has none unless an option would keep its work.

==================================================  ======================================================
for over a minute, an attempt has                   it reports
==================================================  ======================================================
stayed in one row, and results keep coming          that a `flat_map` needs a `repartition` behind it
loaded its model, or stayed in one call             nothing, since no option saves a part of that
made quick calls                                    nothing, since saving would cost as much as they do
made calls whose results it cannot save             the reason and its remedy
==================================================  ======================================================

`mapreduce.reports.report.repeated_work` shows the advice if the task begins again.
"""

from __future__ import annotations

from math import inf

from mapreduce.reports.traces.live import Live
from mapreduce.tasks.attempts.idle_advice import IN_ONE_ROW, LEAST_ROW_S, Wholeness
from mapreduce.tasks.division.whole_reasons import undeclared

MUCH_WORK_S = 60.0
FORBIDDEN = (
    "divisible=False keeps them whole; if their function needs no earlier rows and may run many times at "
    "once, pass divisible=True instead"
)
LEFT_TO_FORKS = str(undeclared("on one machine, a reducer saves only if it is declared divisible"))


class UnsavedAdvice:
    """Follows the reports of one attempt. Its times are ages of the attempt."""

    def __init__(self) -> None:
        self._records = self._expanded_bytes = 0
        self._first_returned_s = inf  # the first call may load a model
        self._row_began_s = self._expanded_s = self._could_save_s = 0.0

    def follow(self, live: Live) -> None:
        """Take each report."""
        if live.records != self._records:
            self._records = live.records
            self._row_began_s = live.running_s
        if live.records > 1:
            self._first_returned_s = min(self._first_returned_s, live.running_s)

    def advice(self, live: Live, whole: Wholeness) -> str:
        """Return the `why_unsaved` of the report that `follow` has just taken."""
        if whole.expanded_bytes > self._expanded_bytes:
            self._expanded_s = live.running_s
        self._expanded_bytes = whole.expanded_bytes
        if self._expanded_s - self._row_began_s > MUCH_WORK_S:
            return IN_ONE_ROW
        why = _why_unsaved(whole)
        if not why:
            self._could_save_s = live.running_s
            return ""
        if whole.counts_calls:
            unsaved_s = self._row_began_s - max(self._could_save_s, self._first_returned_s)
        else:
            unsaved_s = live.running_s - self._could_save_s
        is_quick = live.running_s < LEAST_ROW_S * live.records
        return why if unsaved_s > MUCH_WORK_S and not is_quick else ""


def _why_unsaved(whole: Wholeness) -> str:
    """Two reasons are not told of idle slots: the user has asked for those, or forks use them."""
    if whole.is_forbidden:
        return FORBIDDEN
    return LEFT_TO_FORKS if whole.is_left_to_forks else whole.why
