"""Long waits that let the main thread run its signal handlers.

Python runs handlers only in the main thread, but the kernel may give a signal to any thread. It often does
when a stopped process continues, as after Ctrl-Z and `kill %1`. A main thread that waits for a lock then
sleeps on. So where a script waits for calls or parts, it wakes every `LOOK_FOR_SIGNALS_S`.

Blocking signals in our threads would not do: the program and its libraries have threads too.

Shell: reads the clock.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from math import inf

LOOK_FOR_SIGNALS_S = 0.5


def wait_awake(wait: Callable[[float], bool], timeout_s: float | None = None) -> bool:
    """Call `wait` with short timeouts until it returns true. Return false if `timeout_s` passes first."""
    deadline = inf if timeout_s is None else time.monotonic() + timeout_s
    while (left_s := deadline - time.monotonic()) > LOOK_FOR_SIGNALS_S:
        if wait(LOOK_FOR_SIGNALS_S):
            return True
    return wait(max(0.0, left_s))
