"""Daemon threads that can be hidden from `threading.enumerate()` while they are idle.

When a pool closes, its connections and their threads stay alive for the script's next pool
(`mapreduce.system.reserves`). But some scripts join every thread of `threading.enumerate()`, or wait until
`threading.active_count()` is 1. They would block for as long as our threads live. So the owner of an idle
thread calls `unlist`, which removes it from Python's table of threads.

The owner calls `relist` before the thread works again. In an unlisted thread, `threading.current_thread()`
would add a dummy thread to the table, and a script that joins a dummy thread fails.

Shell: changes the table of the module `threading`, which has no public way to do so.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

_threading: Any = threading


class RestingThread(threading.Thread):
    """A daemon thread. Any thread may call `unlist` and `relist` after `start`."""

    def __init__(self, name: str, target: Callable[..., object], *args: object) -> None:
        super().__init__(target=target, args=args, name=name, daemon=True)
        self._is_in_run = False
        self._has_begun = threading.Event()

    def start(self) -> None:
        """Return only once it is listed, which Python may otherwise do after an `unlist`."""
        super().start()
        self._has_begun.wait()

    def run(self) -> None:
        """End as a listed thread, since Python then removes it from the list."""
        self._is_in_run = True
        self._has_begun.set()
        try:
            super().run()
        finally:
            with _threading._active_limbo_lock:
                self._is_in_run = False
                _threading._active[self.ident] = self

    def unlist(self) -> None:
        """Leave `threading.enumerate()`."""
        with _threading._active_limbo_lock:
            if self._is_in_run:
                _threading._active.pop(self.ident, None)

    def relist(self) -> None:
        """Undo `unlist`."""
        with _threading._active_limbo_lock:
            if self._is_in_run:
                _threading._active[self.ident] = self
