"""Says which changes of a working folder have a known author, so that no other task answers for them.

A worker announces the name of a file that Python is about to write.  The peer announces what it is about to
bring from the client: a new folder by its name, and a file by its version, since compiled code may write it
afterwards.  A lost announcement can only make a task run again.

Shell: appends to a file in the folder, and reads it.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from mapreduce.system.sharing.worker_files import NOTES

if TYPE_CHECKING:
    from mapreduce.system.sharing.watcher import PathStatus


class Announcements:
    """The announcements in one folder.  They are dropped until a kept task listens."""

    def __init__(self, folder: str) -> None:
        self._path = os.path.join(folder, NOTES, "writes")
        self._offset = 0

    def listen(self) -> None:
        """Count only the announcements from now on."""
        os.makedirs(os.path.dirname(self._path), exist_ok=True)  # a task may have tidied up
        with open(self._path, "ab") as file:
            self._offset = file.tell()

    def announce(self, name: str) -> None:
        """Take on every change of a path."""
        with suppress(OSError):
            descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND)
            with open(descriptor, "ab", buffering=0) as file:
                file.write(os.fsencode(name) + b"\0")

    def announce_version(self, name: str, status: PathStatus) -> None:
        """Take on the change that gives a file this inode, size and time."""
        self.announce(_version(name, status))

    def unannounced(self, changed: Mapping[str, PathStatus]) -> set[str]:
        """Return the changed paths that nobody has taken on."""
        announced: set[str] = set()
        with suppress(OSError), open(self._path, "rb") as file:
            file.seek(self._offset)
            announced = set(os.fsdecode(file.read()).split("\0")[:-1])  # a full disk cuts the last one short
        return {name for name in changed.keys() - announced if _version(name, changed[name]) not in announced}


def _version(name: str, status: PathStatus) -> str:
    return f"/{status.inode}/{status.size}/{status.mtime_ns}/{name}"  # no name begins with a slash
