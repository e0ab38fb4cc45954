"""Holds the input files of slow tasks, whose last attempt may read them again after they were moved.

An undivided task reads through a descriptor, and a small file in one go. So it survives a rotated log, and a
divided task must too. A small file is copied, and a larger one stays open.

Shell: opens and copies files.
"""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import ExitStack, suppress
from dataclasses import replace

from mapreduce.plan import Split
from mapreduce.tasks.division.input_stamps import SMALL_BYTES

COPIED_BYTES = SMALL_BYTES


class HeldInputs:
    """The files of one task. Their stand-ins go into a new `folder`."""

    def __init__(self, split: Split, folder: str) -> None:
        self._split = split
        self._folder = folder
        self._open = ExitStack()
        self._held: dict[str, tuple[os.stat_result, str, int | None]] = {}  # with stand-in and descriptor
        for file in split.files or (split,):
            with suppress(OSError, ValueError):  # a URL, or a full disk: the task needs the file itself
                self._hold(file.path)

    def split(self) -> Split:
        """Return the task's split, with a stand-in for each file that has changed."""
        files = tuple([replace(file, path=self._path(file.path)) for file in self._split.files])
        return replace(self._split, path=self._path(self._split.path), files=files)

    def close(self) -> None:
        """Let go of all files."""
        self._open.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def _hold(self, path: str) -> None:
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode):
            return
        # Readers take the codec and the columns of folders from the path.
        stand_in = self._folder + os.path.abspath(path)
        os.makedirs(os.path.dirname(stand_in), exist_ok=True)
        descriptor = None
        if status.st_size <= COPIED_BYTES:
            shutil.copy2(path, stand_in)
        else:
            descriptor = os.open(path, os.O_RDONLY)
            self._open.callback(os.close, descriptor)
        self._held[path] = status, stand_in, descriptor

    def _path(self, path: str) -> str:
        if path not in self._held:
            return path
        then, stand_in, descriptor = self._held[path]
        with suppress(OSError):
            now = os.stat(path)
            is_rewritten = (now.st_size, now.st_mtime_ns) != (then.st_size, then.st_mtime_ns)
            if os.path.samestat(now, then) and (descriptor is not None or not is_rewritten):
                return path
        if descriptor is not None and not os.path.exists(stand_in):
            _make_reachable(descriptor, stand_in)
        return stand_in


def _make_reachable(descriptor: int, path: str) -> None:
    if os.path.exists(link := f"/proc/{os.getpid()}/fd/{descriptor}"):
        os.symlink(link, path)
        return
    with open(descriptor, "rb", closefd=False) as source, open(path, "wb") as target:
        shutil.copyfileobj(source, target)
