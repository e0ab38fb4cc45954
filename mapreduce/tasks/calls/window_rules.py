"""What a `Window` asks of its attempt: the tries, the pauses, the time limit, and the mark for the parent.

Shell: writes the mark.
"""

from __future__ import annotations

from collections.abc import Set
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

from mapreduce.context import task
from mapreduce.tasks.attempts.task_errors import error_line
from mapreduce.tasks.calls.tries import pause_s

if TYPE_CHECKING:
    from mapreduce.tasks.division.taped_run import TapedRun

__all__ = ["WindowRules"]

# A cancelled call may take this share of the time limit to end. After that its worker is replaced.
CANCELLING_SHARE = 0.5


class WindowRules:
    """The rules of an attempt's `run`. Without one, a call has one try, and the time limit is the task's.

    Attributes:
        blamed: These rows have ended earlier attempts.
        attempt: A first try has this `task.attempt`.
    """

    def __init__(self, run: TapedRun | None = None) -> None:
        self._run = run
        self.attempt = task.attempt
        self.blamed: Set[int] = frozenset(run.tries.earlier if run else ())
        self.most_tries = run.tries.most if run else 1
        self.limit_s = run._setup.limit_s if run else 0.0

    # -- the call whose turn it is -----------------------------------------------------------------------

    @property
    def number(self) -> int:
        """The number of its first row."""
        return (self._run and self._run.taping.first) or 0

    @property
    def failures(self) -> int:
        """How often it has failed in earlier attempts."""
        return self._run.tries.failures if self._run else 0

    def count_failures(self, failures: int) -> None:
        """It has failed so often, beside an error that it is about to raise."""
        if self._run:
            self._run.tries.failures = failures

    def outside(self) -> AbstractContextManager[None]:
        """Enclose the reading of later rows, whose time and counts are not the function's."""
        return self._run._outside() if self._run else nullcontext()

    # -- any call ----------------------------------------------------------------------------------------

    def succeeded(self) -> None:
        """A call has returned. Ready results look quick, so any such function counts as slow."""
        if self._run:
            self._run._note_pace(is_slow=True)

    def may_repeat(self, error: BaseException) -> bool:
        """Whether an error allows another try in this process."""
        is_usual = isinstance(error, Exception | SystemExit) and not isinstance(error, MemoryError)
        return bool(self._run and self.most_tries > 1 and is_usual and self._run._attempt.may_pass(error))

    def is_worth_a_retry(self, earlier: int) -> bool:
        """Whether to retry a call that had failed so often before, even if none has succeeded here."""
        assert self._run is not None
        return bool(earlier or self._run._forcing or self._run.has_succeeded or self._run._expects_outages)

    def needs_new_process(self, failures: int, earlier: int) -> bool:
        """Whether a slot would give a new process to a call that has failed so often."""
        return (failures == 2 and earlier < 2) or failures >= self.most_tries - 1

    def pause_s(self, failures: int, number: int) -> float:
        """Return the pause of the call that begins at this row."""
        assert self._run is not None
        return 0.0 if self._run._forcing else pause_s(failures, f"{task.task_id}/{number}")

    def may_cancel(self, earlier: int) -> bool:
        """Whether to cancel an async call. Once a hang has ended an attempt, only a kill can skip its row."""
        if self._run is None or not self.limit_s:
            return False
        return not (self._run._skips and (earlier or self._run.trial))

    def tell_error(self, error: BaseException) -> None:
        """Announce the stage's first retry."""
        if self._run and not self._run._forcing:
            self._run._tell_error(error_line(error))

    def tell_wait(self, wait_s: float, error: BaseException) -> None:
        """Announce its first free wait."""
        assert self._run is not None
        self._run.tell_wait(wait_s, error)

    def mark_running(self, number: int | None, began_at: float, may_cancel: bool) -> None:
        """Mark the oldest running try, and its row. That is None if it has its turn, and runs alone."""
        if self._run:
            grace_s = CANCELLING_SHARE * self.limit_s if may_cancel else 0.0
            self._run._setup.mark.set_oldest(number, began_at + grace_s)

    def mark_idle(self, wait_s: float) -> None:
        """No try is running, and none is expected for so long."""
        if self._run:
            self._run._renew_limit(min(wait_s, 1e9))
            self._run._setup.mark.set_oldest(None, 0.0)
