"""Lets one attempt have many calls at once, for a function that is async or has `threads=True`.

Theory of operation
-------------------
The *window* lies beneath the tape. It reads rows ahead of the tape, and starts their calls (`call_runners`).
The tape still passes one row at a time, in order. When a row has its *turn*, the function's `Stage` takes its
results from the window, and waits for them if need be. Only the attempt's own thread changes the window.

=======  ==========================================================  =======
a call   until                                                       then
=======  ==========================================================  =======
READ     all its rows have stored results                            DONE
READ     another call is computing one of its rows for the cache     SHARING
READ     otherwise                                                   READY
SHARING  that call is over                                           READ
READY    the rate limiter lets it start (`rate_limits`)              RUNNING
RUNNING  it returns; its results go to the cache at once             DONE
RUNNING  it raises, or is cancelled at the time limit                PAUSING
RUNNING  likewise, but it has no try left, or `skip:N` takes errors  FAILED
PAUSING  its pause or its free wait is over                          DOUBTED
DOUBTED  it needs no witness, or has one                             READY
DOUBTED  no call is left that could be one                           FAILED
PAUSING  its pause is over, and it has a fallback and one try left   HELD
HELD     it has a witness (`holds`)                                  READY
HELD     likewise, but it has no last try                            FAILED
=======  ==========================================================  =======

A READY, RUNNING, PAUSING or DOUBTED call is *in flight*, and at most `in_flight` are. So an outage fails only
so many rows. At its turn, a FAILED call goes to its fallback, or raises its error. If two rows are refused
with no success between, no call starts until that wait is over.

Some tries are due for a new process (`retry_rule`), since the old one may hold a dead connection. Here that
would lose the results behind the row. So such a try stays if it has a *witness*: a call that has begun after
the failure, and succeeded. At the end of the rows none may come, and it stays if any call has ended since the
row's first failure, or waits behind it. A function that has never succeeded needs any success before it is
retried, unless it has a fallback.

An attempt that ends early leaves the finished calls behind its turn in the `stash`.

Why it is safe
--------------
1. *Nothing shows before its turn.* A try gets a copy of its rows (`row_snapshots`), and has its own counters
   and reports of skipped records. Those of the last try join the task's at its turn. An error of the reader
   waits for its turn too, and the reader's *cursor* is set back to the row whose turn it is. So the tape is
   the same as with one call at a time.
2. *A save holds only calls that have had their turn*, like any other.
3. *No row runs here and elsewhere.* Before an attempt gives up its rest, it reads no further, and all calls
   have their turn: the window is *drained*. Fewer calls run meanwhile, so it gives up rows only if many are
   left (`window_pace`).
4. *The limit holds.* At most `in_flight` tries run. An attempt that ends waits for them; a thread that does
   not return ends the process.
5. *A row is blamed for good only by a try that ran alone.* After a crash, the mark names the oldest running
   call, which may be innocent. A row that has ended an attempt runs alone, and is saved when it succeeds.
   Behind it the window reaches only as far ahead as the turn has come since. So each further crash names a
   row that is at most half as far from the guilty one.
6. *The time limit counts from a try's own start*, since the mark has that of the oldest.
7. *Memory is bounded.* So many rows and bytes wait, beside the results of the running calls. Each failure
   lets one more call in, which can be its witness.

Shell: runs user code, and reads the clock.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from heapq import heappop, heappush
from itertools import count
from math import inf
from queue import Empty, SimpleQueue
from time import monotonic
from typing import TYPE_CHECKING, Any

from mapreduce.context import task
from mapreduce.fallback_counts import MOST_ROWS
from mapreduce.records.values.memory_sizes import weight_of
from mapreduce.system.timed_queues import next_within
from mapreduce.tasks.attempts.error_lines import error_line
from mapreduce.tasks.calls.call_runners import Try, loop_of_process, own_contexts, threads_of_step
from mapreduce.tasks.calls.caller import CANNOT_RESTORE, Caller
from mapreduce.tasks.calls.failed_frames import clear_frames, collect_cycles
from mapreduce.tasks.calls.fallbacks import GivenUp
from mapreduce.tasks.calls.holds import Held, HeldCall
from mapreduce.tasks.calls.inner_calls import CallTimeout
from mapreduce.tasks.calls.rate_limits import limiter_of
from mapreduce.tasks.calls.retry_rule import Decision, Then
from mapreduce.tasks.calls.row_snapshots import RowSnapshot, released
from mapreduce.tasks.calls.stash import Finished, key_of
from mapreduce.tasks.calls.tries import FailedTry, Tried
from mapreduce.tasks.calls.window_pace import WindowPace
from mapreduce.tasks.starting.memory_limit import waiting_room_bytes

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.overlapped_stages import StageCalls
    from mapreduce.tasks.caching.cached_calls import Lookup
    from mapreduce.tasks.calls.fallbacks import Fallback

__all__ = ["Window"]

# So many times `in_flight` calls may wait for their turn. A call of 0.5 s can fail twice and pause without
# stopping the others.
READ_AHEAD_TIMES = 32
# With a cache most rows may need no call, and those that wait are not lost in a crash.
CACHED_READ_AHEAD_TIMES = 256
CALL_BYTES = 1 << 10  # beside its rows and results
# An attempt that ends early waits so long for its running calls.
LAST_CALLS_S = 5.0
# A cancelled call may take this fraction of the time limit to end. After that its worker is replaced.
CANCELLING_FRACTION = 0.5


class _State(Enum):
    READ = auto()
    SHARING = auto()
    READY = auto()
    RUNNING = auto()
    PAUSING = auto()
    DOUBTED = auto()
    HELD = auto()
    DONE = auto()
    FAILED = auto()


@dataclass(eq=False, slots=True)
class _Call:
    """A row or a batch in the window.

    Attributes:
        number: Its first row has this number on the tape.
        read: These are the rows that were read.
        rows: The function's `Stage` gets these.
        snapshot: It is that of the rows which the function gets.
        witness_from: Its next try needs a witness that has begun after this time; None if it needs none.
        last: It is its latest try.
        decision: It follows from its latest `error`, unless that allows no other try in this process.
        tried: It counts its failures and free waits.
        cursors: They have the reader's state at each row of `read`.
        state: See the module's table.
        path: It is its `task.input_path`, and what answers for that if it is None.
        lookup: It has the cache's keys and stored results for its rows, if there is a cache.
        weight_bytes: Its rows and results count so much against the window's memory.
        first_failed_at: Its first try has failed at this time.
        error: Its latest try has raised this, unless it has been retried since.
        held: It describes that failure, if the call is held or goes to the fallback.
    """

    number: int
    tried: Tried
    read: list[Any] = field(default_factory=list)
    cursors: list[Any] = field(default_factory=list)
    state: _State = _State.READ
    rows: list[Any] = field(default_factory=list)
    path: tuple[str | None, Callable[[], str]] = ("", str)
    lookup: Lookup | None = None
    snapshot: RowSnapshot | None = None
    weight_bytes: int = 0
    first_failed_at: float = inf
    witness_from: float | None = None
    last: Try | None = None
    error: BaseException | None = None
    decision: Decision | None = None
    held: HeldCall | None = None


class Window:
    """The calls of one function in one attempt, which closes it.

    Args:
        limit: Only so many rows are wanted.

    Attributes:
        is_idle: No try is running, and the attempt waits for a pause or the rate limiter. Any thread may ask.
        finished_ahead: The calls of so many rows have returned, and were dropped before their turn.
        calls: It groups rows into calls, and makes the work of each try.
        pace: It says whether dividing would save time.
    """

    def __init__(self, calls: StageCalls, caller: Caller, limit: int | None = None) -> None:
        self.calls = calls
        self.is_idle = False
        self.finished_ahead = 0
        self.pace = WindowPace(calls.call.in_flight)
        self._caller = caller  # It decides about each failure.
        self._limit = limit
        # So many of the user's functions come before it in its step.
        self._index = caller.index_of(calls.call)
        self._most_in_flight = calls.call.in_flight  # It is this attempt's limit of calls in flight.
        self._is_async = calls.call.overlap == "async"  # The tries run on the event loop, and not in threads.
        # It is None unless the user has given one.
        self._fallback = caller.fallback_of(calls.call)
        self._stash = caller.stash_of(self._index)  # It has what earlier attempts have not used.
        self._held: list[_Call] = []  # These calls are HELD.
        self._aside: _Call | None = None  # It is a check or a half, which has no turn.
        if self._fallback is not None:
            self._fallback.holds.try_once = self._tried_aside
        # `skip:N` drops a row at its first error.
        self._skips_errors = calls.is_lenient and self._fallback is None
        # A failed call may be repeated here.
        self._repeats = caller.numbering.watches_state or caller.is_declared(calls.call)
        self._limiter = limiter_of(calls.call, monotonic())  # It keeps the starts within `per_minute=`.
        self._closed_until = -inf  # After two refusals, no call starts before this time.
        self._refused: _Call | None = None  # It is the latest refused call, unless one has succeeded since.
        # Further rows and results may weigh so much.
        self._room_bytes = waiting_room_bytes()
        self._input = task._input  # It is the attempt's reader, whose cursor the window moves.
        # It is the function's cache, or None. It is opened now, so that it is closed after the window.
        self._cache = calls.stage.open_cache()
        # So many calls may wait for their turn.
        self._most_calls = self._most_in_flight * (
            READ_AHEAD_TIMES if self._cache is None else CACHED_READ_AHEAD_TIMES
        )
        self._rows: Iterator[Any] | None = None  # These rows are still to be read; None once they have ended.
        self._read_error: Exception | None = None  # The reader has raised it. It waits for its turn.
        self._reader_cursor: Any = None  # The reader goes on from there.
        self._next_number = 0  # The next row to be read has this number.
        self._waiting: deque[_Call] = deque()  # These calls wait for their turn, in order.
        self._turn: _Call | None = None  # This call has its turn, and has not been taken yet.
        # The calls with these numbers have ended earlier attempts.
        self._suspects = frozenset(map(caller.numbering.row_of, caller.tries.earlier))
        self._blamed: float = -inf  # It is the latest of them that has had its turn.
        self._in_flight = 0  # So many calls are READY, RUNNING, PAUSING or DOUBTED.
        self._order = count()  # It breaks ties in the two heaps.
        self._ready: list[tuple[int, int, _Call]] = []  # It is a heap of the READY calls, by their numbers.
        self._running: dict[Try, _Call] = {}  # It has the RUNNING calls by their tries, the oldest first.
        self._cancelled: set[Try] = set()  # These running tries have passed the time limit.
        # It is a heap of the PAUSING calls, by the pause's end.
        self._pausing: list[tuple[float, int, _Call]] = []
        self._doubted: list[_Call] = []  # These calls wait for a witness.
        # It has the SHARING calls, by each key of the cache that another call is computing.
        self._sharing: dict[bytes, list[_Call]] = {}
        self._ended: SimpleQueue[Try] = SimpleQueue()  # Finished tries arrive here.
        # They are the latest start and the latest end of a success.
        self._good_from = self._good_until = -inf
        # `_owes_witness`: one more call may be read, although the window is full.
        # `_is_draining`: no more are read until all have had their turn.
        # `_is_doomed`: a failed call will end the attempt at its turn.
        # `_is_dropping`: the calls are being abandoned, so none is retried.
        # `_is_over`: the remaining rows bypass the window.
        self._owes_witness = self._is_draining = self._is_doomed = self._is_dropping = self._is_over = False
        if self._repeats:
            caller.limit_each_call()
        task._at_end.enter_context(own_contexts())
        task._at_end.push(self._close)

    # -- what the tape and the chain see -----------------------------------------------------------------

    def ahead(self, rows: Iterator[Any], number: int | None = None) -> Iterator[Any]:
        """Yield rows, of which the first has this number on a tape. Later calls start while `take` waits."""
        if self._waiting:  # the last file has given enough rows
            self._drop_calls(LAST_CALLS_S)
        self._rows, self._next_number = rows, self._next_number if number is None else number
        self._reader_cursor = self._input.cursor()
        while not self._is_over and (self._waiting or self._read_for_turn()):
            call = self._turn = self._waiting.popleft()
            if call.number in self._suspects:
                self._blamed = call.number
            for row, cursor in zip(call.read, call.cursors, strict=True):
                self._input.return_to(cursor)
                yield row
            if self._turn is call and self.calls.takes_batches:  # the chain seeks more rows for a last batch
                break
            self._room_bytes += call.weight_bytes
        self._input.return_to(self._reader_cursor)
        if self._read_error is not None:
            raise self._read_error
        if self._is_over:
            yield from rows

    def take(self, rows: list[Any]) -> Iterable[Any]:
        """Return the results of the call whose turn it is, or raise its error."""
        call, self._turn = self._turn, None
        caller = self._caller
        if call is None:  # it is a trial's, or its record has become several rows
            call = self._new_call(caller.row or 0)
        if call.state is _State.READ:
            if caller.row is not None:
                call.tried.failures = call.tried.ended = caller.tries.failures
            self._begin(call, rows, (vars(task).get("input_path"), task._part_path))
        if caller.witnesses is not None:
            is_called = call.lookup is None or bool(call.lookup.missing)
            next(caller.witnesses.reaching(self.calls.call.function, iter((None,)), is_called=is_called))
        while True:
            self._wait_for(call)
            if self._fallback is not None and self._fallback.is_scouted:
                return self._scouted(call)
            try:
                return self._results(call)
            except Held:  # by its cache, which could not halve it yet
                self._in_flight += 1
                self._hold(call)

    def drain(self) -> bool:
        """Between two calls: read no further until all have had their turn. Return whether they have."""
        self._is_draining = self._turn is not None and self._turn.state is not _State.READ
        self._is_draining |= bool(self._waiting)
        return not self._is_draining

    def saved_s(self, rows: float) -> float:
        """Between two calls: return the time that dividing would save, if so many rows await their turn."""
        if self._limit is not None or self._rows is None:
            return 0.0
        now = monotonic()
        begun = sum(len(call.read) for call in self._waiting)
        return self.pace.saved_s(rows - begun, now - next((one.began_at for one in self._running), now))

    def pass_on(self) -> None:
        """The window is drained, and the remaining rows are for others to compute."""
        self._is_over = True

    def _results(self, call: _Call) -> Iterable[Any]:
        self._count_failures(call)
        if call.decision is not None and call.decision.then is Then.FALL_BACK:
            return self._fall_back(call)
        if call.last is not None:
            self._count(call.last)
        if call.error is not None:
            if call.decision is not None and not (self._skips_errors and call.decision.then is Then.FAIL):
                self._caller.end_with(call.decision._replace(pause_s=0.0), call.tried.number, self._index)
            try:
                raise call.error
            finally:
                call.error = call.last = None  # its traceback has this frame
        results = None if call.last is None else call.last.results
        if call.lookup is None:
            return released(results or ())
        assert self._cache is not None
        return self._cache.results_of(call.lookup, results or {})

    @staticmethod
    def _count(one: Try) -> None:
        if one.counters:
            task.counters.update(one.counters)
        for reason in one.listed:
            task.report_skipped(reason)

    def _count_failures(self, call: _Call) -> None:
        """Count those that were followed by another try here."""
        tries = self._caller.tries
        failures = call.tried.failures - (call.decision is not None and call.error is not None)
        if self._caller.row is None:
            tries.retried += max(0, failures)
        else:
            tries.failures = max(tries.failures, failures)

    def _fall_back(self, call: _Call) -> Iterable[Any]:
        assert self._fallback is not None
        assert call.held is not None
        given_up = GivenUp(call.held)
        if self._cache is not None and call.lookup is not None:
            return self._cache.given_up(call.lookup, given_up)
        return self.calls.stage.fallen_back(self._fallback, call.rows, given_up)

    def _wait_for(self, call: _Call) -> None:
        """Even if the call is over, the others are served once."""
        wait_s = 0.0
        while True:
            self._collect(wait_s)
            now = monotonic()
            while self._pausing and self._pausing[0][0] <= now:
                self._end_pause(heappop(self._pausing)[2])
            self._read_ahead(call)
            wait_s = min(self._start_ready(call), self._cancel_overdue(now))
            if self._doubted and not (self._running or self._ready or self._pausing):
                self._settle_doubts()
                wait_s = 0.0
            if self._pausing:
                wait_s = min(wait_s, self._pausing[0][0] - now)
            if call.state is _State.DONE or call.state is _State.FAILED:
                self._mark(None, 0.0)
                return
            if self._held and not (self._running or self._ready or self._pausing or self._aside):
                if self._caller.scout is not None:
                    return
                self._settle_held()
                wait_s = 0.0
            self._mark(call, wait_s)

    def _mark(self, turn: _Call | None, wait_s: float) -> None:
        self.is_idle = turn is not None and not self._running
        for one, call in self._running.items():
            is_alone = call is turn and len(self._running) == 1
            grace_s = CANCELLING_FRACTION * self._caller.setup.limit_s if self._may_cancel(call) else 0.0
            row = None if is_alone else self._caller.numbering.row_of(call.number)
            self._caller.setup.mark.set_oldest(row, one.began_at + grace_s)
            return
        self._mark_idle(wait_s)

    def _mark_idle(self, wait_s: float) -> None:
        """No try is running, and none is expected for so long."""
        self._caller.renew_limit(min(wait_s, 1e9))
        self._caller.setup.mark.set_oldest(None, 0.0)

    # -- reading -----------------------------------------------------------------------------------------

    def _read_for_turn(self) -> bool:
        """The window is empty, so the tape decides on the next call before it begins."""
        self._is_draining = False
        self._input.return_to(self._reader_cursor)
        return self._read() is not None

    def _read_ahead(self, turn: _Call) -> None:
        if not self._may_read(turn):
            return
        path = vars(task).get("input_path"), task._part_path
        with self._caller.outside():
            cursor = self._input.cursor()
            while self._may_read(turn):
                self._input.return_to(self._reader_cursor)
                if (call := self._read()) is None:
                    break
                rows = self.calls.expected_rows(call.read)
                if not self.calls.spans_files:
                    path = vars(task).get("input_path"), task._part_path
                if rows is not None:
                    self._begin(call, rows, path)
            self._input.return_to(cursor)

    def _may_read(self, turn: _Call) -> bool:
        if (
            self._in_flight >= self._most_in_flight
            or self._rows is None
            or self._is_draining
            or self._is_doomed
        ):
            return False
        if self._fallback is not None and self._holds_back(self._fallback):
            return False
        number = self._next_number
        if number in self._suspects or number - turn.number > turn.number - self._blamed:
            return False
        if self._limit is not None and number >= max(self._limit, 2 * turn.number):
            return False
        is_refused = turn.state is _State.PAUSING and turn.tried.answer.is_refusal  # that may take minutes
        has_room = (is_refused or len(self._waiting) < self._most_calls) and self._room_bytes > 0
        return has_room or self._owes_witness

    def _holds_back(self, fallback: Fallback) -> bool:
        if self._aside is not None or fallback.is_scouted:
            return True
        return bool(self._held or self._pausing) and fallback.holds.must_settle

    def _read(self) -> _Call | None:
        if self._rows is None:
            return None
        call = self._new_call(self._next_number)
        try:
            call.read = self.calls.next_rows(self._with_cursors(self._rows, call.cursors))
        except Exception as error:
            self._read_error = error
        self._reader_cursor = self._input.cursor()
        if not call.read:
            self._rows = None
            return None
        self._next_number += len(call.read)
        self._weigh(call, call.read, CALL_BYTES)
        self._waiting.append(call)
        return call

    def _new_call(self, number: int) -> _Call:
        return _Call(number, self._caller.numbering.tried_ahead(self._index, number))

    def _with_cursors(self, rows: Iterator[Any], cursors: list[Any]) -> Iterator[Any]:
        for row in rows:
            cursors.append(self._input.cursor(is_frozen=True))
            yield row

    def _weigh(self, call: _Call, values: object, more_bytes: int = 0) -> None:
        if call.read:  # any other call is gone before the next is read
            weight_bytes = weight_of(values) + more_bytes
            call.weight_bytes += weight_bytes
            self._room_bytes -= weight_bytes

    # -- starting ----------------------------------------------------------------------------------------

    def _begin(self, call: _Call, rows: list[Any], path: tuple[str | None, Callable[[], str]]) -> None:
        call.rows, call.path = rows, path
        cache, witnesses = self._cache, self._caller.witnesses
        is_trial = witnesses is not None and witnesses.repeated is self.calls.call.function
        if cache is not None and not is_trial:  # a stored result would prove nothing
            call.path = None, cache.refuse_path
            try:
                if not self._has_misses(call):
                    if self._stash and call.state is _State.DONE:
                        self._recall(call)  # its rows count as computed
                    return
            except Exception as error:
                self._fail(call, error)
                return
        self._in_flight += 1
        call.state = _State.READY
        if self._fallback is not None and (used_up := self._fallback.take_used_up()):
            self._give_up(call, GivenUp.after_crash(used_up).call)
        elif is_trial or not (self._stash and self._recall(call)):
            self._make_ready(call)

    def _has_misses(self, call: _Call) -> bool:
        assert self._cache is not None
        lookup = self._cache.looked_up(call.rows)
        shared = next((key for key in lookup.missing if key in self._sharing), None)
        if shared is not None:
            call.state = _State.SHARING
            self._sharing[shared].append(call)
            return False
        call.lookup = lookup
        self._weigh(call, lookup.stored)
        if not lookup.missing:
            call.state = _State.DONE
            return False
        self._cache.prepare_call(lookup.missing, self._in_flight)
        self._sharing.update((key, []) for key in lookup.missing)
        return True

    def _make_ready(self, call: _Call) -> None:
        call.state = _State.READY
        heappush(self._ready, (call.number, next(self._order), call))

    def _start_ready(self, turn: _Call) -> float:
        """Start the first rows first. Return when to ask the rate limiter again, in s."""
        started: dict[Try, _Call] = {}
        wait_s = inf
        while self._ready and len(self._running) + len(started) < self._most_in_flight:
            call = self._ready[0][2]
            self.calls.prepare()
            now = monotonic()
            if closed_s := max(0.0, self._closed_until - now) or self._limiter.start(now):
                wait_s = closed_s
                break
            heappop(self._ready)
            call.state = _State.RUNNING
            attempt = max(self._caller.tries.attempt, call.tried.failures + 1)
            work = self.calls.work(self._copies(call))
            started[Try(work, self._ended, attempt, *call.path, began_at=monotonic())] = call
        if started:
            self._owes_witness = False
            self._running.update(started)
            self._mark(turn, 0.0)  # a call may crash at once
            try:
                runner = loop_of_process() if self._is_async else threads_of_step()
                runner.start(list(started), len(self._running), self._most_in_flight)
            except Exception:
                self._running = {one: call for one, call in self._running.items() if one not in started}
                raise
        return wait_s

    def _copies(self, call: _Call) -> list[Any]:
        """A call may change its rows, while the tape reads them and a retry needs them."""
        if call.snapshot is None:
            call.snapshot = RowSnapshot(self._argument(call))
        copy = call.snapshot.copy()
        return copy if self.calls.takes_batches else [copy]

    def _argument(self, call: _Call) -> Any:
        """Return the row or the batch that the function gets."""
        if not self.calls.takes_batches:
            return call.rows[0]
        return call.rows if call.lookup is None else [miss.row for miss in call.lookup.missing.values()]

    def _may_cancel(self, call: _Call) -> bool:
        """Once a hang has ended an attempt, only a kill can give the evidence against its row."""
        caller = self._caller
        needs_kill = caller.witnesses is not None and (call.tried.ended or caller.trial)
        return bool(self._is_async and self._repeats and caller.setup.limit_s and not needs_kill)

    def _cancel_overdue(self, now: float) -> float:
        """Return when the next try is due, in s."""
        for one, call in self._running.items():
            if one not in self._cancelled:
                if not self._may_cancel(call):
                    break
                if (left_s := one.began_at + self._caller.setup.limit_s - now) > 0:
                    return left_s
                self._cancelled.add(one)
                loop_of_process().cancel(one)
        return inf

    # -- ending ------------------------------------------------------------------------------------------

    def _collect(self, wait_s: float) -> None:
        if wait_s > 0:
            try:
                one = next_within(self._ended, None if wait_s == inf else wait_s)
            except Empty:
                return
            self._take_in(one)
        while not self._ended.empty():
            self._take_in(self._ended.get())

    def _take_in(self, one: Try) -> None:
        call = self._running.pop(one)
        self._cancelled.discard(one)
        call.last, error = one, one.error
        one.error, one.work = None, list
        if one.is_cancelled:  # whatever it has made of that
            text = f"{self.calls.call.place} ran longer than {self._caller.setup.limit_s:g} s for one row"
            error = CallTimeout(text).with_traceback(None if error is None else error.__traceback__)
        if call is self._aside:
            call.error = error
            self._finish(call, _State.DONE)
        elif error is None:
            self._returned(call, one)
        else:
            self._raised(call, error, is_overdue=one.is_cancelled)

    def _returned(self, call: _Call, one: Try) -> None:
        if call.lookup is not None:
            assert self._cache is not None
            try:
                one.results = self._cache.store(call.lookup.missing, iter(released(one.results)), one.listed)
            except Exception as error:
                self._fail(call, error)
                return
            self._weigh(call, one.results)
        else:
            self._weigh(call, [held.row if type(held) is RowSnapshot else held for held in one.results])
        snapshot, call.snapshot, self._refused = call.snapshot, None, None
        self._finish(call, _State.DONE)
        self._caller.note_slow()  # ready results look quick to the tape
        self._good_from, self._good_until = max(self._good_from, one.began_at), monotonic()
        self.pace.returned(one.began_at, self._good_until, len(call.read))
        if self._fallback is not None and snapshot is not None:
            self._fallback.holds.succeeded(one.began_at, self._good_until, snapshot, call.path[0])
            if self._held:
                self._release_held()
        if self._doubted:
            doubted, self._doubted = self._doubted, []
            for other in doubted:
                self._doubt(other)

    def _raised(self, call: _Call, error: BaseException, *, is_overdue: bool) -> None:
        caller, now = self._caller, monotonic()
        may_repeat = self._repeats and caller.tries.most > 0 and caller.may_repeat(error)
        if self._is_dropping or not may_repeat or (self._skips_errors and not is_overdue):
            self._fail(call, error, ends_attempt=is_overdue)
            return
        is_new = call.first_failed_at == inf
        call.first_failed_at = min(call.first_failed_at, now)
        known = self._known_of(call, error)
        if self._fallback is None:
            decision = caller.decided(error, call.tried, known)
        else:
            missing = () if call.lookup is None else call.lookup.missing
            decision = self._fallback.decided(error, call.tried, known, missing, behind=MOST_ROWS)
        call.decision, then = decision, decision.then
        if then in (Then.HOLD, Then.FALL_BACK):
            self._failed_for_fallback(call, error, decision)
            return
        is_last = then is Then.NEW_PROCESS and not self._is_resumable
        if is_last or then is Then.FAIL or decision.tries >= caller.tries.most:
            self._fail(call, error, ends_attempt=is_last or (is_overdue and not self._is_given_up()))
            return
        if then is Then.WAIT:
            if is_new and self._refused is not None:
                self._closed_until = max(self._closed_until, now + decision.pause_s)
            self._refused = call
        call.witness_from = {Then.MAKE_AGAIN: inf, Then.FAIL_TASK: -inf, Then.NEW_PROCESS: now}.get(then)
        self._owes_witness |= then is Then.NEW_PROCESS
        call.error, call.state = error, _State.PAUSING
        heappush(self._pausing, (now + decision.pause_s, next(self._order), call))
        clear_frames(error)
        if then not in (Then.WAIT, Then.FAIL_TASK):
            self._tell_error(call)

    def _known_of(self, call: _Call, error: BaseException) -> FailedTry:
        assert call.snapshot is not None
        caller = self._caller
        if not call.snapshot.is_complete:
            caller.why_repeats = CANNOT_RESTORE
            if self._fallback is not None and isinstance(error, Exception) and not self._is_resumable:
                # The tries of its task stand in for its own.
                call.tried.failures = max(call.tried.failures, caller.tries.attempt - 1)
        return FailedTry(
            call.number,
            call.snapshot.is_complete,
            is_process_cleared=self._is_resumable or self._good_from > call.first_failed_at,
            has_fallback=self._fallback is not None,
        )

    @property
    def _is_resumable(self) -> bool:
        return self._caller.numbering.is_resumable

    def _is_given_up(self) -> bool:
        """Whether `skip:N` takes a call that has failed in its last try."""
        return self._skips_errors and self._is_resumable and self._caller.tries.most > 1

    def _tell_error(self, call: _Call) -> None:
        assert call.error is not None
        cursor = self._input.cursor()
        self._input.return_to(call.cursors[-1] if call.cursors else cursor)
        self._caller.tell_retry(error_line(call.error))
        self._input.return_to(cursor)

    def _end_pause(self, call: _Call) -> None:
        if not self._running:  # otherwise it would hold up all calls, for each error
            collect_cycles()
        if call.held is None:
            self._doubt(call)
        else:
            self._hold(call)

    def _doubt(self, call: _Call) -> None:
        if call.witness_from is None or self._good_from > call.witness_from:
            self._retry(call)
        else:
            call.state = _State.DOUBTED
            self._doubted.append(call)

    def _retry(self, call: _Call) -> None:
        if call.witness_from == -inf:
            self._tell_error(call)
        call.error = call.decision = call.held = None
        self._make_ready(call)

    def _settle_doubts(self) -> None:
        """No witness can come. But the process works if a call has returned since all these failed."""
        doubted, self._doubted = self._doubted, []
        may_stay = all(self._may_stay(call) for call in doubted)
        for call in doubted:
            if may_stay:
                self._retry(call)
            else:
                assert call.error is not None
                self._fail(call, call.error, ends_attempt=True)

    def _may_stay(self, call: _Call) -> bool:
        if call.witness_from in (inf, -inf):
            return False
        if call.first_failed_at < self._good_until:
            return True
        if type(call.error) is CallTimeout:  # only a new process can give the evidence against it
            return False
        return self._rows is None and any(one.state is _State.DONE for one in self._waiting)

    def _fail(self, call: _Call, error: BaseException, *, ends_attempt: bool = False) -> None:
        call.error = error
        if self.calls.is_lenient and (ends_attempt or self._fallback is not None):
            vars(error)["ends_attempt"] = True  # see `lenient_results`
        self._is_doomed |= ends_attempt or not self._skips_errors
        self._finish(call, _State.FAILED)

    def _finish(self, call: _Call, state: _State) -> None:
        is_in_flight = call.state is not _State.READ
        call.state = state
        if not is_in_flight:
            return
        self._in_flight -= 1
        if call.lookup is None:
            return
        for other in [other for key in call.lookup.missing for other in self._sharing.pop(key, ())]:
            other.state = _State.READ
            self._begin(other, other.rows, other.path)

    # -- with a fallback ---------------------------------------------------------------------------------

    def _failed_for_fallback(self, call: _Call, error: BaseException, decision: Decision) -> None:
        assert self._fallback is not None
        assert call.snapshot is not None
        holds, cursor = self._fallback.holds, self._input.cursor()
        clear_frames(error)
        self._input.return_to(call.cursors[-1] if call.cursors else cursor)
        held = holds.failed(error, call.tried, call.snapshot, self._number_of(call))
        self._input.return_to(cursor)
        is_halved = self._cache and call.lookup and self._cache.halves(call.lookup.missing, error)
        if decision.then is Then.FALL_BACK or is_halved:
            self._give_up(call, held)
            return
        call.held, call.error, call.state = holds.hold(held), error, _State.PAUSING
        self._owes_witness = True
        heappush(self._pausing, (monotonic() + decision.pause_s, next(self._order), call))

    def _give_up(self, call: _Call, held: HeldCall) -> None:
        call.held, call.error, call.tried = held, held.error, held.tried
        call.decision = Decision(Then.FALL_BACK, call.tried.failures)
        self._finish(call, _State.FAILED)

    def _hold(self, call: _Call) -> None:
        assert self._fallback is not None
        assert call.held is not None
        if not self._fallback.is_scouted and self._fallback.holds.is_released(call.held):
            self._go_on(call)
            return
        call.state = _State.HELD
        self._in_flight -= 1
        self._held.append(call)

    def _release_held(self) -> None:
        held, self._held = self._held, []
        self._in_flight += len(held)
        for call in held:
            self._hold(call)

    def _go_on(self, call: _Call) -> None:
        assert call.held is not None
        if call.held.has_last_try:
            call.tried = call.held.tried
            self._retry(call)
        else:
            self._give_up(call, call.held)

    def _settle_held(self) -> None:
        assert self._fallback is not None
        is_at_end = self._rows is None and self._read_error is None
        held = [call.held for call in self._held if call.held is not None]
        self._mark_idle(0.0)
        untaped = self._next_number if self._caller.row is None else 0
        ahead = sum(len(call.rows) for call in {*self._held, *self._waiting})
        self._fallback.holds.rows_read = max(untaped, ahead)
        self._fallback.holds.settle(held, may_wait=self._stash_finished if is_at_end else None)
        self._release_held()

    def _tried_aside(self, argument: Any) -> list[Any]:
        """Make one try beside the rows, and serve the others meanwhile."""
        call = self._aside = _Call(self._caller.row or 0, Tried(0))
        call.rows = argument if self.calls.takes_batches else [argument]
        call.path = vars(task).get("input_path"), task._part_path
        self._in_flight += 1
        self._make_ready(call)
        try:
            self._wait_for(call)
        finally:
            self._aside = None
        assert call.last is not None
        if call.error is not None:
            raise call.error
        self._count(call.last)
        return released(call.last.results)

    def _scouted(self, call: _Call) -> Iterable[Any]:
        assert self._fallback is not None
        if call.state is _State.HELD and call.held is not None:
            self._held.remove(call)
            self._in_flight += 1
            self._finish(call, _State.FAILED)
            self._fallback.holds.stash_call(call.held)
        elif call.state is _State.DONE:
            self._stash_call(call)
        else:
            with suppress(Held):
                deque(self._results(call), maxlen=0)
        return ()

    # -- the stash ---------------------------------------------------------------------------------------

    def _number_of(self, call: _Call) -> int:
        row = self._caller.numbering.row_of(call.number) if call.read else None
        return self._caller.number if row is None else row

    def _recall(self, call: _Call) -> bool:
        """Take what an earlier attempt has left of a call. Return whether there was anything."""
        is_stored = call.state is _State.DONE
        key = key_of(self._number_of(call), call.rows if is_stored else self._argument(call))
        earlier = self._stash.take(key) if self._fallback is None else self._fallback.holds.recalled(key)
        if isinstance(earlier, HeldCall) and not is_stored:
            call.held, call.error = earlier, earlier.error
            self._hold(call)
            return True
        if not isinstance(earlier, Finished) or is_stored != (call.lookup is not None):
            return False
        call.last = Try(list, self._ended, counters=Counter(earlier.counters), listed=earlier.listed)
        call.last.results = earlier.results
        self._weigh(call, earlier.results)
        if not is_stored:
            self._finish(call, _State.DONE)
        return True

    def _stash_call(self, call: _Call) -> bool:
        one = call.last
        if one is None:  # its rows have stored results
            return True
        is_stored = call.lookup is not None
        key = key_of(self._number_of(call), call.rows if is_stored else self._argument(call))
        results = one.results if is_stored else released(one.results)
        return self._stash.add(key, Finished(results, dict(one.counters), one.listed))

    def _stash_finished(self) -> bool:
        """Prepare the calls that wait for their turn for another attempt. Return whether none is lost."""
        is_complete = True
        for call in self._waiting:
            if call.state is _State.DONE:
                is_complete &= self._stash_call(call)
            elif call.state is _State.FAILED and call.held is not None and self._fallback is not None:
                is_complete &= self._fallback.holds.stash_call(call.held)
        return is_complete

    # -- closing -----------------------------------------------------------------------------------------

    def _close(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        """Wait for the running calls, whose results may go to a cache. The task may not outlive them."""
        is_interrupted = isinstance(error, KeyboardInterrupt)
        stashes = (
            error is not None and self._repeats and not (is_interrupted or isinstance(error, MemoryError))
        )
        self._drop_calls(0.0 if is_interrupted else LAST_CALLS_S, stashes=stashes)
        if self._running:
            self._input.leave_calls_running()

    def _drop_calls(self, wait_s: float, *, stashes: bool = False) -> None:
        self._mark_idle(2 * LAST_CALLS_S)
        self._is_dropping = True
        if self._cache is not None or not self._is_async:
            self._await_running(wait_s)
        if self._is_async:
            for one in self._running:
                loop_of_process().cancel(one)
            self._await_running(wait_s)
        if stashes:
            self._stash_finished()
        self.finished_ahead += sum(len(call.read) for call in self._waiting if call.state is _State.DONE)
        self._room_bytes += sum(call.weight_bytes for call in self._waiting)
        for calls in (self._waiting, self._ready, self._pausing, self._doubted, self._held, self._sharing):
            calls.clear()
        self._in_flight, self._read_error = len(self._running), None
        self._is_dropping = self._is_doomed = False

    def _await_running(self, wait_s: float) -> None:
        until = monotonic() + wait_s
        while self._running and (left_s := until - monotonic()) > 0:
            self._collect(left_s)
