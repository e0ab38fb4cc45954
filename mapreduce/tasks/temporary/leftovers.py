"""Finds the lists of dead workers, and removes the files on them.

A child's guard runs this file as a script, so it imports only the standard library.

Shell: removes files, also in threads.
"""

from __future__ import annotations

import fcntl
import os
import stat
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from threading import Thread


DYING_S = 2.0  # killed processes may hold the lock for so long; after that, a later sweep tries again
POLL_S = 0.01


def lists_root() -> str:
    """Return the folder of this user's lists, which `mapreduce.system.work_directory` uses too."""
    return os.path.join(os.environ.get("TMPDIR") or "/tmp", f"ringreduce-{os.getuid()}")


def list_prefix(pid: int | None = None) -> str:
    """Return how the names of a worker's lists begin, or those of all workers.

    They include the host's name, since a lock on a folder does not reach other hosts that mount it.
    """
    return f"task@{os.uname().nodename}@" + ("" if pid is None else f"{pid}-")


def folder_id(path: str) -> str:
    """Identify a folder. For a worker with mounts of its own, the same path may lead to another one."""
    found = os.stat(path)
    return f"{found.st_dev}.{found.st_ino}"


def is_ours(path: str) -> bool:
    """Whether this user owns a path, and what it leads to."""
    return os.lstat(path).st_uid == os.stat(path).st_uid == os.getuid()


class Sweeper:
    """Removes leftovers in threads, since a large folder would hold up a peer's loop."""

    def __init__(self) -> None:
        self._threads: list[Thread] = []

    def sweep_all(self) -> None:
        """Begin to remove what any dead worker has left."""
        self._begin([path for path in _lists() if _is_unlocked(path)])

    def sweep_after(self, pid: int) -> None:
        """Begin to remove what a worker has left that was just killed."""
        self._begin(_lists(pid))

    def wait(self) -> None:
        """Wait until all is removed."""
        for thread in self._threads:
            thread.join()

    def _begin(self, lists: list[str]) -> None:
        if not lists:
            return
        from threading import Thread

        thread = Thread(target=_sweep, args=(lists,), name="ringreduce-leftovers")
        try:
            thread.start()
        except RuntimeError:  # the interpreter exits, or has no room for a thread
            _sweep(lists)
        else:
            self._threads = [*filter(Thread.is_alive, self._threads), thread]


def sweep_after(pid: int) -> None:
    """Remove what a worker has left that was just killed."""
    _sweep(_lists(pid))


def remove_files(list_path: str) -> None:
    """Remove the files and folders on a list, as far as possible, and empty the list."""
    for name in os.listdir(list_path):
        link = os.path.join(list_path, name)
        path = os.readlink(link)
        folder = os.path.dirname(path)
        with suppress(OSError, RecursionError):
            if name.startswith(f"{folder_id(folder)}-"):
                _remove(path)
        os.unlink(link)


def _lists(pid: int | None = None) -> list[str]:
    root = lists_root()
    prefix = list_prefix(pid)
    try:
        names = os.listdir(root) if is_ours(root) else []
    except OSError:
        return []
    return [os.path.join(root, name) for name in names if name.startswith(prefix)]


def _sweep(lists: list[str]) -> None:
    give_up_at = time.monotonic() + DYING_S
    for path in lists:
        while os.path.exists(path) and not _is_unlocked(path) and time.monotonic() < give_up_at:
            time.sleep(POLL_S)
        with suppress(OSError):  # another process sweeps it too
            if _is_unlocked(path) and is_ours(path):
                remove_files(path)
                os.rmdir(path)


def _is_unlocked(list_path: str) -> bool:
    """A list is locked before it gets its name, and never again. So True stays true."""
    try:
        descriptor = os.open(list_path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        finally:
            os.close(descriptor)
    except OSError:
        return False
    return True


def _remove(path: str) -> None:
    """Unlike `shutil.rmtree`, leave what a task has mounted there, and empty read-only folders."""
    found = os.lstat(path)
    if found.st_uid != os.getuid():
        return
    if not stat.S_ISDIR(found.st_mode):
        os.unlink(path)
    elif not os.path.ismount(path):
        os.chmod(path, 0o700)
        for name in os.listdir(path):
            with suppress(OSError):
                _remove(os.path.join(path, name))
        os.rmdir(path)


if __name__ == "__main__":
    sweep_after(int(sys.argv[1]))
