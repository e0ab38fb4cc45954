"""Disk space that is set aside, so that votes and names can be written when something else fills the disk.

The space is an unlinked file, so the system frees it however the process ends. A write that finds the disk
full frees it step by step. `fill` then takes back what is left over, before the other writer gets it.

Only *urgent* writes may use the second half: votes, and changes to existing names. So new names cannot take
the space that `rm` needs.

This module writes files.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import tempfile
from collections.abc import Callable
from typing import Final

RESERVE_BYTES: Final = 4 << 20
"""Eight votes of half a megabyte, or a thousand usual votes or names. A replaced one frees its space."""

STEP_BYTES: Final = 256 << 10


def is_disk_full(error: OSError) -> bool:
    """Whether a write has failed for lack of space."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class DiskReserve:
    """Sets up to `size_bytes` aside on the file system of a directory."""

    def __init__(self, directory: str, size_bytes: int) -> None:
        self._directory = directory
        self._size_bytes = size_bytes
        self._descriptor = -1
        self._held_bytes = 0
        self._released_bytes = 0  # since the last `fill`

    def fill(self) -> None:
        """Take the missing space if the reserve's size stays free. Otherwise take back what was released."""
        missing = self._size_bytes - self._held_bytes
        released_bytes, self._released_bytes = self._released_bytes, 0
        if not missing:
            return
        with contextlib.suppress(OSError):  # without a reserve, writes wait for room
            free_bytes = shutil.disk_usage(self._directory).free
            if free_bytes < missing + self._size_bytes:
                missing = min(released_bytes, free_bytes)
            if not missing:
                return
            if self._descriptor < 0:
                with tempfile.TemporaryFile(dir=self._directory, suffix=".tmp") as file:
                    self._descriptor = os.dup(file.fileno())
            try:
                self._held_bytes += _allocate(self._descriptor, self._held_bytes, missing)
            except OSError:
                os.ftruncate(self._descriptor, self._held_bytes)  # a part may have been allocated

    def with_room(self, write: Callable[[], None], *, is_urgent: bool) -> None:
        """Repeat a write that finds the disk full while there is space to release; then raise its error."""
        while True:
            try:
                return write()
            except OSError as error:
                if not is_disk_full(error) or not self.release(is_urgent=is_urgent):
                    raise

    def release(self, *, is_urgent: bool) -> bool:
        """Free one step of the space; return False if none is left for such a write."""
        kept_bytes = 0 if is_urgent else self._size_bytes // 2
        step_bytes = min(STEP_BYTES, self._held_bytes - kept_bytes)
        if step_bytes <= 0:
            return False
        self._held_bytes -= step_bytes
        self._released_bytes += step_bytes
        with contextlib.suppress(OSError):
            os.ftruncate(self._descriptor, self._held_bytes)
        return True

    def close(self) -> None:
        """Free all of it for good."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1
        self._held_bytes = 0
        self._size_bytes = 0


def _allocate(descriptor: int, offset: int, size_bytes: int) -> int:
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(descriptor, offset, size_bytes)
        return size_bytes
    return os.pwrite(descriptor, bytes(size_bytes), offset)  # macOS
