"""What a directory holds after a loss of power, and disks that are full, slow or broken.

A file's bytes are safe from the moment of its `fsync`, and a name in a directory from the moment of the
directory's. Both are noted when the product calls `os.fsync`; nothing is really synced. `lose_power` then
puts back what was safe: bytes that nobody synced are gone, and so is a rename that nobody synced. A real
disk may have written more than it had to, so each loss draws how much of the rest is there all the same.

A directory whose own name was not synced stays if anything in it was: file systems with a journal write the
names above a file with it.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections import namedtuple
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

_Usage = namedtuple("_Usage", "total used free")
ROOMY: Final = 1 << 40
_unlink, _remove, _rename, _replace = os.unlink, os.remove, os.rename, os.replace


@dataclass(slots=True)
class _Synced:
    """What of one directory tree is safe."""

    contents: dict[int, bytes] = field(default_factory=dict)
    """By number of the file; kept for as long as a name that is safe may lead to it."""
    names: dict[str, dict[str, int]] = field(default_factory=dict)
    """By directory: {name: number of the file}."""
    targets: dict[int, str] = field(default_factory=dict)
    """By number of a symbolic link, which is safe with its name."""


class Disk:
    """The disk of one machine.

    Attributes:
        directory: all of it.
        free_bytes: what `shutil.disk_usage` says is left.
        error: what every write answers, as an errno; 0: it works.
        sync_s: how long a sync takes at the most.
        lost_names: so many unsynced creations, renames and removals were undone by losses of power.
    """

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.free_bytes = ROOMY
        self.error = 0
        self.sync_s = 0.0
        self.lost_names = 0
        self._synced = _Synced()

    def forget(self) -> None:
        """Nothing is left of what was here: the disk is a new one."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self._synced = _Synced()

    def note_sync(self, path: str, number_of: Callable[[os.stat_result], int]) -> None:
        """A file or a directory is synced."""
        found = os.stat(path)
        if not os.path.isdir(path):
            with open(path, "rb") as file:
                self._synced.contents[number_of(found)] = file.read()
            return
        names = {}
        for entry in os.scandir(path):
            if not entry.is_dir(follow_symlinks=False):
                names[entry.name] = number_of(entry.stat(follow_symlinks=False))
            if entry.is_symlink():
                self._synced.targets[names[entry.name]] = os.readlink(entry.path)
        self._synced.names[path] = names

    def lose_power(self, random: Random, number_of: Callable[[os.stat_result], int]) -> int:
        """Leave what was safe, and as much of the rest as is drawn; returns how many files changed."""
        luck = random.choice((0.0, 0.0, 0.5, 0.9))
        synced = self._synced
        changed = 0
        for directory, below, files in os.walk(self.directory, topdown=False):
            safe = synced.names.get(directory, {})
            now = {name: number_of(os.lstat(os.path.join(directory, name))) for name in sorted(files)}
            for name in sorted(safe.keys() | now.keys()):
                path = os.path.join(directory, name)
                number = now.get(name)
                if number != safe.get(name) and random.random() >= luck:
                    number = safe.get(name)
                    self.lost_names += 1
                if number is None:
                    changed += name in now
                    if name in now:
                        _unlink(path)
                    continue
                content = synced.contents.get(number)
                if number == now.get(name):
                    if os.path.islink(path):
                        continue
                    with open(path, "rb") as file:
                        present = file.read()
                    if present == content or (content is None and random.random() < luck):
                        continue
                changed += 1
                if name in now:
                    _unlink(path)
                self._put_back(path, number)
            if not safe and directory != self.directory and not os.listdir(directory):
                os.rmdir(directory)
            del below
        self.sync_all(number_of)  # what lies here now has survived; its files are new ones to the system
        return changed

    def _put_back(self, path: str, number: int) -> None:
        if number in self._synced.targets:
            os.symlink(self._synced.targets[number], path)
            return
        with open(path, "wb") as file:
            file.write(self._synced.contents.get(number, b""))

    def sync_all(self, number_of: Callable[[os.stat_result], int]) -> None:
        """Make all that lies here safe."""
        self._synced = _Synced()
        for directory, _, files in os.walk(self.directory):
            for name in files:
                if not os.path.islink(path := os.path.join(directory, name)):
                    self.note_sync(path, number_of)
            self.note_sync(directory, number_of)


class Disks:
    """All disks, and the calls by which processes change them.

    Args:
        random: for how long things take, and what a loss of power leaves.
        disk_of: the disk that a path lies on; None: on none of ours.
        sleep: lets the process that runs wait.
        count_fault: told the name of a fault that happened.
    """

    def __init__(
        self,
        random: Random,
        disk_of: Callable[[str], Disk | None],
        sleep: Callable[[float], None],
        count_fault: Callable[[str], None],
    ) -> None:
        self._random = random
        self._disk_of = disk_of
        self._sleep = sleep
        self._count = count_fault
        # The system gives the number of a file that is gone to a new one; ours are never used again.
        self._numbers: dict[tuple[int, int], int] = {}
        self._last = 0

    def number_of(self, found: os.stat_result) -> int:
        """Return a number of a file that no other ever has."""
        key = found.st_dev, found.st_ino
        if key not in self._numbers:
            self._last += 1
            self._numbers[key] = self._last
        return self._numbers[key]

    def _about_to_go(self, path: Any, directory: int | None = None) -> None:
        try:
            found = os.stat(path, dir_fd=directory, follow_symlinks=False)
        except OSError:
            return
        if found.st_nlink == 1:
            self._numbers.pop((found.st_dev, found.st_ino), None)

    # ---- in the place of the system's ----------------------------------------------------------------------

    def fsync(self, descriptor: int) -> None:
        """Do what `os.fsync` does, as far as the simulator can tell."""
        path = os.readlink(f"/proc/self/fd/{descriptor}")
        disk = self._disk_of(path)
        if disk is None:
            return
        if disk.error:
            self._count("failing disk")
            raise OSError(disk.error, os.strerror(disk.error))
        if disk.sync_s:
            self._count("slow sync")
            self._sleep(self._random.random() * disk.sync_s)
        disk.note_sync(path, self.number_of)

    def unlink(self, path: Any, *, dir_fd: int | None = None) -> None:
        """Do what `os.unlink` does."""
        self._about_to_go(path, dir_fd)
        _unlink(path, dir_fd=dir_fd)

    def rename(self, source: Any, target: Any) -> None:
        """Do what `os.rename` does."""
        self._about_to_go(target)
        _rename(source, target)

    def disk_usage(self, path: Any) -> Any:
        """Do what `shutil.disk_usage` does."""
        disk = self._disk_of(os.fspath(path))
        free = disk.free_bytes if disk is not None else ROOMY
        return _Usage(ROOMY, ROOMY - free, free)

    def write(self, path: str) -> None:
        """Something is about to be written below a path.

        Raises:
            OSError: the disk is full or broken.
        """
        disk = self._disk_of(path)
        if disk is None:
            return
        if disk.error:
            self._count("failing disk")
            raise OSError(disk.error, os.strerror(disk.error))
        if not disk.free_bytes:
            self._count("full disk")
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
