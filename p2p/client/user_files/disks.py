"""Knows which disks hold the shared paths, so that nothing is written to the mount point of a missing one.

Theory
------
An unmounted disk leaves an empty folder, which the user may be allowed to write to. Files that we stored
there would end up on the system's disk, perhaps unencrypted, and the mounted disk would hide them.

So a *disk* is known by its mount point, and has *gone* when nothing is mounted there. Its device number and
its inodes do not count, since they may change whenever it is plugged in.

Only work that may have used the disk must fail. Work that is submitted to an idle pool sees the uncovered
folder from its start, as on one machine, where the script may well have unmounted the disk itself.

Only Linux has a table of mounts. Elsewhere we find the disks that hold a shared path, but none below one.

Shell: reads the table of mounts, and the metadata of folders.
"""

from __future__ import annotations

import errno
import os
import select
from collections.abc import Collection
from contextlib import suppress
from pathlib import PurePath

from mapreduce.system.mount_table import TABLE, mounts
from mapreduce.system.sharing.paths import SharedPaths, is_below
from p2p.client.user_files.named_paths import NamedPaths


def disks_of(shared: SharedPaths) -> dict[str, bytes]:
    """Return the mount points above and below the shared paths, each with its row of the table."""
    places = NamedPaths(shared).real_places
    above = _with_parents({os.path.realpath(shared.project), *places})
    return {
        point: row
        for point, row in _mounts(above).items()
        if point in above or not places.isdisjoint(_with_parents([point]))
    }


def disks_above(location: str) -> list[str]:
    """Return the mount points at and above a real, absolute path. The system's disk never goes."""
    above = _with_parents([location])
    return sorted(above.intersection(_mounts(above)))


def is_mounted(point: str) -> bool:
    """Return whether a disk is mounted at a real, absolute path."""
    os.path.exists(os.path.join(point, os.curdir))  # wakes an automounter
    return point in _mounts([point])


class Disks:
    """The disks that have held shared paths since a pool was last idle. Any thread may use it."""

    def __init__(self, shared: SharedPaths) -> None:
        self._shared = shared
        self._project = os.path.realpath(shared.project)
        self._mounted = frozenset(disks_of(shared))  # at the last look
        self._points = self._mounted
        self._tops: dict[str, tuple[int, int]] = {}  # the device and inode of a point that was mounted

    def add_mounted(self) -> None:
        """Add the disks that are mounted now."""
        self._mounted = frozenset(disks_of(self._shared))
        self._points |= self._mounted

    def forget_gone(self) -> None:
        """Forget the disks that the last look has missed. No work from before that look may be under way."""
        self._points = self._mounted

    def check(self, place: str | os.PathLike[str]) -> None:
        """Raise `OSError` if a real, absolute path was on a disk that has gone, or in a project that has."""
        location = os.fspath(place)
        # Other disks are left alone, since a dead server would block us.
        for point in self._points:
            if is_below(location, point) and not self._is_there(point):
                raise OSError(errno.ENODEV, f"{point} is no longer mounted")
        if is_below(location, self._project) and not os.path.isdir(self._project):
            raise OSError(errno.ENOENT, f"{self._project} is gone")

    def _is_there(self, point: str) -> bool:
        try:
            status = os.stat(point)
        except OSError:
            return False
        top = status.st_dev, status.st_ino
        if self._tops.get(point) != top and not is_mounted(point):
            return False
        self._tops[point] = top
        return True


class MountWatch:
    """Tells when a disk of the shared paths has come or gone, of which inotify says nothing."""

    def __init__(self, shared: SharedPaths) -> None:
        self._shared = shared
        self._poll = select.poll()
        self._table = None
        with suppress(OSError):  # such a system has no inotify either
            self._table = open(TABLE, "rb", buffering=0)  # noqa: SIM115
            self._poll.register(self._table, select.POLLPRI)
        self._disks = disks_of(shared)
        self._has_changed = False

    def has_changed(self) -> bool:
        """Return whether that has happened since `reset`. This usually takes one system call."""
        if self._table is not None and self._poll.poll(0):
            before, self._disks = self._disks, disks_of(self._shared)
            self._has_changed |= self._disks != before
        return self._has_changed

    def reset(self) -> None:
        """Note that the caller has dealt with the change."""
        self._has_changed = False

    def close(self) -> None:
        """Stop watching."""
        if self._table is not None:
            self._table.close()
            self._table = None


def _with_parents(locations: Collection[str]) -> set[str]:
    folders = {os.path.dirname(location) for location in locations}
    parents = {str(parent) for folder in folders for parent in PurePath(folder).parents}
    return {*locations, *folders, *parents} - {os.sep}


def _mounts(candidates: Collection[str]) -> dict[str, bytes]:
    """Return the table's rows by their mount points. Without a table, ask which candidates are such."""
    rows = {mount.point: mount.row for mount in mounts(TABLE)}
    return rows or dict.fromkeys(filter(os.path.ismount, candidates), b"")
