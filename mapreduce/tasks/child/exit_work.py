"""What a worker of a pool does before it exits, in the order of a `multiprocessing` worker.

The interpreter would do nearly the same by itself, but only after the worker's connection has closed, when
neither standard output nor log records reach the script.

Shell: runs user code.
"""

from __future__ import annotations

import atexit
import sys
import threading


def do_exit_work() -> None:
    """Run the finalizers of `multiprocessing`, wait for threads, and run the exit handlers."""
    util = sys.modules.get("multiprocessing.util")
    if util is not None:  # first, since a finalizer may be what stops a thread
        util._exit_function()
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()


def has_exit_work() -> bool:
    """Whether calls have left a thread or a finalizer of their own. Python does not list exit handlers."""
    if threading.active_count() > 1 and any(map(_is_awaited, threading.enumerate())):
        return True
    registry = getattr(sys.modules.get("multiprocessing.util"), "_finalizer_registry", {})
    callbacks = [final._callback for (priority, _), final in list(registry.items()) if priority is not None]
    return any(not _module_of(callback).startswith(("multiprocessing.", "shutil")) for callback in callbacks)


def _is_awaited(thread: threading.Thread) -> bool:
    is_of_executor = _module_of(getattr(thread, "_target", None) or thread).startswith("concurrent.futures.")
    return not (thread.daemon or is_of_executor or thread is threading.main_thread())


def _module_of(value: object) -> str:
    return str(getattr(value, "__module__", ""))
