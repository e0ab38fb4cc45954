"""An idle process for the ring's workers in `ProcessPoolExecutor._processes` and `active_children()`.

Before Python 3.14, a script can end running calls only by killing the processes listed there. Some use
their methods and some their ids, so the entry has to be a real process.

Shell: starts a process, and a thread that waits for it.
"""

from __future__ import annotations

import multiprocessing.process
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress


class WorkerDouble(subprocess.Popen[bytes]):
    """The idle process. It lives until `dismiss`, or until this process ends.

    If a signal ends it, it calls `on_killed`.
    """

    name = "RingWorkers"
    daemon = True  # or the script's exit would wait for it

    def __init__(self, on_killed: Callable[[], None]) -> None:
        super().__init__(
            ["/bin/sh", "-c", "read line"],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C leaves the executor usable
        )
        threading.Thread(target=self._watch, args=[on_killed], name="ringreduce-double", daemon=True).start()
        _children().add(self)

    @property
    def _popen(self) -> WorkerDouble:
        """`multiprocessing` polls and terminates its children through this attribute."""
        return self

    @property
    def exitcode(self) -> int | None:
        """As of a `multiprocessing.Process`."""
        return self.poll()

    def is_alive(self) -> bool:
        """As of a `multiprocessing.Process`."""
        return self.poll() is None

    def join(self, timeout: float | None = None) -> None:
        """As of a `multiprocessing.Process`."""
        with suppress(subprocess.TimeoutExpired):
            self.wait(timeout)

    def dismiss(self) -> None:
        """Let it end by itself."""
        assert self.stdin is not None
        _children().discard(self)
        self.stdin.close()

    def _watch(self, on_killed: Callable[[], None]) -> None:
        if self.wait() != 1:  # what `read` returns at the end of its input
            on_killed()


def _children() -> set[object]:
    children: set[object] = vars(multiprocessing.process)["_children"]
    return children
