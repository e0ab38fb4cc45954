"""Tracks the free space and write failures of the disk under a peer's store.

Theory
------
A store leaves a *reserve* free, on the disk and within the quota that an operator may set. Its *room* is what
it can write before it reaches either reserve. Room depends only on what is stored now, so a ring that could
run a job before its disks filled can run it again once the same bytes are freed.

A disk is *failing* after `REFUSALS` failed segment writes, with no successful write in between as large as
the smallest of them. The peer is then also no longer chosen for copies, because senders would retry for ever.
The store still attempts writes from senders that have no alternative, and a success clears the state.

This module writes files.
"""

from __future__ import annotations

import errno
import os
import shutil
import sys
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, BinaryIO, Final

from mapreduce.system.failpoints import failpoint
from mapreduce.system.whole_files import discard

LOW_FREE_BYTES: Final = 256 << 20
REFUSALS: Final = 3
PROBE_BYTES: Final = 1 << 20

_PROBE: Final = "probe.tmp"


@dataclass(eq=False, repr=False)
class Disk:
    """The state of the disk that holds a directory.

    Args:
        low_free_bytes: This much of the disk is left free.
        max_held_bytes: It is the store's quota. None means no quota.

    Attributes:
        failing: It holds the error message while the disk is failing, and is "" otherwise.
    """

    directory: str
    low_free_bytes: int
    max_held_bytes: int | None = None

    def __post_init__(self) -> None:
        self._free_bytes = 0
        self._refusals = 0
        self._refused_bytes = 0
        self.failing = ""

    def disk_room_bytes(self, reserves: float) -> int:
        """Return the disk's free space, less `reserves` times its reserve. It may be negative."""
        # A disk that does not answer is not full: results would be dropped to make room on it.
        with suppress(OSError):
            self._free_bytes = shutil.disk_usage(self.directory).free
        return self._free_bytes - int(reserves * self.low_free_bytes)

    def quota_room_bytes(self, held_bytes: int, reserves: float) -> int:
        """Return the rest of the quota, less `reserves` times its reserve. It may be negative."""
        if self.max_held_bytes is None:
            return sys.maxsize
        reserve_bytes = min(LOW_FREE_BYTES, self.max_held_bytes // 8)
        return self.max_held_bytes - held_bytes - int(reserves * reserve_bytes)

    def note_refused(self, size_bytes: int, error: OSError) -> None:
        """A segment of this size could not be written."""
        self._refused_bytes = min(size_bytes, self._refused_bytes) if self._refusals else size_bytes
        self._refusals += 1
        if self._refusals >= REFUSALS and not self.failing:
            self.failing = (error.strerror or type(error).__name__)[:64]

    def note_taken(self, size_bytes: int) -> None:
        """A segment of this size was written."""
        # A small successful write does not show that large ones work again.
        if size_bytes >= self._refused_bytes:
            self._refusals = 0
            self._refused_bytes = 0
            self.failing = ""

    def probe(self) -> None:
        """Test a failing disk by writing the size that failed, at most `PROBE_BYTES`."""
        path = os.path.join(self.directory, _PROBE)
        try:
            with open(path, "wb", buffering=0) as file:
                write_body(file, bytes(max(1, min(self._refused_bytes, PROBE_BYTES))))
            self.note_taken(self._refused_bytes)
        except OSError as error:
            self.note_refused(self._refused_bytes, error)
        finally:
            self.remove_probe()

    def remove_probe(self) -> None:
        """Remove the probe file, including one left by an interrupted probe."""
        discard(os.path.join(self.directory, _PROBE))


def make_folder(path: str) -> bool:
    """Make a folder in the store, and return whether it was missing.

    No parent is made: on a bare mount point, the disk's return would hide it.
    """
    try:
        os.mkdir(path, mode=0o700)
    except FileExistsError:
        return False
    return True


def is_want_of_ours(error: BaseException) -> bool:
    """Whether an error means that this process lacks descriptors or memory, rather than a disk fault."""
    return isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOMEM)


def write_body(file: BinaryIO, data: bytes | memoryview) -> None:
    """Write bytes of a body, all of them.

    Raises:
        OSError: the disk is full or broken.
    """
    failpoint("store.write")
    write_all(file, data)


def write_all(file: BinaryIO, data: bytes | memoryview) -> None:
    """Write bytes to an unbuffered file, all of them.

    Raises:
        OSError: the disk is full or broken.
    """
    view: Any = memoryview(data)
    while view:
        view = view[file.write(view) :]
