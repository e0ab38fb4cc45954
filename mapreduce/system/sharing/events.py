"""Tells a `Watcher` which paths to look at, from the events of inotify.

Shell: reads the kernel's event queue.
"""

from __future__ import annotations

import contextlib
import errno
import os
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from inotify_simple import INotify, flags

from mapreduce.system.mount_table import mounts

_ENDS_WRITING = flags.CLOSE_WRITE | flags.DELETE | flags.MOVED_FROM | flags.MOVED_TO
_REPLACES = flags.CREATE | flags.DELETE | flags.MOVED_FROM | flags.MOVED_TO
_WRITES = _ENDS_WRITING | flags.CREATE | flags.MODIFY
# A write through a memory map causes no event.  Only the opening of the file gives it away.
_WATCHED = _WRITES | flags.ATTRIB | flags.OPEN | flags.ONLYDIR | flags.EXCL_UNLINK
_LOSES_EVENTS = flags.Q_OVERFLOW | flags.UNMOUNT
# Other machines change these file systems without an event.
_REMOTE = (
    "9p",
    "afs",
    "beegfs",
    "ceph",
    "cifs",
    "fuse",
    "gpfs",
    "lustre",
    "nfs",
    "smb",
    "vboxsf",
    "virtiofs",
)


@dataclass(slots=True)
class Events:
    """Paths that were written, created, moved or deleted; that got new attributes; that were opened."""

    are_complete: bool
    written: set[str] = field(default_factory=set)
    touched: set[str] = field(default_factory=set)
    opened: set[str] = field(default_factory=set)


class FolderEvents:
    """The events of a set of folders.  Where inotify cannot serve, they are never complete.

    Attributes:
        unclosed: These files were written to, and not closed since.
        replaced: With `traces`, it holds the names that have lost or changed their inode since
            `restart_trace`. `stat` cannot tell, since a new file often gets the number of the one just
            removed.
        closings: With `traces`, it counts how often a writer has closed each name since `restart_trace`.
    """

    def __init__(self, *, is_private: bool, traces: bool = False) -> None:
        self.unclosed: set[str] = set()
        self.replaced: set[str] = set()
        self.closings: Counter[str] = Counter()
        self._traces = traces
        self._has_gaps = False
        self._destroyed: set[str] = set()
        self._ever_opened: set[str] = set()  # before they were replaced
        self._pending = Events(are_complete=True)
        self._watches: dict[str, int] = {}
        self._folders: dict[int, set[str]] = {}  # a moved or linked folder has several names
        self._remote_devices = set() if is_private else _remote_devices()
        self._inotify: INotify | None = None
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                self._inotify = INotify(nonblocking=True)

    @property
    def are_available(self) -> bool:
        """Whether inotify serves."""
        return self._inotify is not None

    def watch(self, folder: str, location: str) -> None:
        """Report the events in `location` as paths below `folder`."""
        if self._inotify is None:
            return
        if self._remote_devices and os.stat(location).st_dev in self._remote_devices:
            self.close()
            return
        try:
            watch = self._inotify.add_watch(location, _WATCHED)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.ENOMEM):
                raise
            self.close()  # the user's other programs need watches too
            return
        if self._watches.get(folder) != watch:
            self.forget(folder)
            self._watches[folder] = watch
            self._folders.setdefault(watch, set()).add(folder)

    def forget(self, folder: str) -> None:
        watch = self._watches.pop(folder, None)
        if watch is None or self._inotify is None:
            return
        self._folders[watch].remove(folder)
        if not self._folders[watch]:
            del self._folders[watch]
            try:
                self._inotify.rm_watch(watch)
            except OSError:  # a deleted folder has lost its watch already
                if self._traces:
                    self._destroyed.add(folder)

    def take_destroyed(self) -> set[str]:
        """With `traces`, return the forgotten folders that were deleted, unlike moved. Each comes once."""
        destroyed = self._destroyed
        self._destroyed = set()
        return destroyed

    def drain(self) -> Events:
        """Return the events since the last call, without waiting."""
        if self._inotify is None:
            return Events(are_complete=False)
        self._read()
        events = self._pending
        self._pending = Events(are_complete=True)
        if not self._watches:
            events.are_complete = False
        if self._traces:
            self._ever_opened |= events.opened - self.replaced
        return events

    def are_none(self) -> bool:
        """Whether `drain` would return complete events, and none."""
        self._read()
        events = self._pending
        is_complete = self._inotify is not None and bool(self._watches) and events.are_complete
        return is_complete and not (events.written or events.touched or events.opened)

    def may_have_been_opened(self, path: str) -> bool:
        """Whether the file that a name had at `restart_trace` may have been opened or moved since."""
        self._read()
        if self._inotify is None or self._has_gaps or path in self._ever_opened:
            return True
        return path in self._pending.opened and path not in self.replaced

    def closed_by_writers(self) -> set[str] | None:
        """With `traces`, return the names that `closings` counts; None if events may be missing."""
        self._read()
        return None if self._inotify is None or self._has_gaps else set(self.closings)

    def count_closings(self, path: str) -> int | None:
        """With `traces`, return a name's `closings` up to now; None if events may be missing."""
        self._read()
        return None if self._inotify is None or self._has_gaps else self.closings[path]

    def used(self) -> set[str] | None:
        """With `traces`, return the names that were opened or replaced; None if events may be missing."""
        self._read()
        if self._inotify is None or self._has_gaps:
            return None
        return self._ever_opened | self._pending.opened | self.replaced

    def restart_trace(self, path: str) -> None:
        """Forget what has happened to a name so far."""
        self._read()
        self.replaced.discard(path)
        del self.closings[path]
        self._ever_opened.discard(path)
        self._destroyed.discard(path)

    def forget_openings(self, paths: Iterable[str]) -> None:
        """Do not report that files were opened until now, under any name of their folders."""
        self._read()
        for path in paths:
            folder, _, name = path.rpartition("/")
            if folder in self._watches:
                for alias in self._folders[self._watches[folder]]:
                    self._pending.opened.discard(f"{alias}/{name}" if alias else name)

    def close(self) -> None:
        if self._inotify is not None:
            self._inotify.close()
        self._inotify = None
        self.unclosed.clear()

    def _read(self) -> None:
        if self._inotify is None:
            return
        for watch, mask, _, name in self._inotify.read(timeout=0):
            if mask & _LOSES_EVENTS:
                self._pending.are_complete = False
                self._has_gaps = True
                self.unclosed.clear()
            elif name:
                for folder in self._folders.get(watch, ()):
                    self._note(f"{folder}/{name}" if folder else name, mask, self._pending)

    def _note(self, path: str, mask: int, events: Events) -> None:
        if self._traces and mask & _REPLACES and path not in self.replaced:
            self.replaced.add(path)
            if mask & flags.MOVED_FROM or path in events.opened:
                self._ever_opened.add(path)
        if self._traces and mask & flags.CLOSE_WRITE:
            self.closings[path] += 1
        if mask & _WRITES:
            events.written.add(path)
        elif mask & flags.OPEN:
            events.opened.add(path)
            return
        else:
            events.touched.add(path)
        if mask & flags.MODIFY:
            self.unclosed.add(path)
        elif mask & _ENDS_WRITING:
            self.unclosed.discard(path)


def _remote_devices() -> set[int]:
    return {mount.device for mount in mounts() if mount.kind.startswith(_REMOTE)}
