"""Has the end of the script wait for its calls.

This module imports nothing of the engine, so its hook is added when `Executor` is imported. A thread may make
the first executor after the main thread has ended, when Python refuses new hooks.

Shell: waits for other threads.
"""

from __future__ import annotations

import concurrent.futures.thread  # noqa: F401  # see the last lines
import os
import sys
import threading
from typing import TYPE_CHECKING
from weakref import WeakSet

if TYPE_CHECKING:
    from mapreduce.extensions.calls.intake import Calls


calls_of_process: WeakSet[Calls] = WeakSet()


def finish_calls() -> None:
    """Wait for all calls, unless the script has died of Ctrl-C, which workers ignore."""
    was_interrupted = isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)
    try:
        for calls in list(calls_of_process):
            calls.shutdown(wait=True, stops=was_interrupted)
    except KeyboardInterrupt:
        for calls in list(calls_of_process):
            calls.shutdown(wait=True, stops=True)
        raise


# Jobs use thread pools, which refuse work after their own hook. The hook that is added last runs first.
threading._register_atexit(finish_calls)  # type: ignore[attr-defined]
os.register_at_fork(after_in_child=calls_of_process.clear)
