"""Durable storage for the list of voters (`p2p.files.voters`).

The file names the disk id under which it was written. A peer that starts from a backup takes a new one. It
may have lost entries that it accepted, so it starts without a list, as a new peer does. The same holds if the
file is damaged or of a later format.

This module reads, writes and syncs a file.
"""

from __future__ import annotations

import os
from typing import Final

from msgspec import MsgspecError, Struct, json

from mapreduce.system.durable import write_durably
from p2p.files.voters import Remembered

FILE: Final = "voters.json"
FORMAT: Final = 1


class _Content(Struct, frozen=True):
    format: int
    disk: str
    remembered: Remembered


class VoterFile:
    """The file in a directory of names.

    Args:
        directory: With None nothing is stored.
        disk: It is this peer's disk id.
    """

    def __init__(self, directory: str | None, disk: str) -> None:
        self._path = None if directory is None else os.path.join(directory, FILE)
        self._disk = disk
        self._stored = Remembered()

    @classmethod
    def as_written(cls, directory: str) -> VoterFile:
        """Return the file of a stopped peer, under the disk id that it states; raises `OSError`."""
        content = _read(os.path.join(directory, FILE))
        return cls(directory, content.disk) if content is not None else cls(None, "")

    def load(self) -> Remembered:
        """Return what was saved.

        Raises:
            OSError: the file is there and cannot be read.
        """
        content = None if self._path is None else _read(self._path)
        if content is not None:
            found = content.remembered
            is_ours = content.disk == self._disk
            self._stored = found if is_ours else Remembered(former=found.voters.nodes or found.former)
        return self._stored

    def save(self, remembered: Remembered) -> None:
        """Make it durable, if it has changed.

        Raises:
            OSError: the disk is full or broken.
        """
        if self._path is not None and remembered != self._stored:
            write_durably(self._path, json.encode(_Content(FORMAT, self._disk, remembered)).decode() + "\n")
        self._stored = remembered


def _read(path: str) -> _Content | None:
    try:
        with open(path, "rb") as file:
            content = json.decode(file.read(), type=_Content)
    except (FileNotFoundError, MsgspecError, UnicodeError, RecursionError):
        return None
    return content if content.format == FORMAT else None
