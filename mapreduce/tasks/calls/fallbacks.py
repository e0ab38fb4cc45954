"""Gives a row whose tries are used up to the user's `fallback=`, and counts it.

A fallback must not hide that nothing works, as when a key has expired. So the job fails here after a few rows
in succession that are not authorized, and at the step's end if no row has a result of its own
(`mapreduce.fallback_counts`).

Shell: runs user code, and warns.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NoReturn

from mapreduce.context import task
from mapreduce.errors import TaskFailed
from mapreduce.fallback_counts import MOST_ROWS, counter_names
from mapreduce.instances import step_end
from mapreduce.plan import UNKEPT
from mapreduce.system.warning_lines import warn
from mapreduce.tasks.attempts.error_lines import error_line
from mapreduce.tasks.calls.row_snapshots import held, released
from mapreduce.tasks.calls.statuses import UNAUTHORIZED, UNPAID, Answer
from mapreduce.tasks.ranges.guards import add_to_counter, readable_counters

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.functions import Call
    from mapreduce.tasks.calls.caller import Caller

__all__ = ["Fallback", "GivenUp", "warn_at_once"]

# So many rows in succession have not been authorized in this process, by the name of their function's
# counter.
_unauthorized: dict[str, int] = {}


class GivenUp(Exception):
    """A call has failed for good, with this error and answer.

    Attributes:
        error: The last try has raised it.
        status: It is the HTTP status in that error, or 0.
    """

    def __init__(self, error: BaseException, answer: Answer | None = None) -> None:
        super().__init__()
        self.error = error
        self.status = answer.status if answer else 0


class Fallback:
    """The fallback of one function in one attempt."""

    def __init__(self, call: Call, caller: Caller) -> None:
        self._call = call  # It has the user's function and fallback.
        self._caller = caller  # It is that of the attempt.
        # These counters count the rows that have fallen back, and say that some row has a result.
        self._fallen, self._results = counter_names(
            task.step, caller.setup.mapper, caller.index_of(call), call.place
        )
        if self._fallen not in _unauthorized:
            _unauthorized[self._fallen] = 0
            step_end.callback(_unauthorized.pop, self._fallen)

    def succeeded(self) -> None:
        """A call has returned, or its rows have needed none."""
        _unauthorized[self._fallen] = 0
        self.has_result()

    def has_result(self) -> None:
        """A row has a real or a stored result."""
        readable_counters().setdefault(self._results, 1)

    def take_used_up(self) -> TaskFailed | None:
        """Return the error of the running call's row, if it has crashed or hung in all its tries here."""
        caller = self._caller
        if caller.used_up is None:
            return None
        row, function, error = caller.used_up
        # That row may not have come here: a filter may have dropped it, or a cache has its result by now.
        if row != caller.row or function is not self._call.function:
            return None
        caller.used_up = None
        return error

    def result(self, argument: Any, given_up: GivenUp) -> Any:
        """Return what the fallback makes of a row or a batch.

        Raises:
            TaskFailed: it has raised an error, or too many rows are not authorized.
        """
        call = self._call
        assert call.fallback is not None
        rows = len(argument) if call.method == "map_batches" else 1
        self.note_failure(rows, given_up, "gives the row to its fallback")
        add_to_counter(self._fallen, rows)
        try:
            result = call.fallback(argument, given_up.error)
            if call.method in ("flat_map", "map_batches") and isinstance(result, Iterator):
                return released([held(one) for one in result])
        except MemoryError:
            raise
        except Exception as error:
            problem = f"the fallback of {call.place} has failed at {self._caller.position()}"
            _fail_job(f"{problem}: {error_line(error)}", error)
        return result

    def note_failure(self, rows: int, given_up: GivenUp, outcome: str) -> None:
        """So many rows have no result of this run. Raises `TaskFailed` like `result`."""
        caller, place = self._caller, self._call.place
        if caller.witnesses is not None:
            caller.witnesses.fell_back()
        add_to_counter(UNKEPT, 1)
        is_unauthorized = given_up.status in (UNAUTHORIZED, UNPAID)
        streak = _unauthorized[self._fallen] = _unauthorized[self._fallen] + rows if is_unauthorized else 0
        if streak > MOST_ROWS:
            problem = (
                f"{place} got status 401 or 402 for {streak} rows in succession, so its key or its credit"
            )
            _fail_job(
                f"{problem} may have run out; the last at {caller.position()}: {error_line(given_up.error)}",
                given_up.error,
            )
        with caller.outside():
            if not caller.is_first_with(f"fell back {caller.index_of(self._call)}"):
                return
        warn_at_once(
            f"{place} has failed for good at {caller.position()}, and {outcome}: {error_line(given_up.error)}"
        )


def warn_at_once(text: str) -> None:
    """Warn in the next report, since the attempt may go on for hours, and pay for all its rows."""
    task._urgent_warning = text
    task._at_end.callback(setattr, task, "_urgent_warning", "")
    warn(text)


def _fail_job(problem: str, cause: BaseException) -> NoReturn:
    error = TaskFailed(problem)
    vars(error)["is_of_job"] = True  # no bad record
    raise error from cause
