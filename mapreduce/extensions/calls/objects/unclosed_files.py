"""Warns of a shared file that a call writes under a lock, and leaves open at the release.

Only closed files travel with a lock (`p2p.extensions.shares.peer.handovers`), so the next holder may read an
old version. It is no error, since most such files are logs that no call reads.

Shell: looks at this process's descriptors. Without /proc it notices nothing.
"""

from __future__ import annotations

import fcntl
import os
import stat
from contextlib import suppress

from mapreduce.system.warning_lines import warn
from mapreduce.tasks.child.shared_folder import current_folder
from mapreduce.tasks.noticing import hooks

MAX_HELD_LOCKS = 1_000  # another process may release them
_DESCRIPTORS = "/proc/self/fd"

# For each descriptor and its path, something that a write changes.
Marks = dict[tuple[int, str], tuple[int, ...]]

_when_acquired: dict[int, Marks] = {}  # by the number of the lock


def note_acquired(lock: int) -> None:
    """Note that this process has got a lock."""
    if len(_when_acquired) >= MAX_HELD_LOCKS:
        _when_acquired.clear()
    _when_acquired[lock] = _marks_of_written_files()


def note_released(lock: int) -> None:
    """Warn if a file that was written since `note_acquired` is still open."""
    before = _when_acquired.pop(lock, None)
    if before is None:
        return
    for (descriptor, path), mark in _marks_of_written_files().items():
        if before.get((descriptor, path)) != mark:
            warn(
                f"a call has written {path} under a lock and left it open, so the next holder may read an "
                "old version: if any reads it, close it before the release",
                kind="open under a lock",
            )


def _marks_of_written_files() -> Marks:
    folder = current_folder()
    marks: Marks = {}
    if folder is None:
        return marks
    with hooks.unheard(), suppress(OSError):
        for descriptor in map(int, os.listdir(_DESCRIPTORS)):
            with suppress(OSError):  # it is closed by now
                mark = _mark_of(descriptor)
                name = folder.name_of(os.readlink(f"{_DESCRIPTORS}/{descriptor}")) if mark else None
                if name is not None and folder.shared.copies_back(name):
                    marks[descriptor, folder.shared.shown(name)] = mark
    return marks


def _mark_of(descriptor: int) -> tuple[int, ...]:
    """Return nothing unless it writes to a file that has a name."""
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    status = os.fstat(descriptor)
    if flags & os.O_ACCMODE == os.O_RDONLY or not stat.S_ISREG(status.st_mode) or not status.st_nlink:
        return ()
    if flags & os.O_APPEND:  # the lines of other workers change the file, but not this position
        return (os.lseek(descriptor, 0, os.SEEK_CUR),)
    return status.st_size, status.st_mtime_ns
