"""A session owns its jobs: nobody else waits for them, so they must not outlive its process.

An engine asks `result_retention` what to do with a result that has arrived.

Ctrl-C cancels jobs through its exception. SIGTERM and SIGHUP raise none, and turning them into one would run
the program's `finally` blocks and change its exit status. So the handler cancels the jobs of all threads
itself, and then lets the signal kill the process as it would have. Meanwhile no thread begins a job or learns
that its job was cancelled (`halt_if_terminating`).

The handler replaces only the default action: `nohup` and a program's own handler stay in charge. Python runs
a handler only when the main thread returns from native code, so it is installed only while a `SignalGuard`
needs it. For the same reason, our long waits wake now and then (`mapreduce.system.awake_waits`).

Silence cancels nothing: a peer cannot tell a killed client from a sleeping laptop.

Shell: handles signals and starts threads.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, auto
from types import FrameType

SIGNALS = (signal.SIGTERM, signal.SIGHUP)
CANCEL_LIMIT_S = 5.0  # supervisors commonly send SIGKILL after 10 s


class Retention(Enum):
    """What becomes of a result on the peers once it has arrived."""

    KEPT = auto()  # for its time to live
    SPARE = auto()  # likewise, unless a peer needs the room
    DELETED = auto()


_is_owned = ContextVar("is_owned", default=False)
_retention = ContextVar("retention", default=Retention.KEPT)
_guards: set[SignalGuard] = set()
_cancellers: list[Callable[[], None]] = []
_received: set[int] = set()  # the signal that is about to kill the process
_forking = threading.local()


@contextmanager
def owning(retention: Retention = Retention.DELETED) -> Iterator[None]:
    """Mark the job that runs in this block as a session's."""
    owned_token = _is_owned.set(True)
    retention_token = _retention.set(retention)
    try:
        yield
    finally:
        _retention.reset(retention_token)
        _is_owned.reset(owned_token)


def is_owned() -> bool:
    """Return whether the job that this thread runs belongs to a session."""
    return _is_owned.get()


def result_retention() -> Retention:
    """Return what becomes of the result of the job that this thread runs."""
    return _retention.get()


class SignalGuard:
    """Keeps the handler of SIGTERM and SIGHUP installed from `open` to `close`.

    Only the main thread can install or remove it.
    """

    def open(self) -> None:
        """Handle the signals that would kill the process."""
        _guards.add(self)
        _replace_handler(signal.SIG_DFL, _terminate)

    def close(self) -> None:
        """Restore the default action, unless another guard is open."""
        _guards.discard(self)
        if not _guards:
            _replace_handler(_terminate, signal.SIG_DFL)


@contextmanager
def cancelled_on_termination(cancel: Callable[[], None]) -> Iterator[None]:
    """Call `cancel` in another thread if SIGTERM or SIGHUP ends the process during this block."""
    guard = SignalGuard()
    _cancellers.append(cancel)
    try:
        guard.open()
        yield
    finally:
        halt_if_terminating()
        if cancel in _cancellers:  # not after a fork
            _cancellers.remove(cancel)
        guard.close()


def halt_if_terminating() -> None:
    """Never return if a signal is about to kill the process."""
    if _received:
        threading.Event().wait()


def _replace_handler(old: object, new: Callable[[int, FrameType | None], None] | signal.Handlers) -> None:
    if threading.current_thread() is threading.main_thread():
        for number in SIGNALS:
            if signal.getsignal(number) is old:
                signal.signal(number, new)


def _terminate(number: int, _frame: FrameType | None) -> None:
    if signal.getsignal(number) is not _terminate:
        return  # the program's handler calls its predecessor, and does not expect to die of that
    if _received:
        return  # a terminal that closes sends SIGHUP twice
    _received.add(number)
    try:
        _cancel_all()
    finally:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        os._exit(128 + number)  # the first process of a container survives the default action


def _cancel_all() -> None:
    """Threads bound the wait: the interrupted code may hold a lock that cancelling needs."""
    deadline = time.monotonic() + CANCEL_LIMIT_S
    threads = [threading.Thread(target=cancel, daemon=True) for cancel in _cancellers.copy()]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))


def _block_signals() -> None:
    """Python discards a handled signal that reaches a child right after the fork."""
    handled = {number for number in SIGNALS if signal.getsignal(number) is _terminate}
    _forking.blocked = handled - signal.pthread_sigmask(signal.SIG_BLOCK, handled)


def _unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, getattr(_forking, "blocked", ()))


def _leave_jobs_to_parent() -> None:
    _received.clear()
    _guards.clear()
    _cancellers.clear()
    _replace_handler(_terminate, signal.SIG_DFL)
    _unblock_signals()


os.register_at_fork(
    before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_leave_jobs_to_parent
)
