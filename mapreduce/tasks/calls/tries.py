"""Counts the tries of an attempt's calls, and says how long a failed one pauses.

Shell: sets `task.attempt`, and marks the call for the parent process.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from xxhash import xxh32_intdigest

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.fragments import FailedCall, Trial
from mapreduce.tasks.call_marks import CallMark

__all__ = ["Tries", "UsedUp", "pause_s"]

FIRST_PAUSE_S = 6.0
LONGEST_PAUSE_S = 60.0
JITTER = 0.1  # so that the slots do not all return to a service at once


def pause_s(failures: int, call: str) -> float:
    """Return the pause after so many failures. The name of the call decides its jitter."""
    if failures < 2:
        return 0.0
    doubled_s = min(LONGEST_PAUSE_S, FIRST_PAUSE_S * 2.0 ** min(failures - 2, 30))
    draw = xxh32_intdigest(f"{call}/{failures}".encode()) / 2**31 - 1
    return doubled_s * (1 + JITTER * draw)


class UsedUp(InputError):
    """Stands for a row that has crashed or hung in all its tries, as a reader's error does for a bad line."""


class Tries:
    """The tries of one attempt.

    Args:
        most: A call may be tried this often.
        earlier: These calls have ended earlier attempts.
        position: It says where the latest row comes from. `row_place` does so more cheaply, for many rows.

    Attributes:
        failures: The running call has failed this often.
        retried: So many failed calls have been repeated.
        earlier: It has the calls that are still to come, by their rows.
        marks_all: Any failure may be the last, so `begin` must get each call, and not only the `earlier`.
    """

    def __init__(
        self,
        most: int,
        earlier: Sequence[FailedCall],
        mark: CallMark,
        position: Callable[[], str],
        row_place: Callable[[], str],
    ) -> None:
        self.most = most
        self.failures = self.retried = 0
        self.earlier = {call.row: call for call in earlier}
        self.marks_all = 0 < most <= task.attempt
        self._mark = mark
        self._position = position
        self._row_place = row_place
        self._attempt = task.attempt
        self._waited = -1, 0.0

    def begin(self, number: int, row: Any) -> Any:
        """A call begins with this row. Return the row, or `UsedUp` if it is to be skipped."""
        call = self.earlier.pop(number, None)
        if call is None:
            self._mark.set_call(0, self._row_place())
            return row
        place = self._position()
        self._go_on(call.tries, place)
        self._mark.set_trial(Trial.WITNESSED if call.trial == Trial.WITNESSED else Trial.NONE)
        if call.may_skip and call.tries >= self.most:
            self._mark.set_good_from(number + 1)
            return UsedUp(f"attempt {call.tries} of {self.most} at {place}: {call.reason}")
        return row

    def again(self) -> None:
        """The running call has failed, and is repeated here."""
        self._go_on(self.failures + 1, "")

    def waited_s(self, number: int) -> float:
        """Return how long the call that begins at this row has waited for free."""
        return self._waited[1] if self._waited[0] == number else 0.0

    def add_wait(self, number: int, wait_s: float) -> None:
        """Add to `waited_s`."""
        self._waited = number, self.waited_s(number) + wait_s

    def show(self, failures: int) -> None:
        """One of many functions in the running call has failed so often; see `inner_calls`."""
        task.attempt = max(self._attempt, self.failures + 1, failures + 1)

    def is_last(self, number: int) -> bool:
        """Whether the call that begins at this row has one try left, after a failure."""
        return number in self.earlier and self.earlier[number].tries == self.most - 1

    def end(self) -> None:
        """A call that had failed before is over."""
        self.retried += min(self.failures, self.most - 1)
        self._go_on(0, "")
        self._mark.set_trial(Trial.NONE)

    def _go_on(self, failures: int, place: str) -> None:
        self.failures = failures
        task.attempt = max(self._attempt, failures + 1)
        self._mark.set_call(failures, place)
