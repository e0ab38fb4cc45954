"""Reports a failed call that the script has not read, and ends a script that waits for it in vain.

Theory
------
A call that ringreduce refuses or loses never puts its item or sets its event. A script that waits for that
would not reach the end of its pool, where unread failures are raised (`mapreduce.extensions.calls.unread`).

But a script may wait for other calls, and deal with the failure later. So it is ended only at a *standstill*:

1. its pool shares objects with it, and has an unread failure;
2. the pool has no call left, or all that run wait for shared objects, and none has changed any;
3. the main thread waits too, without a timeout. A wait for a shared object may have one if the script has
   dropped the failed call's future, since it then ends with that error in any case.

==========================================  ==============================================================
when                                        then
==========================================  ==============================================================
a failure has been unread for `LOOK_S`      a warning shows it, once for like failures
a standstill has lasted for `STANDSTILL_S`  the calls that are left get its error, and so does the main
                                            thread if it waits for a shared object
==========================================  ==============================================================

The watch has a thread of its own, since the script may wait on after it has closed the pool.

Shell: starts a thread, which looks at the main one.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass, field

from mapreduce.extensions.calls.script_waits import interrupt_main_thread, wait_of_main_thread
from mapreduce.extensions.calls.unread import UnreadFailures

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
