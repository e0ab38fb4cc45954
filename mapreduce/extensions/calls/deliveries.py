"""Ends futures on a thread of their own, because that runs the user's code: unpickling and callbacks.

One thread works in order, as in the standard library, so callbacks need no locks. A callback may wait for
another future, though. So a further thread takes over from one that waits for a future, event or queue, and
after `STUCK_S` from any other, which may be polling. The queue holds one action for each future.

Shell: starts threads.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable
from math import inf

from mapreduce.frames import current_frames

STALL_S = 0.1
STUCK_S = 30.0
IDLE_S = 1.0
MAX_THREADS = 256  # beyond this, futures wait until a callback returns


class Deliveries:
    """The queue of actions that end one executor's futures, and the threads that run them.

    One thread adds actions, and then calls `tend` until the queue is empty.
    """

    def __init__(self) -> None:
        self._actions: deque[Callable[[], object]] = deque()
        self._threads: list[threading.Thread] = []  # only the last one takes further actions
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._busy_since = -inf  # of the last thread: inf while it is idle, -inf when it is gone
        self._is_closed = False

    def add(self, action: Callable[[], object]) -> None:
        """Queue an action."""
        self._actions.append(action)

    def is_own_thread(self) -> bool:
        """Return whether the caller is one of the actions."""
        return threading.current_thread() in self._threads

    def tend(self) -> float:
        """Keep the queue moving. Return when to call again."""
        if not self._actions:
            return inf
        with self._lock:
            now = time.monotonic()
            has_thread = self._is_moving(now) or self._start_thread()
            self._changed.notify_all()
            stranded = [] if has_thread else [self._actions.popleft() for _ in range(len(self._actions))]
        for action in stranded:
            action()
        return now + STALL_S

    def close(self) -> None:
        """Wait for all actions."""
        with self._lock:
            self._is_closed = True
            self._changed.notify_all()
        while self.tend() != inf and self._threads:
            self._threads[-1].join(STALL_S)
        for thread in self._threads:
            thread.join()

    def _is_moving(self, now: float) -> bool:
        busy_s = now - self._busy_since
        if busy_s < STALL_S:
            return True
        return busy_s < STUCK_S and not _waits_for_others(self._threads[-1])

    def _start_thread(self) -> bool:
        """Return False if the system refuses one, as Python 3.12 does at exit."""
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        if len(self._threads) < MAX_THREADS:
            thread = threading.Thread(target=self._work, name="ringreduce-results", daemon=False)
            try:
                thread.start()
            except RuntimeError:
                return False
            self._threads.append(thread)
            self._busy_since = inf
        return True

    def _work(self) -> None:
        thread = threading.current_thread()
        while self._run_next(thread):
            pass

    def _run_next(self, thread: threading.Thread) -> bool:
        with self._lock:
            if thread is not self._threads[-1]:
                return False
            if not self._actions:
                self._busy_since = inf
                self._changed.wait_for(lambda: self._actions or self._is_closed, IDLE_S)
            if not self._actions:
                self._busy_since = -inf
                return False
            action = self._actions.popleft()
            self._busy_since = time.monotonic()
        action()
        return True


def _waits_for_others(thread: threading.Thread) -> bool:
    """Futures, events, queues and semaphores all wait on a condition. A dead thread counts too."""
    frame = current_frames().get(thread.ident or 0)
    return frame is None or frame.f_code is threading.Condition.wait.__code__
