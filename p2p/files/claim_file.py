"""Durable storage for the name claims that this peer has granted.

A grant promises that no other put gets the name for a while (`p2p.files.catalogue`), so it must survive a
restart. Each claim is appended to one file as a line and synced before the grant is sent; a torn line was
therefore never granted. The file is emptied when no claim is left. It is compacted when it reaches both
`LARGE_BYTES` and twice its size after the last compaction. Claims read at start last at most another
`CLAIM_S`. A line without a put keeps only the version of a claim that has ended.

This module reads, writes and syncs a file.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from typing import Final

from mapreduce.system.durable import sync, sync_directory, write_durably

LARGE_BYTES: Final = 256 << 10


class ClaimFile:
    """Claims in one file.

    Args:
        path: The file is created when the first claim is noted.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._file: int | None = None
        self._left_bytes = 0  # after the last rewrite; avoids a rewrite per claim when many are held

    def load(self) -> list[tuple[str, str, int]]:
        """Return (name, put, version) of each claim that was noted, the latest last.

        Raises:
            OSError: the file is there and cannot be read.
        """
        try:
            with open(self._path, encoding="utf-8", errors="replace") as file:
                *lines, _torn = file.read().split("\n")
        except FileNotFoundError:
            return []
        found = []
        for line in lines:
            put, _, rest = line.partition(" ")
            version, _, name = rest.partition(" ")
            if name and version.isdecimal():
                found.append((name, put, int(version)))
        return found

    def note(self, name: str, put: str, version: int) -> None:
        """Make a claim durable.

        Raises:
            OSError: the disk is full or broken.
        """
        self.note_all([(name, put, version)])

    def note_all(self, claims: Iterable[tuple[str, str, int]]) -> None:
        """Make claims durable, all of them or none: (name, put, version).

        Raises:
            OSError: the disk is full or broken.
        """
        line = b"".join(_line(*claim) for claim in claims)
        if self._file is None:
            self._file = self._open()
        size = os.fstat(self._file).st_size
        if os.write(self._file, line) != len(line):
            os.ftruncate(self._file, size)  # half a line would spoil the next one
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self._path)
        sync(self._file)

    @property
    def is_large(self) -> bool:
        """Whether it is time to `rewrite` it."""
        large = max(LARGE_BYTES, 2 * self._left_bytes)
        return self._file is not None and os.fstat(self._file).st_size >= large

    def rewrite(self, claims: Iterable[tuple[str, str, int]]) -> None:
        """Keep these (name, put, version) only.

        Raises:
            OSError: the disk is full or broken; all is as before.
        """
        content = b"".join(_line(*claim) for claim in claims)
        self.close()
        write_durably(self._path, content.decode())
        self._left_bytes = len(content)

    def clear(self) -> None:
        """Drop all claims. If they reappear after a power cut, some names are merely blocked briefly."""
        if self._file is not None and os.fstat(self._file).st_size:
            os.ftruncate(self._file, 0)

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)
            self._file = None

    def _open(self) -> int:
        file = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.write(file, b"\n")  # terminates a torn line from before the restart
            sync_directory(os.path.dirname(self._path))  # a failed call may have created the file
        except OSError:
            os.close(file)
            raise
        return file


def _line(name: str, put: str, version: int) -> bytes:
    return f"{put} {version} {name}\n".encode()
