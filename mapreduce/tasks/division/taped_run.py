"""What a task's attempt and a fragment have in common: they save their progress, and retry failed calls.

=============================================  =============================================================
a call raises, and                             then
=============================================  =============================================================
its function is quick, or may have state       the attempt fails, and that counts for the task
it is refused (`service_limits`), and can be   it is repeated here after that wait, and uses no try
taken back
its function has never succeeded, and the      the attempt fails, since that is mostly a mistake
user has not raised `max_attempts`
it has no try left                             the attempt fails, and the engine decides
its next try is the last, or the third of an   the attempt saves, pauses and fails; a new process goes on
attempt that still has its tape
its results have reached the task's output,    the attempt saves, pauses and fails; the next one goes on
its row is not kept, or memory has run out
otherwise                                      it is taken back, and repeated here after its pause
=============================================  =============================================================

A pause holds its slot. Otherwise the slot would go on to other rows, and use up their tries in an outage.
It begins only when the failed call's files and locks are released (`failed_frames`).

Shell: reads the clock, sleeps, and writes files.
"""

from __future__ import annotations

import os
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from time import monotonic
from time import time as unix_time
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.fragments import FailedCall, TapeExtent, Trial
from mapreduce.tasks.attempts.task_errors import error_line
from mapreduce.tasks.attempts.user_results import checked_counters
from mapreduce.tasks.call_marks import AT, INSIDE, CallMark
from mapreduce.tasks.calls.failed_frames import clear_frames, collect_cycles
from mapreduce.tasks.calls.inner_calls import InnerCall, InnerTries
from mapreduce.tasks.calls.service_limits import free_wait_s, waiting_line
from mapreduce.tasks.calls.tries import Tries, pause_s
from mapreduce.tasks.division.call_counters import added_since
from mapreduce.tasks.division.forcing import forcing
from mapreduce.tasks.division.saving import SavePoint, SavePoints
from mapreduce.tasks.division.tape_files import Summary, TapeWriter
from mapreduce.tasks.division.taping import Taping
from mapreduce.tasks.division.task_functions import TaskFunction, Transform
from mapreduce.tasks.division.whole_reasons import DATASETS, interface_of
from mapreduce.tasks.starting.memory_limit import use_memory_reserve
from mapreduce.tasks.task_files import stay_one

if TYPE_CHECKING:
    from mapreduce.tasks.calls.window import Window
    from mapreduce.tasks.calls.witnesses import RowTrial, Witnesses
    from mapreduce.tasks.division.purity import Purity

__all__ = ["RunSetup", "TapedAttempt", "TapedRun", "why_not_taped"]

# A call stands out once it has taken this long, and this many times as long as the others.
STANDS_OUT_S = 10.0
STANDS_OUT_TIMES = 10
DEFAULT_ATTEMPTS = 3
# So many calls that have not proved slow are those of a quick function.
QUICK_CALLS = 32
# The very first call may be refused, so the rows of a declared function are kept from the start.
FIRST_COPIES_S = 0.005


class RunSetup(NamedTuple):
    """What an attempt knows before its first row.

    Attributes:
        request_path: The engine's request appears there.
        stage_path: The stage's attempts on this machine tell each other things by empty files that begin so.
        max_attempts, failed_calls: See `StepSetup` and `MapOrder`.
        skip_limit: The function's caller skips so many bad records.
        limit_s: It is the time limit, or 0.
    """

    function: TaskFunction
    task_number: int
    tape: TapeWriter
    mark: CallMark
    request_path: str
    stage_path: str
    max_attempts: int
    failed_calls: tuple[FailedCall, ...]
    save_every_s: float
    skip_limit: int
    limit_s: float = 0.0


class TapedAttempt(Protocol):
    """What a `TapedRun` asks of its attempt."""

    def share_done(self) -> float:
        """Estimate how much of its input it has passed on."""

    def position(self) -> str:
        """Say where the row comes from that it has passed on last."""

    def row_place(self) -> str:
        """The same, cheaply enough for every row."""

    def has_input_of(self, summaries: Sequence[Summary]) -> bool:
        """Whether its files are still those from which these tapes were made."""

    def offer_rest(self) -> None:
        """Tell the engine that it would divide."""

    def hand_in(self, save: TapeWriter, extent: TapeExtent, summary: Summary) -> None:
        """Finish a save, and give it to the engine."""

    def may_pass(self, error: BaseException) -> bool:
        """Whether an error of its function may be gone at the next try."""


def why_not_taped(error: Exception | None) -> str:
    """Say why a tape was given up."""
    if error is None:
        return "their function was quick at first, or gives large results"
    if isinstance(error, BadValue):
        return "their rows or results cannot be pickled"
    return "their rows or results are too large to store"


class TapedRun(ABC):
    """The calls of one attempt, from row `start` on.

    Attributes:
        witnesses: They are None unless a row that crashes or hangs may be skipped.
        trial: The attempt passes no row of its own, but seeks a witness for its first one.
        window: It is None unless the function has many calls at once.
        state: See `Summary`.
    """

    def __init__(self, setup: RunSetup, attempt: TapedAttempt, start: int, purity: Purity | None) -> None:
        self.function = setup.function
        self.tries = Tries(
            setup.max_attempts, setup.failed_calls, setup.mark, attempt.position, attempt.row_place
        )
        self.taping = Taping(setup.tape, start, setup.function.calls, self.tries, setup.mark, self)
        self.witnesses: Witnesses | None = None
        self.trial: RowTrial | None = None
        self._failed_call: FailedCall | None = None
        self._wait_s: float | None = None  # of the pause that is due
        self._is_waiting = False
        self.state = b""
        self._setup = setup
        self._attempt = attempt
        self._tape = setup.tape
        self._purity = purity
        self._multiple = setup.function.calls.multiple
        self._saves = SavePoints(start)
        self._saved_at = monotonic()
        self._is_slow = False
        # A crash repeats the calls since the last save, and one attempt promises to repeat nothing.
        self._skips = setup.skip_limit > 0 and setup.max_attempts > 1
        self._forcing = forcing(setup.task_number, start)
        if self._forcing:
            self.taping.pace.look_every_s = 0.0
        if not setup.function.is_checked:
            self.taping.copies.allowance_s = FIRST_COPIES_S
        setup.mark.set_good_from(start)
        if self._skips:
            self._begin_witnessing(start)
        self.window: Window | None = None
        if (overlapped := setup.function.calls.overlapped) is not None:
            from mapreduce.tasks.calls import window, window_rules

            self.window = window.Window(overlapped(), window_rules.WindowRules(self))

    @abstractmethod
    def goes_on(self, row: object) -> bool:
        """See `Judge`."""

    @abstractmethod
    def _check_state(self) -> None:
        """Look at an undeclared function now, so that the next two properties are up to date."""

    @property
    @abstractmethod
    def _is_resumable(self) -> bool:
        """Whether another process could go on from the tape."""

    @property
    @abstractmethod
    def _goes_by_call(self) -> bool:
        """Whether tries and the time limit count for each call."""

    @property
    @abstractmethod
    def _can_take_back(self) -> bool:
        """Whether only the tape has got results of the running call."""

    @abstractmethod
    def _extent(self, begin: SavePoint, end: SavePoint) -> TapeExtent:
        """Describe a tape that has the results between these points."""

    def failed_call(self, error: BaseException) -> FailedCall | None:
        """Return the call for which the error counts that has ended the attempt, if any."""
        if self.trial is not None and self._attempt.may_pass(error):
            return self.trial.report
        return self._failed_call

    def end(self) -> None:
        """The function is not called any more."""
        self._note_pace()
        if self._purity is not None:
            self._purity.end()

    @property
    def is_pausing(self) -> bool:
        """Whether it only waits before a call. Any thread may ask."""
        return self._is_waiting or (self.window is not None and self.window.is_idle)

    def slow_call(self) -> tuple[int, float] | None:
        """Return the row and the seconds of the running call, if it stands out. Any thread may ask."""
        first = self.taping.first
        took_s = monotonic() - self._setup.mark.numbers[AT]
        usual_s = self.taping.pace.row_s * self._multiple
        if first is None or took_s < max(STANDS_OUT_S, STANDS_OUT_TIMES * usual_s):
            return None
        return first, took_s

    # -- blaming ---------------------------------------------------------------------------------------

    @contextmanager
    def building(self) -> Iterator[None]:
        """Enclose the building of a class within a call. If that crashes or hangs, no row is to blame."""
        numbers = self._setup.mark.numbers
        was_inside, numbers[INSIDE] = numbers[INSIDE], 0.0
        try:
            yield
        finally:
            self._renew_limit()
            numbers[INSIDE] = was_inside

    def _begin_witnessing(self, start: int) -> None:
        from mapreduce.tasks.calls.witnesses import RowTrial, Witnesses

        setup = self._setup
        is_chain = interface_of(setup.function.owner) == DATASETS
        self.witnesses = Witnesses(
            setup.stage_path, setup.function.calls.users, setup.mark, self._outside, is_chain=is_chain
        )
        call = self.tries.earlier.get(start)
        if call is None or call.trial != Trial.DUE:
            return
        if self.witnesses.has_one_for(call):
            self.tries.earlier[start] = call._replace(trial=Trial.WITNESSED)
        else:
            self.trial = RowTrial(call, self.witnesses, setup.mark)

    def _outside(self) -> AbstractContextManager[None]:
        return self.taping.interrupted() if self.taping.is_inside else nullcontext()

    def _witnessed(self, transform: Transform) -> Transform:
        return transform if self.witnesses is None else partial(self.witnesses.watching, transform)

    # -- many calls at once ----------------------------------------------------------------------------

    def _ahead(self, rows: Iterator[Any]) -> Iterator[Any]:
        return rows if self.window is None else self.window.ahead(rows, self.taping.number)

    def _is_drained(self) -> bool:
        """Whether no later call has begun. If one has, no more will, and the judge is asked at each row."""
        if self.window is None or self.window.drain():
            return True
        self.taping.pace.look_at_s = 0.0
        return False

    # -- saving ----------------------------------------------------------------------------------------

    def _look_after_progress(self) -> None:
        """Between two calls: save if the next would end too late, or has ended an attempt before."""
        taping = self.taping
        self._note_pace()
        earlier = self.tries.earlier.get(taping.number)
        if earlier is not None and earlier.tries < self.tries.most:
            self._tell_error(earlier.reason)
            self._tell_repeats(earlier.reason)
        is_forced = self._forcing is not None and self._forcing.saves_at(taping.number)
        if earlier is not None or is_forced or self._is_due(taping.pace.row_s * self._multiple):
            self._save()
        self._mark_rules()

    def _is_due(self, within_s: float) -> bool:
        return monotonic() + within_s >= self._saved_at + self._setup.save_every_s

    def _save(self) -> None:
        taping = self.taping
        if not self.tries.most or taping.is_given_up or taping.number == self._saves.last.row:
            return
        self._check_state()
        if not self._is_resumable:
            return
        self._renew_limit(self._setup.save_every_s)
        save = self._tape.sibling(self._saves.count)
        try:
            self._tape.check_entries()
            end = self._point()
            begin = self._saves.add(end)
            self._tape.copy_entries(save, begin.blocks)
            self._attempt.hand_in(save, self._extent(begin, end), self._summary(begin, end))
        except (BadValue, MemoryError, OSError) as error:
            save.discard()
            taping.give_up(error.with_traceback(None))
        self._saved_at = monotonic()

    def _point(self) -> SavePoint:
        taping = self.taping
        counters = checked_counters(taping.counters.own())
        return SavePoint(
            taping.number,
            self._tape.blocks,
            counters,
            taping.skipped,
            self.tries.retried,
            taping.pace.function_s,
        )

    def _summary(self, begin: SavePoint, end: SavePoint) -> Summary:
        return Summary(
            start=begin.row,
            stop=end.row,
            input_name=None,
            counters=added_since(begin.counters, end.counters),
            notices=[],
            uses=[],
            state=self.state,
            retried=end.retried - begin.retried,
            function_s=end.function_s - begin.function_s,
        )

    @property
    def _may_skip(self) -> bool:
        """Only the first call of a new process cannot have suffered from earlier ones, as by a leak."""
        return self._skips and self.taping.number == self.taping.start

    @property
    def _must_begin_anew(self) -> bool:
        """Whether the next row has its last try, and could be skipped only as an attempt's first."""
        return self._skips and not self._may_skip and self.tries.is_last(self.taping.number)

    def _mark_rules(self) -> None:
        self._setup.mark.set_rules(
            limits_calls=self._goes_by_call, is_resumable=self._is_resumable, may_skip=self._may_skip
        )

    def _renew_limit(self, after_s: float = 0.0) -> None:
        self._setup.mark.numbers[AT] = monotonic() + after_s

    # -- retrying --------------------------------------------------------------------------------------

    def repeats(self, error: BaseException) -> bool:
        """See `Judge`, and the table above."""
        stay_one()
        lacks_memory = isinstance(error, MemoryError)
        if not self.tries.most or not self._attempt.may_pass(error):
            return False
        if lacks_memory:
            use_memory_reserve()
        asked_s = 0.0 if lacks_memory else self._free_wait_s(error)
        if not (lacks_memory or asked_s or self._is_worth_a_retry()):
            return False
        taping = self.taping
        is_alone = self.window is None  # a window has made the tries that can stay, and their pauses
        can_stay = is_alone and self._can_take_back and taping.copies.are_complete and not lacks_memory
        if asked_s and can_stay:
            clear_frames(error)
            taping.take_back()
            if self._is_due(asked_s):
                self._save()
            self._wait_s = asked_s
            return True
        failures = self.tries.failures + 1
        tries_left = self.tries.most - failures
        call = self._setup.mark.failed_call()._replace(tries=failures, failed_at=monotonic())
        stays = can_stay and tries_left > 0 and not self._needs_new_process(failures)
        if stays:
            clear_frames(error)  # their finalizers may count
        taping.take_back()
        waits = tries_left > 0 and not lacks_memory and not self._forcing
        wait_s = max(asked_s, self._pause_s(failures)) if waits and is_alone else 0.0
        if not stays or self._is_due(wait_s):
            self._save()
        if waits:
            self._tell_error(error_line(error))
        self._wait_s = wait_s
        if stays:
            self.tries.again()
        else:
            may_skip = lacks_memory and self._may_skip
            self._failed_call = call._replace(is_resumable=self._is_resumable, may_skip=may_skip)
        return stays

    def _free_wait_s(self, error: BaseException) -> float:
        """Return the wait for which the running call's service asks, and count it; 0 if it gets none."""
        first = self.taping.first
        if first is None or self.tries.most < 2 or self._skips or self.window is not None:
            return 0.0
        wait_s = free_wait_s(error, self.tries.waited_s(first), unix_time())
        if wait_s is None:
            return 0.0
        self._check_state()
        if not self._goes_by_call:
            return 0.0
        self.tries.add_wait(first, wait_s)
        self.tell_wait(wait_s, error)
        return wait_s

    def tell_wait(self, wait_s: float, error: BaseException) -> None:
        """Announce a free wait, unless the stage has had one on this machine."""
        if self._is_first_with("refused"):
            _say(waiting_line(task.step, wait_s, error_line(error)))

    def _needs_new_process(self, failures: int) -> bool:
        """Whether a call that has failed so often gets a new process.

        Without a tape its task would begin anew, and soon use up its attempts, so only the last try does.
        """
        is_third = failures == 2 and self.tries.failures < 2 and not self.taping.is_given_up
        return is_third or failures >= self.tries.most - 1

    def inner_call(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Return what stands for one of a chain's several functions."""
        return function if self.taping.is_quick else InnerCall(function, self)

    def repeats_inner(self, error: Exception, inner: InnerTries, *, is_slow: bool) -> bool:
        """See `InnerJudge`. The third and the last try are those of the whole call, in a new process."""
        stay_one()
        tries = self.tries
        if self.taping.first is None or isinstance(error, MemoryError) or not self._attempt.may_pass(error):
            return False
        with self.taping.interrupted():
            asked_s = self._free_wait_s(error)
        if asked_s:
            inner.waited_s += asked_s
            self._wait_s = asked_s
            clear_frames(error)
            return True
        inner.failures += 1
        failures = inner.failures if self._has_many_calls else tries.failures + 1
        if self._needs_new_process(failures):
            tries.failures = max(tries.failures, failures - 1)
            return False
        with self.taping.interrupted():
            self._note_pace(is_slow)
            if not self._is_worth_a_retry():
                return False
            if not self._forcing:
                self._tell_error(error_line(error))
            self._wait_s = 0.0 if self._forcing else self._pause_s(failures)
        clear_frames(error)
        if self._has_many_calls:
            tries.show(failures)
        else:
            tries.again()
        return True

    def inner_returned(self, inner: InnerTries) -> None:
        """See `InnerJudge`. Its waits do not count against the other functions and rows of the call."""
        self._renew_limit()
        if inner.waited_s and self.taping.first is not None:
            self.tries.add_wait(self.taping.first, -inner.waited_s)
        if inner.failures and self._has_many_calls:
            self.tries.retried += inner.failures
            self.tries.show(0)

    @property
    def _has_many_calls(self) -> bool:
        return self._multiple > 1 or self.function.calls.expands

    def _pause_s(self, failures: int) -> float:
        return pause_s(failures, f"{task.task_id}/{self.taping.number}")

    def pause(self) -> None:
        """Wait before the retry that is due, if any. The caller must have dropped the error."""
        wait_s, self._wait_s = self._wait_s, None
        if wait_s is None:
            return
        self._mark_rules()
        self._renew_limit(wait_s)
        collect_cycles()
        self.wait(wait_s)

    def wait(self, wait_s: float) -> None:
        """Sleep. The time limit begins anew afterwards, and the attempt does not look stuck."""
        self._renew_limit(wait_s)
        until = monotonic() + wait_s
        self._is_waiting = True
        try:
            time.sleep(wait_s)
        except Exception:  # the failed call has left its alarm set
            time.sleep(max(0.0, until - monotonic()))
        self._is_waiting = False

    @property
    def has_succeeded(self) -> bool:
        """Whether slow calls of the function have returned, in this task or in another on this machine."""
        is_known = self._is_slow or self.taping.start > 0
        return is_known or os.path.exists(f"{self._setup.stage_path}.slow")

    def _is_worth_a_retry(self) -> bool:
        self._note_pace()
        if not (self._forcing or self.tries.failures or self.has_succeeded or self._expects_outages):
            return False
        self._check_state()
        return self._goes_by_call

    @property
    def _expects_outages(self) -> bool:
        """Whether the user has raised `max_attempts` for a function that may yet prove slow."""
        is_young = self.function.calls.is_cached or self.taping.number <= QUICK_CALLS * self._multiple
        return self.tries.most > DEFAULT_ATTEMPTS and is_young

    def _note_pace(self, is_slow: bool = False) -> None:
        """A task that begins in an outage must know that the function can succeed."""
        if not self._is_slow and (is_slow or self.taping.is_slow):
            self._is_slow = True
            self._is_first_with("slow")

    def _tell_error(self, reason: str) -> None:
        if self._is_first_with("failed"):
            _say(f"step {task.step!r} retries the call at {self._attempt.position()}: {reason}")

    def _tell_repeats(self, reason: str) -> None:
        """A call has ended an attempt, whose window may have held the results of many others."""
        if self.window is None or self.function.calls.is_cached or not self._is_first_with("repeats"):
            return
        advice = "cache= would keep their results"
        if self._setup.limit_s and self.window.calls.call.overlap != "async":
            advice += ", and your client's own timeout= stops a call without that loss"
        _say(
            f"step {task.step!r} goes on in another process at {self._attempt.position()} ({reason}), "
            f"so calls that had finished may run again; {advice}"
        )

    def _is_first_with(self, news: str) -> bool:
        """Leave news for the stage's attempts on this machine; return False if one has done so before."""
        try:
            open(f"{self._setup.stage_path}.{news}", "xb").close()
        except OSError:
            return False
        return True


def _say(line: str) -> None:
    """Tell the user at once, in the way of a task's printed lines."""
    with suppress(OSError, ValueError):  # user code may have closed it
        print(line, file=sys.stderr, flush=True)
