"""What a process keeps from one job or pool for the next: connections, a shared folder, joblib's workers.

A thing is either in a reserve or with one user, so two pools that are open at once never share it.
While it is in reserve, the script sees none of its threads (`mapreduce.system.resting_threads`).

=========================================  ==============================================================
a thing in reserve                         is
=========================================  ==============================================================
is asked for by its key                    handed over
has waited for the reserve's `idle_s`      closed, so that an idle process holds nothing on peers
has waited while the machine slept         closed when it is asked for: its connections may be dead
is the oldest of more than `size`          closed
is there when the main thread ends         closed, like all that is put back later
would make Python warn of a fork           closed before it (see "fork warning")
is there when the process forks            forgotten by the child: it belongs to the parent
=========================================  ==============================================================

`p2p.client.lines` keeps the connections here, and `p2p.extensions.shares.client.lasting_share` the shared
folder.

Shell: starts threads, and reads clocks.
"""

from __future__ import annotations

import os
import re
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Generic, TypeVar

from mapreduce.system.resting_threads import RestingThread

Thing = TypeVar("Thing")

IDLE_S = 60.0
SLEEP_S = 2.0  # a shorter one is not told from a correction of the clock

_reserves: list[Reserve[Any]] = []


def is_process_ending() -> bool:
    """Whether the main thread has ended, so that nothing is held in reserve any more."""
    is_ending: bool = threading._SHUTTING_DOWN  # type: ignore[attr-defined]
    return is_ending


def _slept_s() -> float:
    """Return a time that grows only while the machine sleeps, which the monotonic clock leaves out."""
    return time.time() - time.monotonic()


@dataclass(slots=True, eq=False)
class _Kept(Generic[Thing]):
    key: object
    thing: Thing
    ring: str
    slept_s: float
    threads: list[RestingThread]
    is_over: threading.Event = field(default_factory=threading.Event)

    def is_spoilt(self) -> bool:
        return self.is_over.is_set() or abs(_slept_s() - self.slept_s) > SLEEP_S


class Reserve(Generic[Thing]):
    """Holds idle things of one kind for the next pool.

    Any thread may use it. Make it when its module is imported.

    Args:
        close: It ends a thing, and may be called in any thread.
        size: The reserve holds at most this many things.
    """

    def __init__(self, close: Callable[[Thing], object], *, size: int, idle_s: float = IDLE_S) -> None:
        self._close = close
        self._size = size
        self._idle_s = idle_s
        self._kept: list[_Kept[Thing]] = []
        self._closers: list[tuple[threading.Thread, threading.Event]] = []  # each with its `is_over`
        self._lock = threading.RLock()  # a finalizer may put something back
        _reserves.append(self)

    def put(self, key: object, thing: Thing, ring: str = "", threads: Iterable[RestingThread] = ()) -> None:
        """Keep a thing for whoever asks with an equal key.

        Args:
            ring: The thing uses the ring with this public key.
            threads: These threads belong to the thing, and must have started.
        """
        if is_process_ending():
            self._close(thing)
            return
        _watch_forks()
        kept = _Kept(key, thing, ring, _slept_s(), list(threads))
        closer = RestingThread("ringreduce-reserve", self._keep, kept)
        with self._lock:
            self._kept.append(kept)
            closer.start()
            kept.threads.append(closer)
            for thread in kept.threads:
                thread.unlist()
            self._closers = [*(one for one in self._closers if one[0].is_alive()), (closer, kept.is_over)]
            surplus = self._kept[: -self._size]
        self._end(surplus)

    def take(self, key: object) -> Thing | None:
        """Hand over the latest thing with this key, if there is one."""
        self._end([kept for kept in self._kept.copy() if kept.is_spoilt()])
        fitting = (kept for kept in reversed(self._kept.copy()) if kept.key == key)
        return next((kept.thing for kept in fitting if self._remove(kept)), None)

    def give_up(self, thing: Thing) -> None:
        """Have a thing closed by another thread, if it is in reserve."""
        for kept in self._kept.copy():
            if kept.thing is thing:
                kept.is_over.set()

    def empty(self, ring: str | None = None) -> None:
        """Close the things of a ring, or all. Also wait for those that other threads are closing."""
        self._end([kept for kept in self._kept.copy() if ring in (None, kept.ring)])
        for closer, is_over in self._closers:
            if is_over.is_set():
                closer.join()

    def _keep(self, kept: _Kept[Thing]) -> None:
        kept.is_over.wait(self._idle_s)
        self._end([kept])

    def _end(self, ended: list[_Kept[Thing]]) -> None:
        for kept in filter(self._remove, ended):
            self._close(kept.thing)

    def _remove(self, kept: _Kept[Thing]) -> bool:
        """Return whether this thread has got it."""
        with self._lock:
            if kept not in self._kept:
                return False
            self._kept.remove(kept)
        for thread in kept.threads:
            thread.relist()
        kept.is_over.set()
        return True

    def _forget(self) -> None:
        self._kept = []
        self._closers = []
        self._lock = threading.RLock()


def empty_reserves(ring: str | None = None) -> None:
    """See `Reserve.empty`."""
    for reserve in _reserves * len(_reserves):  # a thing that ends may put its parts into another reserve
        reserve.empty(ring)


@cache
def _watch_forks() -> None:
    """Later hooks run first, and those of `logging` and thread pools take locks that closing may need."""
    os.register_at_fork(before=_prepare_fork)


def _prepare_fork() -> None:
    is_main = threading.current_thread() is threading.main_thread()  # otherwise Python warns in any case
    holds_any = any(reserve._kept for reserve in _reserves)
    if is_main and holds_any and is_fork_warning_noticed(sys._getframe(1).f_globals.get("__name__", "")):
        empty_reserves()
        wait_for_ending_threads()


def _leave_to_parent() -> None:
    for reserve in _reserves:
        reserve._forget()


os.register_at_fork(after_in_child=_leave_to_parent)
with suppress(RuntimeError):  # the main thread has ended, so nothing is held in reserve
    # Unlike `atexit`, it precedes the end of the sockets, and also runs in children of `multiprocessing`.
    threading._register_atexit(empty_reserves)  # type: ignore[attr-defined]


# -- fork warning ---------------------------------------------------------------------------------------
#
# Foresees the `DeprecationWarning` that Python 3.12 and later give when a process with threads forks.
#
# Python counts all threads that the system knows, also those of libzmq. Since 3.15, a filter can turn the
# warning into an error. By default it is shown only for a fork in `__main__`, so not for a standard pool's.

EXIT_LIMIT_S = 0.2  # threads of other libraries may stay
_TEXT = "This process (pid={}) is multi-threaded, use of fork() may lead to deadlocks in the child."


def is_fork_warning_noticed(module: str) -> bool:
    """Whether the warning about a fork in this module would be shown or raised."""
    if sys.version_info < (3, 12):
        return False
    text = _TEXT.format(os.getpid())
    for action, message, category, modules, _line in warnings.filters:
        if issubclass(DeprecationWarning, category) and _fits(message, text) and _fits(modules, module):
            return action != "ignore"
    return True


def _fits(pattern: re.Pattern[str] | str | None, text: str) -> bool:
    if isinstance(pattern, str):  # as in Python's default filter
        return pattern == text
    return pattern is None or pattern.match(text) is not None


def wait_for_ending_threads() -> None:
    """Wait a moment for this thread to be the only one. The system counts a joined thread a little longer."""
    deadline = time.monotonic() + EXIT_LIMIT_S
    with suppress(OSError):
        while len(os.listdir("/proc/self/task")) > 1 and time.monotonic() < deadline:
            time.sleep(0.001)
