"""The calls of one executor, as the user's threads see them: submitting, shutting down, and exiting.

Shell: starts the thread of `mapreduce.extensions.calls.direct.dispatcher`.
"""

from __future__ import annotations

import atexit
import signal
import threading
import time
import weakref
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from inspect import isroutine
from types import CodeType, FrameType, FunctionType
from typing import Any, NamedTuple

from mapreduce.errors import ShareFailed
from mapreduce.extensions.calls.call_endings import in_words_of_calls
from mapreduce.extensions.calls.call_writer import Pickled
from mapreduce.extensions.calls.direct.decisions import Policy
from mapreduce.extensions.calls.direct.departure import DepartingDispatcher
from mapreduce.extensions.calls.direct.dispatcher import Submission
from mapreduce.extensions.calls.direct.script_end import calls_of_process, finish_calls
from mapreduce.extensions.calls.direct.sites import Sites
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.objects.object_kinds import PACKAGES, Kind, kind_of
from mapreduce.extensions.calls.programs import Packer, Program, Series
from mapreduce.extensions.calls.short_arguments import short_arguments
from mapreduce.extensions.calls.unread import CallFuture, Receiver, UnreadFailures
from mapreduce.frames import caller_of, current_frames, locals_of
from mapreduce.interfaces.sessions.session import Session
from mapreduce.system import difference_rule
from mapreduce.system.awake_waits import wait_awake
from mapreduce.system.warning_lines import warning_on_success

BURST_S = 0.003
SMALL_CALL_BYTES = 1024


class CallGroup(NamedTuple):
    """How many calls have followed a first one, and whether all of them take little memory."""

    followers: int = 0
    is_small: bool = False


class _Burst(threading.local):
    """A thread's run of submits. It has a `series` if it is uninterrupted."""

    series: Series | None = None
    latest: weakref.ref[CallFuture] | None = None


class Calls:
    """Takes calls, and returns their futures. It closes `session`, `large` and `sites` after `shutdown`.

    Args:
        slots: how many there are before a site has told its own.
        default_workers: the limit on running calls unless `resize` sets another.
    """

    def __init__(
        self,
        session: Session,
        large: LargeValues,
        packer: Packer,
        sites: Sites,
        *,
        policy: Policy,
        slots: int,
        default_workers: int | None,
    ) -> None:
        self.large = large
        self.packer = packer
        self.sites = sites
        self.unread = UnreadFailures()
        self._session = session
        self._first_slots = slots
        self._default_workers = default_workers
        self._max_workers = default_workers
        self._per_site: int | None = None
        self.counts_processes = False
        self._is_shut = False
        self._burst = _Burst()
        # Both are reentrant, because garbage collection may shut down at any point.
        self._lock = threading.RLock()
        self._dispatcher = DepartingDispatcher(
            session, sites, policy, self._check_skipped, large.sweep, packer.shared
        )
        self._packing = self._dispatcher.packing
        self._closed = threading.Event()
        self.backlog = self._dispatcher.backlog
        self._watch_failures()
        prepare_interrupts()
        session.guard_threads()
        calls_of_process.add(self)
        self._thread = threading.Thread(target=self._serve, name="ringreduce-calls", daemon=True)
        self._thread.start()

    @property
    def broken(self) -> BaseException | None:
        """The error of all further calls, if there is one."""
        return self._dispatcher.broken

    @property
    def workers(self) -> int:
        """How many calls can run at a time."""
        if self._session.engine.is_local:
            return self._max_workers or self._first_slots
        slots = self._dispatcher.slots or self._first_slots
        return min(slots, self._max_workers or slots)

    def resize(
        self, max_workers: int | None, *, per_site: int | None = None, counts_processes: bool = False
    ) -> None:
        """Set how many calls run at a time, in all and on each site. The total may count idle workers too."""
        self.counts_processes = counts_processes
        self._per_site = per_site
        self._max_workers = max_workers or self._default_workers
        self._dispatcher.resize(self._max_workers, self.workers, per_site, counts_processes=counts_processes)

    @contextmanager
    def burst(self, *, is_uninterrupted: bool = False) -> Iterator[None]:
        """Expect several calls, so that the first ones do not leave in a batch each.

        Args:
            is_uninterrupted: none of the user's code runs between them, so globals are compared only once.
        """
        self._burst.series = Series() if is_uninterrupted else None
        self._dispatcher.hold(BURST_S)
        try:
            yield
        finally:
            self._burst.series = None
            self._dispatcher.release()

    def submit(
        self, values: Sequence[Any], keywords: Mapping[str, Any], name: str | None = None, items: int = 1
    ) -> CallFuture:
        """Take a function with its arguments. A wrapper passes the `name` and number of what it wraps."""
        self._check_open()
        own_name, code = identify(values[0])
        arguments = () if name else short_arguments(values[1:], keywords)
        name = name or own_name
        future = self.unread.future(name)
        self._burst.latest = weakref.ref(future)
        submission = Submission(future, name, arguments, None, Pickled(), items)
        with self._packing:
            series = self._burst.series
            try:
                self._prepare(submission, values, keywords)
            except Exception as error:
                if series is not None:
                    series.last = None  # no group may follow it
                self._check_open()  # another thread's shutdown cancels the sending of files
                if isinstance(error, ShareFailed) and not self._dispatcher.deliveries.is_own_thread():
                    raise  # or a map would try again for each item; in a callback, nobody would see it
                future.give_up(in_words_of_calls(f"{name}()", error))
                return future
        call = self._call_of(submission.program, (name, id(code)), submission.pickled)
        call.is_urgent = not items and self._may_wait_for_script()
        with self._lock:
            self._check_open()
            if self._dispatcher.unfinished < self.workers:  # so `cancel` does not depend on a race
                future.set_running_or_notify_cancel()
            self._dispatcher.add({call: submission}, is_followed=self._burst.series is not None)
        return future

    @property
    def latest_submit(self) -> object:
        """A mark for `future_since`."""
        return self._burst.latest

    def future_since(self, mark: object) -> list[CallFuture]:
        """Return the future of this thread's latest `submit`, if that came after the mark.

        Ctrl-C may strike when a call is on its way, and its future has not reached the caller.
        """
        latest = self._burst.latest
        future = None if latest is None or latest is mark else latest()
        return [] if future is None else [future]

    def submit_group(
        self, function: object, items: Sequence[Any], receivers: Iterable[Receiver]
    ) -> CallGroup:
        """Follow `function(item)`, the first call of an uninterrupted burst, with those of further items.

        It may take only the first few. Whatever has stopped it shows when the next item goes to `submit`.
        """
        series = self._burst.series
        if series is None or series.program is None or series.last is None or not self._is_open:
            return CallGroup()
        with self._packing:
            pickles = self.packer.prepare_group(items, series)
        name, code = identify(function)
        timed_as = name, id(code)
        calls = {}
        for pickled, item, receiver in zip(pickles, items, receivers, strict=False):
            submission = Submission(receiver, name, short_arguments((item,), {}), series.program, pickled)
            calls[self._call_of(series.program, timed_as, pickled)] = submission
        with self._lock:
            if not self._is_open:
                return CallGroup()
            self._dispatcher.add(calls, is_followed=True)
        is_small = all(
            one.size_bytes <= SMALL_CALL_BYTES and not one.large for one in (series.last, *pickles)
        )
        return CallGroup(len(calls), is_small)

    def rehearse(
        self,
        values: Sequence[Any],
        keywords: Mapping[str, Any],
        check: Callable[[], None],
        trial: Sequence[Any],
    ) -> CallFuture:
        """Pack a call and `check`, or raise. Return the future of `trial`, which loads its program."""
        with self._packing:
            self._session.lazy_share.open()  # peers prepare their folders while the program is packed
            with warning_on_success():
                self.packer.prepare(values, keywords)
                check()
            return self.submit(trial, {}, identify(values[0])[0], items=0)

    def has_only(self, futures: Collection[object]) -> bool:
        """Whether some of these calls are unfinished, and no others."""
        held = (submission.receiver for submission in self._dispatcher._unfinished.copy().values())
        unfinished = {one.future for one in held if not (isinstance(one, CallFuture) and one.done())}
        return bool(unfinished) and unfinished.issubset(futures)

    def succeed(self, earlier: Calls) -> None:
        """Take the place of calls whose workers were ended."""
        self.unread = earlier.unread
        self._watch_failures()
        self.packer.on_program = earlier.packer.on_program
        self.packer.stands_in = earlier.packer.stands_in
        self.packer.extra_modules = earlier.packer.extra_modules
        self.packer.has_one_worker = earlier.packer.has_one_worker
        self.packer.names_workers = earlier.packer.names_workers
        self.resize(
            earlier._max_workers, per_site=earlier._per_site, counts_processes=earlier.counts_processes
        )

    def shutdown(self, *, wait: bool, cancels: bool = False, stops: bool = False) -> None:
        """Take no more calls. `cancels` those that wait, and `stops` those that run."""
        if self not in calls_of_process:
            return
        with self._lock:
            self._is_shut = True
        if cancels or stops:
            self._dispatcher.cancel_waiting()
        self._dispatcher.finish(stops=stops)
        is_awaited = threading.current_thread() is self._thread or self._dispatcher.deliveries.is_own_thread()
        if wait and not is_awaited:
            wait_awake(self._closed.wait)  # Ctrl-C during `join` would mark the thread as ended
            self._thread.join()
            self._session.signals.close()  # the thread that closed the session could not remove the handler

    def abort(self, error: BaseException) -> None:
        """End the workers, and give an error to all unfinished and further calls."""
        with self._lock:
            self._dispatcher.broken = error
        self._dispatcher.finish(stops=True)

    def _watch_failures(self) -> None:
        """Futures hold the watch, and must not keep an ended pool's programs alive through it."""
        held = weakref.ref(self)
        shared = self.packer.shared

        def state_of_calls() -> Hashable | None:
            calls = held()
            return "no calls" if calls is None else calls._dispatcher.standstill()

        def end_calls(error: BaseException) -> None:
            calls = held()
            if calls is not None and calls._dispatcher.unfinished:
                calls.abort(error)

        tell = self._session.watch.tell
        watch = FailureWatch(self.unread, tell, lambda: shared.is_used, state_of_calls, end_calls)
        self.unread.on_unread = watch.start

    def _prepare(self, submission: Submission, values: Sequence[Any], keywords: Mapping[str, Any]) -> None:
        dispatcher = self._dispatcher
        series = self._burst.series
        if dispatcher.has_left:
            self._check_open()
        if dispatcher.has_left and dispatcher.fallback is not None:
            if series is not None:
                series.last = None
            submission.for_fallback = dispatcher.fallback.prepared(values, keywords)
            return
        if dispatcher.has_unloadable_program:
            dispatcher.has_unloadable_program = False
            self.packer.forget()
        is_busy = dispatcher.unfinished > 0
        if not is_busy:
            self.packer.expire()
        lazy_share = self._session.lazy_share
        shared = self.packer.shared
        if series is None or series.program is None:  # within a series, the script writes nothing
            self._check_open()  # a pool that has ended must not open its folder again
            shared.baselines.compare()
            lazy_share.sync(is_busy=is_busy)
        self._pack(submission, values, keywords)
        if not is_busy and lazy_share.share is not None and shared.baselines.add_new(shared.objects.copy()):
            lazy_share.sync()  # a baseline must be older than the files

    def _pack(self, submission: Submission, values: Sequence[Any], keywords: Mapping[str, Any]) -> None:
        dispatcher = self._dispatcher
        series = self._burst.series
        if dispatcher.fallback is None:
            submission.program, submission.pickled = self.packer.prepare(values, keywords, series)
            return
        with difference_rule.catching() as met:
            try:
                submission.program, submission.pickled = self.packer.prepare(values, keywords, series)
            finally:
                dispatcher.meet(met)

    def _may_wait_for_script(self) -> bool:
        """Whether calls of another pool may hold all slots until the script goes on."""
        others = (calls for calls in list(calls_of_process) if calls is not self)
        return any(calls.packer.shared.is_used and calls._dispatcher.unfinished for calls in others)

    def _call_of(self, program: Program | None, function: tuple[str, int], pickled: Pickled) -> Call:
        call = Call(program=id(program), function=function, size_bytes=pickled.size_bytes)
        if pickled.large:
            call.files = [value.digest for value in pickled.large]
            is_direct_on_ring = self.packer.stores_globals and not self._session.engine.is_local
            if is_direct_on_ring:  # its own values may travel inside its batch
                call.size_bytes += sum(value.size_bytes for value in pickled.large if value.uses == 1)
        return call

    @property
    def _is_open(self) -> bool:
        return not self._is_shut and self.broken is None

    def _check_open(self) -> None:
        if self.broken is not None:
            raise self.broken.with_traceback(None)
        if self._is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if self not in calls_of_process:
            raise RuntimeError("cannot schedule new futures after a fork")

    def _check_skipped(self) -> None:
        if self._packing.acquire(blocking=False):  # otherwise a later call is on its way
            try:
                self.packer.check_skipped()
            finally:
                self._packing.release()

    def _serve(self) -> None:
        with ExitStack() as closing:
            for close in (self._closed.set, self.large.close, self._session.close, self._dispatcher.close):
                closing.callback(close)
            try:
                self._dispatcher.run()
            except BaseException as error:  # every future gets it, so that none waits for ever
                with self._lock:
                    self._dispatcher.broken = error


def identify(function: object) -> tuple[str, CodeType | None]:
    """Return a callable's name, and its code, which tells one lambda from another."""
    while isinstance(function, partial):
        function = function.func
    if isinstance(function, FunctionType):
        return function.__name__, function.__code__
    class_name = type(function).__name__
    if isroutine(function) or isinstance(function, type):
        return getattr(function, "__name__", class_name), getattr(function, "__code__", None)
    return class_name, None


atexit.register(finish_calls)  # for executors of threads that outlive the main one


# -- failure watch --------------------------------------------------------------------------------------
#
# Reports a failed call that the script has not read, and ends a script that waits for it in vain.
#
# Theory
# ------
# A call that ringreduce refuses or loses never puts its item or sets its event. A script that waits for that
# would not reach the end of its pool, where unread failures are raised (`mapreduce.extensions.calls.unread`).
#
# But a script may wait for other calls, and deal with the failure later. So it is ended only at a
# *standstill*:
#
# 1. its pool shares objects with it, and has an unread failure;
# 2. the pool has no call left, or all that run wait for shared objects, and none has changed any;
# 3. the main thread waits too, without a timeout. A wait for a shared object may have one if the script has
#    dropped the failed call's future, since it then ends with that error in any case.
#
# ==========================================  ==============================================================
# when                                        then
# ==========================================  ==============================================================
# a failure has been unread for `LOOK_S`      a warning shows it, once for like failures
# a standstill has lasted for `STANDSTILL_S`  the calls that are left get its error, and so does the main
#                                             thread if it waits for a shared object
# ==========================================  ==============================================================
#
# The watch has a thread of its own, since the script may wait on after it has closed the pool.

LOOK_S = 0.5
STANDSTILL_S = 10.0  # another thread or process of the script may still end it


@dataclass(eq=False, repr=False)
class FailureWatch:
    """The watch over the unread failures of one executor.

    Attributes:
        tell: shows a warning.
        shares_objects: whether the calls have got any object of `multiprocessing`.
        state_of_calls: returns None while a call works; else what changes when any gets further.
        end_calls: gives an error to the calls that are left.
    """

    failures: UnreadFailures
    tell: Callable[[str], None]
    shares_objects: Callable[[], bool]
    state_of_calls: Callable[[], Hashable | None]
    end_calls: Callable[[BaseException], None]
    _is_running: bool = False
    _lock: threading.RLock = field(default_factory=threading.RLock)
    _standstill: object = None
    _standstill_since: float = 0.0

    def start(self) -> None:
        """Watch until no failure needs it any more. Any thread may call this, any number of times."""
        with self._lock, suppress(RuntimeError):  # Python 3.12 starts no thread at exit
            if not self._is_running:
                threading.Thread(target=self._run, name="ringreduce-failures", daemon=True).start()
                self._is_running = True

    def look(self, now: float) -> None:
        """Report the failures that are due, and end a standstill that has lasted."""
        for failure in self.failures.take_unreported(before=now - LOOK_S):
            self.tell(f"warning: the program has not yet read this failure: {failure}")
        wait = wait_of_main_thread()
        calls = self.state_of_calls() if self.shares_objects() else None
        if wait is None or calls is None or (wait.has_timeout and wait.shared is None):
            self._standstill = None
            return
        standstill = calls, None if wait.has_timeout else wait.frame  # a loop begins ever new timed waits
        if standstill != self._standstill:
            self._standstill = standstill
            self._standstill_since = now
        if now - self._standstill_since < STANDSTILL_S:
            return
        self._standstill = None
        error = self.failures.first(must_be_dropped=wait.has_timeout)
        if error is None:
            return
        error.add_note("The program was ended, since it and its other calls only waited for shared objects.")
        if wait.shared is not None:
            interrupt_main_thread(wait, error)
        self.end_calls(error)

    def _run(self) -> None:
        while True:
            time.sleep(LOOK_S)
            self.look(time.monotonic())
            with self._lock:
                may_strand = self.shares_objects() and self.failures.are_unread
                if not may_strand and not self.failures.are_unreported:
                    self._is_running = False
                    self._standstill = None  # it holds a frame
                    return


# -- script waits ---------------------------------------------------------------------------------------
#
# Tells what the script's main thread waits for, and raises an error within a wait for a shared object.
#
# Such a wait sits in a system call, which only a signal with a Python handler interrupts. So a pool takes one
# signal that programs seldom use, unless the script has a handler for it. An `acquire()` that the script
# calls itself has no frame, and is not seen.

SIGNAL = signal.SIGRTMIN + 7 if hasattr(signal, "SIGRTMIN") else signal.Signals["SIGINFO"]
_OURS = ("mapreduce.extensions", "mapreduce.interfaces", "mapreduce.system.awake_waits")
_LIBRARIES = tuple(f"{name}." for name in (*PACKAGES, "threading", "queue", "concurrent.futures", *_OURS))

_pending: list[tuple[BlockingCall, BaseException]] = []  # at most one


class BlockingCall(NamedTuple):
    """A call of the script into a library that blocks.

    Attributes:
        frame: of the library's outermost function, which tells this wait from the next.
        shared: the object of `multiprocessing` that it waits for; None for a thread, a future or a pool.
    """

    frame: FrameType
    shared: Any
    has_timeout: bool


def wait_of_main_thread() -> BlockingCall | None:
    """Return None while the main thread runs other code."""
    frame = current_frames().get(threading.main_thread().ident or 0)
    outermost = None
    while frame is not None and f"{frame.f_globals.get('__name__')}.".startswith(_LIBRARIES):
        outermost = frame
        frame = caller_of(frame)
    if outermost is None:
        return None
    variables = locals_of(outermost)
    subject = variables.get("self")
    cls: type = type(subject)
    is_shared = kind_of(cls) not in (None, Kind.MEMORY, Kind.PIPE, Kind.PROGRESS_LOCK)
    return BlockingCall(outermost, subject if is_shared else None, _has_timeout(dict(variables)))


def _has_timeout(variables: dict[str, Any]) -> bool:
    if "methodname" not in variables:
        return variables.get("timeout") is not None
    # The generated methods of a Manager's proxies pass their arguments on, and a timeout comes last.
    arguments = variables["args"][1:] if variables["methodname"] == "put" else variables["args"]
    timeout = arguments[-1] if arguments else None
    return type(timeout) in (int, float) or (variables["kwds"] or {}).get("timeout") is not None


def prepare_interrupts() -> None:
    """Take the signal, if it is free. Only the main thread can."""
    if signal.getsignal(SIGNAL) == signal.SIG_DFL:
        with suppress(ValueError):
            signal.signal(SIGNAL, _raise_pending)


def interrupt_main_thread(wait: BlockingCall, error: BaseException) -> None:
    """Have the main thread's wait for a shared object raise an error."""
    if signal.getsignal(SIGNAL) is _raise_pending:
        _pending[:] = [(wait, error)]
        signal.pthread_kill(threading.main_thread().ident or 0, SIGNAL)


def _raise_pending(_number: int, _frame: FrameType | None) -> None:
    if not _pending:
        return
    wait, error = _pending.pop()
    # A Manager would send the answer to the abandoned question when the script asks its next one.
    with suppress(AttributeError):
        wait.shared._tls.connection.close()
        del wait.shared._tls.connection
    raise error
