"""Ends an attempt with its held calls, and says what that would cost; `holds` decides when.

Shell: moves the task's place in its input.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NoReturn

from mapreduce.context import task
from mapreduce.fragments import FailedCall, Hold

if TYPE_CHECKING:
    from mapreduce.tasks.calls.caller import Caller
    from mapreduce.tasks.calls.held_calls import HeldCall
    from mapreduce.tasks.calls.holds import Holds


class HoldEndings:
    """The ways out of one attempt, for the function with this index in its step."""

    def __init__(self, holds: Holds, caller: Caller, index: int, *, takes_batches: bool) -> None:
        self._holds = holds  # It knows what the function has done so far.
        self._caller = caller  # It is that of the attempt.
        self._index = index  # So many of the user's functions come before it.
        self._takes_batches = takes_batches  # A call may have several rows.

    @property
    def are_allowed(self) -> bool:
        """Whether the attempt may end before any row has worked. That repeats the earlier functions."""
        return self._caller.setup.may_hold and not (self._holds.is_once and self._index)

    def keep_results(self) -> bool:
        """Whether the next attempt would repeat no call that has returned."""
        are_stored = self._holds.cache is not None and len(self._caller.setup.calls) == 1
        return self._caller.can_resume() or not self._holds.has_results or are_stored

    def are_free(self, calls: Sequence[HeldCall]) -> bool:
        """Whether the next attempt would repeat less than a check does."""
        caller, holds = self._caller, self._holds
        if not self.are_allowed or caller.has_slow_function_before(self._index):
            return False
        is_last = self._index + 1 == len(caller.setup.calls)
        are_first = not caller.row and holds.rows_read <= sum(call.rows for call in calls)
        has_fed_others = not (holds.cache is None or is_last or are_first)  # with stored results
        return caller.can_resume() or not (holds.has_results or has_fed_others)

    def end(self, hold: Hold, calls: Sequence[HeldCall], outages: int, good_row: bytes) -> NoReturn:
        """Raise the last call's error. The engine gets a `FailedCall` with these values."""
        report = FailedCall(
            row=self._caller.row or 0,
            tries=outages,
            is_resumable=self.keep_results(),
            may_skip=False,
            function=self._index,
            hold=hold,
            # Stored rows, and batches that are still to be halved, show the step's size too.
            rows=max(sum(call.rows for call in calls), self._holds.rows_read),
            is_once=self._holds.is_once,
            is_in_groups=self._is_in_groups,
            good_row=good_row,
        )
        self._caller.end_held(report, calls[-1].error, self._position_of(calls[-1]))

    def _position_of(self, call: HeldCall) -> str:
        """Only a message needs this, and finding a line's number can take milliseconds."""
        cursor = task._input.cursor()
        task._input.return_to(call.cursor or cursor)
        position = self._caller.position()
        task._input.return_to(cursor)
        return position

    @property
    def _is_in_groups(self) -> bool:
        """Whether one record of the task may give the function several rows."""
        before = self._caller.setup.calls[: self._index]
        is_expanded = any(one.method in ("flat_map", "map_batches") for one in before)
        return is_expanded or (self._takes_batches and self._caller.multiple == 1)
