"""Ctrl-C at any moment of a command: one line, exit code 130, and nothing left behind.

Where a command has something to clean up it says so (`mapreduce.interfaces.cli.console.interruptible`), and
an interruption is an exception.  Everywhere else the process ends at once: while Python imports or takes
itself down, and while a question waits for its answer, an exception would only become a traceback.

Python loses an exception that comes in the midst of an import, and one in the midst of opening a socket
leaves a socket that nobody closes, for which ZeroMQ then waits for ever.  There an interruption waits for a
moment, but no longer than `PATIENCE_S`: it may be user code that is imported, and sleeps.

Only what Python has imported at its start is imported here: this module comes first.

Shell: signal handlers and a timer.
"""

from __future__ import annotations

import os
import signal
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType


INTERRUPTED = 130
# After the first interruption the job is being wound up, in a bounded time; an impatient second Ctrl-C
# would only leave things behind.  Later than this it is believed again.
WIND_UP_S = 3.0
PATIENCE_S = 1.0
LOOK_AGAIN_S = 0.01
DELICATE = frozenset({"importlib._bootstrap", "_frozen_importlib", "zmq.sugar.context", "zmq.sugar.socket"})


class Interruption:
    """A signal handler that raises KeyboardInterrupt, once in `WIND_UP_S`."""

    def __init__(self) -> None:
        self._raised_at = -WIND_UP_S
        self._came_at: float | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        """Raise it, or look again in a moment."""
        if number in signal.pthread_sigmask(signal.SIG_BLOCK, []):
            # Another thread took it, but Python calls handlers in this one. Make it pending here.
            signal.raise_signal(number)
            return
        now = time.monotonic()
        is_stray = number == signal.SIGALRM and self._came_at is None
        if is_stray or now - self._raised_at < WIND_UP_S:
            return
        if self._came_at is None:
            self._came_at = now
        if _is_delicate(frame) and now - self._came_at < PATIENCE_S and self._look_again():
            return
        self._raised_at = now
        self._came_at = None
        raise KeyboardInterrupt

    def settle(self) -> None:
        """Give an interruption that still waits to whoever handles it from now on."""
        if self._came_at is not None:
            self._came_at = None
            signal.setitimer(signal.ITIMER_REAL, 0)  # it would kill a process that is taking itself down
            signal.raise_signal(signal.SIGINT)

    def _look_again(self) -> bool:
        """Be called again soon, unless the program has a use of its own for the timer."""
        before = signal.getsignal(signal.SIGALRM)
        if before is not signal.SIG_DFL and not isinstance(before, Interruption):
            return False
        signal.signal(signal.SIGALRM, self)
        signal.setitimer(signal.ITIMER_REAL, LOOK_AGAIN_S)
        return True


def end_at_once() -> None:
    """From now on Ctrl-C ends this process at once, with one line, unless it was to be ignored."""
    before = signal.signal(signal.SIGINT, _end)
    if before is not signal.default_int_handler:
        signal.signal(signal.SIGINT, before)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])


def end_undisturbed() -> None:
    """All is done and said: Ctrl-C does not change that any more while Python takes itself down."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])


def wait_for_exec() -> None:
    """This process is about to execute itself anew: have Ctrl-C wait until it calls `end_at_once` there."""
    if signal.getsignal(signal.SIGINT) is _end:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])


def _end(_number: int, _frame: FrameType | None) -> None:
    try:
        os.write(2, b"interrupted\n")
    finally:
        os._exit(INTERRUPTED)


def _is_delicate(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_globals.get("__name__") in DELICATE:
            return True
        frame = frame.f_back
    return False
