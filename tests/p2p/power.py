"""A power cut as a file system may show it.

A file keeps only the bytes that were synced. A folder keeps only the names that it had when it was synced:
syncing a file does not save its name.
"""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest


class _Named(NamedTuple):
    """What a synced name stood for. Only a plain file has `content`."""

    inode: int
    content: bytes | None


class Power:
    """Notes how long each file was at its last sync, and which names each folder had."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.synced: dict[int, int] = {}
        self.syncs = 0
        self._names: dict[int, dict[str, _Named]] = {}
        real = os.fsync

        def fsync(file: int) -> None:
            self._note(file)
            self.syncs += 1
            real(file)

        monkeypatch.setattr(os, "fsync", fsync)

    def is_safe(self, path: str | Path) -> bool:
        """Whether a file's bytes would come back as they are."""
        found = os.stat(path)
        return self.synced.get(found.st_ino) == found.st_size

    def cut(self, directory: Path, *, reorders: bool = False) -> list[Path]:
        """Cut the power of all that lies in a folder; return the paths that do not come back as they were.

        Args:
            reorders: Unsynced replacements and removals have reached the disk, although new names have not.
                Otherwise the files that they removed come back.
        """
        names = self._names.get(directory.stat().st_ino, {})
        changed = []
        for name in sorted({*names, *os.listdir(directory)}):
            path = directory / name
            inode = path.lstat().st_ino if os.path.lexists(path) else None
            if name not in names:
                _remove(path)
                changed.append(path)
            elif inode != names[name].inode and names[name].content is not None and not reorders:
                _remove(path)
                path.write_bytes(names[name].content)
                changed.append(path)
            elif inode is None or path.is_symlink():
                continue
            elif path.is_dir():
                changed += self.cut(path, reorders=reorders)
            elif path.is_file() and not self.is_safe(path):
                os.truncate(path, self.synced.get(inode, 0))
                changed.append(path)
        return changed

    def _note(self, descriptor: int) -> None:
        found = os.fstat(descriptor)
        if not stat.S_ISDIR(found.st_mode):
            self.synced[found.st_ino] = found.st_size
            return
        names = self._names[found.st_ino] = {}
        for name in os.listdir(descriptor):
            with suppress(FileNotFoundError):  # another thread has removed it
                names[name] = self._named(descriptor, name)

    def _named(self, folder: int, name: str) -> _Named:
        found = os.lstat(name, dir_fd=folder)
        if not stat.S_ISREG(found.st_mode):
            return _Named(found.st_ino, None)
        with open(os.open(name, os.O_RDONLY, dir_fd=folder), "rb") as file:
            return _Named(found.st_ino, file.read(self.synced.get(found.st_ino, 0)))


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
