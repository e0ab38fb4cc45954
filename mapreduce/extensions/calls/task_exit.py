"""Ends a worker in order within its task, where calls run as jobs on other machines.

Theory
------
No client waits for such a worker, and its engine kills it after the job. So a worker that has anything to
finish exits before its task is reported, and the next task gets a new process. A crash meanwhile fails the
task, and a kept call is kept only when its files are complete.

================================================  ==========================================================
after its calls, the worker has                   then
================================================  ==========================================================
a thread, a finalizer, or an exit handler         it exits; what that prints follows the last call's output
that the user has written
only plain text files open for writing            they are flushed, and it stays
any other file open for writing                   it exits, which closes them
================================================  ==========================================================

Other workers stay, because a new process runs the initializer again.

Shell: runs user code, sets an alarm, and closes files.
"""

from __future__ import annotations

import atexit
import signal
import sys
from collections.abc import Sequence
from functools import partial

from mapreduce.extensions.calls.open_files import close_open_files, flush_text_files, written_descriptors
from mapreduce.packing.user_code.state.definitions import is_own
from mapreduce.tasks.child.exit_work import do_exit_work, has_exit_work

AGAIN_S = 0.1  # `atexit` goes on with the next handler after an exception
MAX_TIMEOUT_S = 1e8  # macOS refuses a longer alarm


class _TooSlow(BaseException):
    """Interrupts exit work."""


class TaskExit:
    """The exit of one process.

    Attributes:
        timeout_s: how long its exit work may take; 0: it does none.
    """

    def __init__(self) -> None:
        self.timeout_s = 0.0
        self._has_worked = False

    def after_calls(self) -> None:
        """Do the exit work, if there is any."""
        if self.timeout_s and (has_exit_work() or any(map(_is_users, _exit_handlers()))):
            self._work()

    def after_task(self, own_paths: Sequence[str]) -> bool:
        """Complete the open files but those of the engine. Return whether the process must end."""
        if not self.timeout_s:
            return False
        if not self._has_worked:
            descriptors = written_descriptors(own_paths)
            if not descriptors or descriptors <= flush_text_files():
                return False
            self._work()  # a library's handler may close its file
        close_open_files()
        return True

    def _work(self) -> None:
        self._has_worked = True
        is_late = False

        def interrupt(*_: object) -> None:
            nonlocal is_late
            is_late = True
            signal.setitimer(signal.ITIMER_REAL, AGAIN_S)
            raise _TooSlow

        signal.signal(signal.SIGALRM, interrupt)
        signal.setitimer(signal.ITIMER_REAL, min(self.timeout_s, MAX_TIMEOUT_S))
        try:
            do_exit_work()
        except _TooSlow:
            pass
        finally:
            signal.signal(signal.SIGALRM, signal.SIG_IGN)
        if is_late:
            print(
                "warning: a worker has not finished its exit, so its last writes may be lost: its threads or "
                f"exit handlers still ran after {self.timeout_s:g} s; raise exit_timeout_s",
                file=sys.stderr,
            )


class _Collector(list[object]):
    """Equals nothing, and collects what it is compared with."""

    __hash__ = None

    def __eq__(self, other: object) -> bool:
        self.append(other)
        return False


def _exit_handlers() -> list[object]:
    """Python lists them nowhere, but `unregister` compares its argument with each."""
    handlers = _Collector()
    atexit.unregister(handlers)  # type: ignore[arg-type]
    return handlers


def _is_users(handler: object) -> bool:
    while isinstance(handler, partial):
        handler = handler.func
    module = getattr(handler, "__module__", None)
    return module is not None and is_own(module)
