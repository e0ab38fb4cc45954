"""Passes rows to a function one call at a time, and notes on a tape what each call gives.

A *call* takes a row or a batch. The function is a chain of iterators that never reads ahead, so a call is
over when the function asks for the next one's first row. Results pass on at once, as the very objects that
the function gave, so a tape cannot show in a task that stays whole.

Only a function that holds a row reads ahead (`mapreduce.tasks.calls.holding`). Its call then lasts until no
row is held.

Following a call costs more than finding a result in a cache. So where that is possible, stored results go
straight to the tape. They cannot be left out: another machine may not have them yet.

Shell: runs user code, and reads the clock.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import chain, islice
from math import inf
from time import monotonic
from typing import Any, Protocol

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.records.values.keeping import kept_pairs
from mapreduce.tasks.attempts.skipped_records import Skipped
from mapreduce.tasks.calls.call_costs import COST_FRACTION, LONG_CALL_S, VALUE_COST_S
from mapreduce.tasks.calls.call_setup import TapeLoop
from mapreduce.tasks.calls.caller import Caller
from mapreduce.tasks.calls.numbering import Transform
from mapreduce.tasks.common.call_marks import AT, INSIDE, ROW
from mapreduce.tasks.division.call_counters import CallCounters
from mapreduce.tasks.division.own_time import STALL_S
from mapreduce.tasks.division.pace import Pace
from mapreduce.tasks.division.row_copies import RowCopies
from mapreduce.tasks.division.tape_files import TapeWriter
from mapreduce.tasks.division.tape_values import ResultPickler, small_copy
from mapreduce.tasks.division.task_functions import RowFunction, StoredResults
from mapreduce.tasks.ranges.guards import readable_counters

# What taping costs, beside `VALUE_COST_S`.
BYTE_COST_S = 2e-9
COUNTER_COST_S = 2e-8
# With a cache, so many rows go to the function after a miss, and the `Judge` is asked after so many hits.
ROWS_AFTER_MISS = 16
MOST_HITS = 256


class Judge(TapeLoop, Protocol):
    """Decides for a `Taping` where to stop, and answers the caller about a failed call."""

    def goes_on(self, row: object) -> bool:
        """Say whether to begin the call of this row. It is asked at each check, and after a failure."""


class Taping:
    """The calls of one attempt, from row `start` on.

    Attributes:
        allowance_s: Taping is given up once it has cost this much more than `COST_FRACTION` allows.
        check: It sees each result, and may raise `BadValue`.
        number: The next row has this number.
        first: The running call has begun at this row. It is None between two calls.
        has_given: That call has passed on a result, or reported its row as skipped.
        held: This row has been read, but not passed.
        is_given_up: The tape is incomplete. `error` holds the cause, unless that is its cost.
        is_quick: Even without a tape, following the calls costs too much. `results` ends at the next one.
        pace: It is told how long the calls take.
        skipped: So many rows on the tape are bad records.
        start: The attempt's calls begin at this row.
        is_inside: The function is running, rather than the reader or what takes its results.
        error: It has made the tape useless, or is None.
        counters: It tells the function's counts from the others.
        copies: It keeps the running call's rows for a retry.
    """

    # So many attributes would get a dict, which slows the loops.
    __slots__ = (
        "_before_call", "_caller", "_entered_at", "_gives_pairs", "_is_prolonged", "_judge", "_left_at",
        "_listed", "_mark", "_may_give_more", "_multiple", "_pickler", "_report_skipped", "_stored", "_tape",
        "_unfollowed", "_values_s", "allowance_s", "check", "copies", "counters", "error", "first",
        "has_given", "held", "is_given_up", "is_inside", "is_quick", "number", "pace", "skipped", "start",
    )  # fmt: skip

    def __init__(
        self, tape: TapeWriter, start: int, calls: RowFunction, caller: Caller, judge: Judge
    ) -> None:
        self.allowance_s = inf
        self.check: Callable[[Any], None] | None = None
        self.start = self.number = start
        self.first: int | None = None
        self.held: list[Any] = []
        self.has_given = self.is_given_up = self.is_quick = self.is_inside = False
        self._is_prolonged = False  # The running call has taken further rows, since some are held.
        self.error: Exception | None = None
        self.skipped = 0
        self._listed: list[str] = []  # The running call has given these reasons to `task.report_skipped`.
        self.counters = CallCounters()
        self.copies = RowCopies()
        self.pace = Pace(start, is_cached=calls.is_cached)
        self._tape = tape  # It gets the results.
        self._caller = caller  # It decides about each failure.
        self._mark = caller.setup.mark.numbers  # These are the mark's numbers, which the loops set directly.
        self._judge = judge  # It is asked at each check.
        self._multiple = calls.multiple  # A call takes so many rows.
        self._stored = calls.stored  # It finds the cache that can answer without a call, if there is one.
        self._may_give_more = not calls.gives_one  # The function may run on after a result.
        self._gives_pairs = calls.transform is None  # It is a job's mapper or reducer, and not a dataset's.
        # It pickles the results that are not small and plain.
        self._pickler = ResultPickler(trims=calls.ends_in_plain_text)
        self._values_s = 0.0  # The rows and results have cost this much, without their bytes.
        self._entered_at = self._left_at = 0.0  # The function was last entered and left at these times.
        # A failure restores this time and these counts.
        self._before_call = self.pace.function_s, self.counters.seen
        # These results remain of the call in which the function has proved quick.
        self._unfollowed: Iterator[Any] = iter(())
        # It is the attempt's own, which `_note_skipped` replaces.
        self._report_skipped = task._report_skipped
        task._report_skipped = self._note_skipped

    @property
    def cost_s(self) -> float:
        """What taping has cost."""
        return self._values_s + BYTE_COST_S * self._tape.size_bytes

    @property
    def is_slow(self) -> bool:
        """Whether calls have succeeded, and were slow."""
        return self.pace.is_slow(self.number if self.first is None else self.first)

    def results(self, transform: Transform, rows: Iterator[Any]) -> Iterator[Iterator[Any]]:
        """Yield the function's results as several iterators, until the rows end or one is `held`."""
        if self._stored is not None:
            yield from self._with_cache(self._stored, transform, rows)
            return
        yield self._followed(transform, rows)
        yield self._unfollowed  # one row may have millions of results

    def end_batch(self) -> None:
        """The next row begins a batch, although the last one may not be full."""
        self.number += -self.number % self._multiple

    def give_up(self, error: Exception | None = None) -> None:
        """Note nothing more."""
        self.is_given_up = True
        self.error = error
        self._tape.discard()
        self.pace.check_at_s = 0.0

    def take_back(self) -> None:
        """Drop what the failed call has counted and put on the tape. Its time says nothing of the pace."""
        assert self.first is not None
        self.number = self.first
        self.pace.function_s, counts = self._before_call
        self.counters.take_back(counts)
        if self.has_given:
            self._tape.drop_entries_after(self.first)
        self.has_given = False

    @contextmanager
    def interrupted(self) -> Iterator[None]:
        """Enclose what we do about an error in the middle of a call."""
        self._leave(passes_on=False)
        try:
            yield
        finally:
            self.pace.failed_s += monotonic() - self._left_at
            self._enter()

    # -- the loops around the function -----------------------------------------------------------------

    def _with_cache(
        self, find_stored: Callable[[], StoredResults | None], transform: Transform, rows: Iterator[Any]
    ) -> Iterator[Iterator[Any]]:
        missed: list[Any] = []
        while first := missed or list(islice(rows, 1)):
            more = islice(rows, ROWS_AFTER_MISS if missed else 0)
            yield self._followed(transform, chain(first, more, self._caller.while_held(rows)))
            if self.held:
                return
            missed = []
            if (stored := find_stored()) is not None:
                yield self._reused(stored, islice(rows, MOST_HITS), missed)

    def _reused(self, stored: StoredResults, rows: Iterator[Any], missed: list[Any]) -> Iterator[Any]:
        """Yield stored results, and put the first row without any into `missed`."""
        start = self.number
        for row in rows:
            found = stored.look_up(row)
            if found is None:
                missed.append(row)
                break
            self.number += 1
            self._mark[AT] = monotonic()
            results, pickled = found
            for result in results:
                self._note_stored(result, pickled)
                yield result
        self._enter()  # so that the count is on the tape
        stored.count_reused(self.number - start)
        self._leave()
        self.pace.check_at_s = 0.0

    def _followed(self, transform: Transform, rows: Iterator[Any]) -> Iterator[Any]:
        taken = rows
        while True:
            self._enter()
            try:
                results = iter(transform(self._passed(taken)))
                for result in results:
                    self._leave()
                    self._note(result)
                    yield result
                    if self.is_quick:
                        self._unfollowed = results
                        break
                    if self._may_give_more or self._caller.holding:
                        self._enter()
                else:
                    self._leave()
            except (Exception, SystemExit) as error:
                results = iter(())  # the generators before the failed function may hold files too
                if not self._is_repeated(error):
                    raise
            else:
                self._end_call()
                if not self._caller.is_cut:
                    return
                self._caller.is_cut = False
                continue
            began_at = monotonic()
            self._caller.pause()
            self.pace.failed_s += monotonic() - began_at
            taken = chain(self.copies.again(), rows)

    def _passed(self, rows: Iterator[Any]) -> Iterator[Any]:
        """This runs for each row, so the usual case makes few calls."""
        self._leave()
        tries, holding = self._caller.tries, self._caller.holding
        mark = self._mark
        pace = self.pace
        for row in rows:
            begins_call = self.first is None
            if begins_call:
                is_costly = self._values_s > self.allowance_s + COST_FRACTION * pace.function_s
                has_failed = self.number in tries.earlier
                is_usual = pace.function_s < pace.check_at_s and not (is_costly or has_failed)
                if not (is_usual or self._may_pass(row, is_costly, has_failed)):
                    self.held.append(row)
                    break
                if has_failed or tries.marks_all:
                    row = self._caller.begin(self.number, row)
                self.first = self.number
                self._before_call = pace.function_s, self.counters.seen
                mark[ROW] = self.number + 1.0
            self.copies.keep(row, COST_FRACTION * pace.calls_s)
            self.number += 1
            self._values_s += VALUE_COST_S
            self._enter()
            if begins_call:
                mark[AT] = self._entered_at
            yield row
            if self.is_inside:
                self._leave()
            if self.number % self._multiple:
                continue
            if not holding:
                self._end_call()
            elif not self._prolongs_call():
                break
        self._enter()

    def _prolongs_call(self) -> bool:
        """Rows are held. A crash may be that of the next row now, unless that has its own tries."""
        if self.number in self._caller.tries.earlier:
            self._caller.is_cut = True
            return False
        self._is_prolonged = True
        self._caller.renew_limit()
        self._caller.setup.mark.set_oldest(self.number, 0.0)
        return True

    def _may_pass(self, row: object, is_costly: bool, has_failed: bool) -> bool:
        if is_costly:
            self._cut_costs()
        if self.is_quick:
            return False
        if self.pace.function_s < self.pace.check_at_s and not has_failed:
            return True
        self.pace.check(self.number)
        return self._judge.goes_on(row)

    def _end_call(self) -> None:
        if self.first is None:
            return
        self.first = None
        self.has_given = False
        if self._is_prolonged:
            self._end_prolonging()
        self._mark[ROW] = 0.0
        self._mark[AT] = self._left_at
        self.copies.kept.clear()
        pace = self.pace
        call_s = pace.function_s - self._before_call[0]
        pace.calls_s += call_s
        pace.long_calls += call_s >= LONG_CALL_S
        if self._caller.tries.failures:
            self._caller.tries.end()

    def _end_prolonging(self) -> None:
        self._is_prolonged = False
        self._caller.setup.mark.set_oldest(None, 0.0)

    def _is_repeated(self, error: BaseException) -> bool:
        if not self.is_inside:  # the reader has failed
            return False
        self._listed.clear()
        self._leave()
        if self.first is None:  # the function's class could not be built
            return False
        call_s = self.pace.function_s - self._before_call[0]
        self.pace.long_calls += call_s >= LONG_CALL_S
        began_at = self._left_at - call_s
        if self._is_prolonged:
            self._end_prolonging()
        self._caller.is_cut = False
        repeats = self._caller.repeats(error, self._judge)
        self.pace.failed_s += monotonic() - began_at
        return repeats

    # -- noting ----------------------------------------------------------------------------------------

    def _note(self, result: object) -> None:
        self.has_given = True
        self._values_s += VALUE_COST_S
        spare_s = self.allowance_s + COST_FRACTION * self.pace.function_s - self._values_s
        if spare_s < 0:
            self._cut_costs()
        if self.is_given_up:
            return
        try:
            if self._gives_pairs and type(result) is tuple:
                # The task keeps no more than this. A parser's string may refer to its whole document.
                [result] = kept_pairs([result])
            elif type(result) is Skipped:
                self.skipped += 1
                self.pace.check_at_s = 0.0
            if (copy := small_copy(result)) is not None:
                self._tape.add_entry(self.number, copy)
            else:
                self._note_pickle(self._pickler.pickle_of(result), spare_s)
            if self.check is not None:
                self.check(result)
        except (BadValue, MemoryError, OSError) as error:
            self.give_up(error.with_traceback(None))

    def _note_stored(self, result: object, pickled: bytes | None) -> None:
        if pickled is None or self.is_given_up:
            self._note(result)
            self.has_given = False  # no call is running
            return
        try:
            self._tape.add_entry(self.number, pickled)
        except (MemoryError, OSError) as error:
            self.give_up(error.with_traceback(None))

    def _note_pickle(self, pickled: bytes, spare_s: float) -> None:
        if BYTE_COST_S * (self._tape.size_bytes + len(pickled)) > spare_s:
            self.give_up()
        else:
            self._tape.add_entry(self.number, pickled)

    def _cut_costs(self) -> None:
        if not self.is_given_up:
            self.give_up()
        self.is_quick = not self._caller.tries.earlier  # those rows are still to be named or skipped
        if self.is_quick:
            self.pace.check_at_s = 0.0

    def _note_skipped(self, reason: str) -> None:
        """A function's report waits for its next result or row, so that a failure can take it back."""
        if self.is_inside:
            self._listed.append(reason)
        elif self._report_skipped is not None:
            self._report_skipped(reason)

    def _pass_on_listed(self) -> None:
        self.has_given = self.first is not None
        listed, self._listed = self._listed, []
        for reason in listed:
            if not self.is_given_up:
                try:
                    self._tape.add_entry(self.number, reason)
                except OSError as error:
                    self.give_up(error)
            self._note_skipped(reason)

    def _enter(self) -> None:
        counters = task.counters  # above a window, each reading is a call
        if type(counters) is not Counter or counters:
            try:
                self.counters.enter(readable_counters())
            except (TypeError, AttributeError) as error:  # the attempt's end says that these are no counts
                self.give_up(error)
        self._entered_at = monotonic()
        if self._entered_at - self._left_at >= STALL_S:
            self.pace.stalls.outside()
            self._entered_at = monotonic()
        self.is_inside = True
        self._mark[INSIDE] = 1.0

    def _leave(self, *, passes_on: bool = True) -> None:
        self._left_at = monotonic()
        self.is_inside = False
        self._mark[INSIDE] = 0.0
        pace = self.pace
        took_s = self._left_at - self._entered_at
        if took_s < STALL_S:
            pace.stalls.quick += 1
            pace.function_s += took_s
        else:
            pace.function_s += pace.stalls.inside(took_s)
        counters = task.counters
        if type(counters) is not Counter or counters or self.counters.seen[0]:
            counts = readable_counters()
            self.counters.leave(counts)
            self._values_s += COUNTER_COST_S * len(counts)
        if self._listed and passes_on:
            self._pass_on_listed()
