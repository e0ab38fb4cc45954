"""Makes sure that a call which ringreduce has refused or lost is noticed.

Theory
------
A script that only wants files seldom reads its results. What a call raises then stays unseen, as with the
standard pools. But they would have run a call that we refuse or lose, so such a failure must not.

=====================================================  ===================================================
the script                                             the failure is
=====================================================  ===================================================
reads it                                               answered
reads a like failure after this call's `submit`        answered: a loop ends at its first error
leaves the pool's `with` block by an exception         answered
has dropped the call's future when the pool ends       raised there
still holds the future, which it may read afterwards   printed at exit unless it is read; the code is 1
=====================================================  ===================================================

Two failures are *alike* if they have the same function and class. Until the pool's end,
`mapreduce.extensions.calls.intake` reports them. That is all for a `ShareFailed`, which
`mapreduce.system.sharing.share_errors` raises at the end, whether it was read or not.

Shell: prints, and sets the exit code.
"""

from __future__ import annotations

import atexit
import gc
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from copy import copy
from functools import partial
from itertools import count
from typing import Any, NamedTuple, Protocol

from mapreduce.errors import JobError, ShareFailed
from mapreduce.system.awake_waits import wait_awake
from mapreduce.system.exit_code import set_exit_code
from mapreduce.system.line_starts import say

_Kind = tuple[str, type[BaseException]]

_unanswered: set[UnreadFailures] = set()


class Receiver(Protocol):
    """Gets the end of one call, once, unless the call is cancelled before it starts."""

    @property
    def future(self) -> CallFuture:
        """The future that cancels the call. Several calls may share it."""

    def may_start(self) -> bool:
        """Return whether the call is still wanted. It is asked before each sending, until it says no."""

    def set_result(self, result: Any) -> None:
        """Take what the call has returned."""

    def set_exception(self, exception: BaseException) -> None:
        """Take what the call has raised."""

    def give_up(self, error: BaseException) -> None:
        """Take a failure of ours."""


class CallFuture(Future[Any]):
    """A future that tells its executor when a failure of ours is read."""

    def __init__(self, failures: UnreadFailures, function: str, number: int) -> None:
        super().__init__()
        self._failures = failures
        self._function = function
        self._number = number
        self._kind: _Kind | None = None

    def result(self, timeout: float | None = None) -> Any:
        """See `Future.result`."""
        try:
            self._wait_for_end(timeout)
            return super().result(0)
        finally:
            self.note_read()
            del self  # the exception's traceback would hold the future in a cycle

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """See `Future.exception`."""
        self._wait_for_end(timeout)
        error = super().exception(0)
        self.note_read()
        return error

    def _wait_for_end(self, timeout_s: float | None) -> None:
        if not self.done():
            with self._condition:
                wait_awake(partial(self._condition.wait_for, self.done), timeout_s)

    @property
    def future(self) -> CallFuture:
        """See `Receiver`."""
        return self

    def may_start(self) -> bool:
        """See `Receiver`. From now on, `cancel` fails."""
        if self.running():
            return True
        try:
            return self.set_running_or_notify_cancel()
        except RuntimeError:  # the script has ended it itself
            return False

    def sibling(self) -> CallFuture:
        """Return a new future, for a call of the same function that was submitted at the same time."""
        return CallFuture(self._failures, self._function, self._number)

    def peek(self) -> BaseException | None:
        """Return the exception of a future that is done, on behalf of a later reader."""
        return super().exception()

    def note_read(self) -> None:
        """The script has seen how the call has ended."""
        if self._kind is not None:
            self._failures._answer(self._kind)

    def give_up(self, error: BaseException) -> None:
        """End with a failure of ours, unless the script has ended the future itself."""
        if not self.done():
            self._kind = (self._function, type(error))
            self._failures._add(self._kind, self, error)
        with suppress(InvalidStateError):
            self.set_exception(error)


class _Alike(NamedTuple):
    first: BaseException
    futures: list[weakref.ref[CallFuture]]


class UnreadFailures:
    """The failed calls of one executor whose results the script has not read. Any thread may use it.

    Attributes:
        on_unread: called when a failure is unlike those that are unread already.
    """

    def __init__(self) -> None:
        self.on_unread: Callable[[], None] = lambda: None
        self._unreported: dict[_Kind, float] = {}  # with the time of the failure
        self._reported: set[_Kind] = set()
        self._numbers = count(1)
        self._unread: dict[_Kind, _Alike] = {}
        self._answered_below: dict[_Kind, int] = {}  # a number of a call
        self._is_ignored = False
        self._lock = threading.RLock()  # garbage collection may close a `map` at any point

    @property
    def are_unread(self) -> bool:
        """Whether there is any."""
        return bool(self._unread)

    @property
    def are_unreported(self) -> bool:
        """Whether `take_unreported` has yet to return one."""
        return bool(self._unreported)

    def future(self, function: str) -> CallFuture:
        """Return the future of a new call."""
        return CallFuture(self, function, next(self._numbers))

    def ignore(self) -> None:
        """Report nothing, now or later: the script has got another error."""
        with self._lock:
            self._is_ignored = True
            self._unread.clear()
            self._unreported.clear()
            _unanswered.discard(self)

    def end_block(self, raised: type[BaseException] | None) -> None:
        """After the pool's end, raise a failure that nobody can read, unless the block has `raised`."""
        if raised is not None and not issubclass(raised, SystemExit):
            self.ignore()
        with self._lock:
            for kind in [kind for kind in self._unread if issubclass(kind[1], ShareFailed)]:
                self._answer(kind)
        if raised is not None or not self._unread:
            return
        error = self.first(must_be_dropped=True)
        if error is not None:
            self.ignore()
            raise error

    def first(self, *, must_be_dropped: bool) -> BaseException | None:
        """Return a copy of the first failure; with `must_be_dropped`, of the first that nobody can read."""
        if must_be_dropped:
            gc.collect()  # a failed future is in a cycle with its traceback
        with self._lock:
            for alike in list(self._unread.values()):
                if not must_be_dropped or any(future() is None for future in alike.futures):
                    return self._with_count(_without_frames(alike.first))
        return None

    def take_unreported(self, before: float) -> list[BaseException]:
        """Return the failures from before a monotonic time, but never two that are alike."""
        with self._lock:
            due = [kind for kind, failed_at in list(self._unreported.items()) if failed_at <= before]
            self._reported.update(due)
            for kind in due:
                self._unreported.pop(kind, None)
            return [alike.first for kind, alike in list(self._unread.items()) if kind in due]

    def _first_own(self) -> BaseException | None:
        errors = (alike.first for alike in list(self._unread.values()))
        return next((error for error in errors if not isinstance(error, ShareFailed)), None)

    def _with_count(self, error: BaseException) -> BaseException:
        calls = sum(len(alike.futures) for alike in self._unread.values())
        if calls == 1:
            error.add_note("The program has not read the result of this call.")
        else:
            error.add_note(f"{calls:,} calls have failed, and the program has not read their results.")
        return error

    def _add(self, kind: _Kind, future: CallFuture, error: BaseException) -> None:
        with self._lock:
            if self._is_ignored or future._number < self._answered_below.get(kind, 0):
                return
            is_new = kind not in self._unread
            if is_new:
                self._unread[kind] = _Alike(_without_frames(error), [])
            if is_new and kind not in self._reported:
                self._unreported[kind] = time.monotonic()
            self._unread[kind].futures.append(weakref.ref(future))
            if not isinstance(error, ShareFailed):
                _unanswered.add(self)
        if is_new:
            self.on_unread()

    def _answer(self, kind: _Kind) -> None:
        with self._lock:
            self._answered_below[kind] = next(self._numbers)
            self._unread.pop(kind, None)
            self._unreported.pop(kind, None)
            if self._first_own() is None:
                _unanswered.discard(self)


def _without_frames(error: BaseException) -> BaseException:
    """Return a copy, since the frames of a traceback would keep the future alive."""
    try:
        bare = copy(error)
    except Exception:
        bare = JobError(f"{type(error).__name__}: {error}")
    bare.__notes__ = list(getattr(error, "__notes__", ()))
    return bare


def _fail_process() -> None:
    if _unanswered and not hasattr(sys, "last_value"):  # an uncaught exception has its own code
        set_exit_code(1)
    for failures in list(_unanswered):
        if (first := failures._first_own()) is not None:
            error = failures._with_count(first)
            say("\n".join([f"error: {error}", *error.__notes__]))


atexit.register(_fail_process)
os.register_at_fork(after_in_child=_unanswered.clear)
