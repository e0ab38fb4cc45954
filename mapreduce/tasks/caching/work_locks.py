"""Has a job wait while another process of this machine fills the same cache from the same input.

Both would miss the same rows at about the same time, and pay twice for most of them. So a job takes a POSIX
lock on a file, and writes its process id into it. Such a lock suits in three ways: it ends with its process,
forked workers do not inherit it, and the kernel refuses a wait that would never end.

The lock only saves calls. So a job that cannot get it runs without it.

Shell: makes, locks and removes files.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from mapreduce.system.whole_files import discard

_owners: dict[tuple[int, str], object] = {}  # by process id and path; a forked child has none of its parent's


@contextmanager
def work_lock(path: str, on_wait: Callable[[str], object]) -> Iterator[None]:
    """Hold the lock of this file for the block. `on_wait` gets the id of each process that is awaited."""
    key, mine = (os.getpid(), path), object()
    with ExitStack() as stack:
        # Another job of this process may need its caller to go on. And closing the file would end its lock.
        if _owners.setdefault(key, mine) is mine:
            stack.callback(_owners.pop, key)
            with suppress(OSError):
                _take(path, on_wait, stack)
        yield


def _take(path: str, on_wait: Callable[[str], object], stack: ExitStack) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    while True:  # repeats whenever another process has released the lock
        with ExitStack() as attempt:
            file = attempt.enter_context(open(path, "a+b", buffering=0))
            try:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError):
                on_wait(os.pread(file.fileno(), 20, 0).decode(errors="replace") or "?")
                fcntl.lockf(file, fcntl.LOCK_EX)
            if os.fstat(file.fileno()).st_nlink:
                stack.push(attempt.pop_all())
                stack.callback(discard, path)  # while it is locked, so that a waiting process notices
                file.truncate(0)
                file.write(b"%d" % os.getpid())
                return
