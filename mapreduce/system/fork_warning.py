"""Foresees the `DeprecationWarning` that Python 3.12 and later give when a process with threads forks.

Python counts all threads that the system knows, also those of libzmq. Since 3.15, a filter can turn the
warning into an error. By default it is shown only for a fork in `__main__`, so not for a standard pool's.

Shell: reads the warning filters and `/proc`, and sleeps.
"""

from __future__ import annotations

import os
import re
import sys
import time
import warnings
from contextlib import suppress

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
