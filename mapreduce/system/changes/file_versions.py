"""Notices that a file has changed during a run: by its stamp, or by its content while that is not settled.

Shell: reads the metadata of files, and those files that are being written.
"""

from __future__ import annotations

import os
from contextlib import suppress

from mapreduce.system.changes.stamps import Stamp, await_tick, is_old, is_settled, stamp_of

QUICKLY_READ_BYTES = 1 << 20  # reading it takes less time than waiting for a tick


class FileVersion:
    """A file or folder as it is now. Take it before the file is read. A folder's content does not count."""

    __slots__ = ("_digest", "_path", "_stamp")

    def __init__(self, path: str) -> None:
        self._path = path
        self._stamp = stamp_of(path)
        self._digest = _unsettled_digest(path, self._stamp)

    def has_changed(self) -> bool:
        """Whether it was written, replaced, created or removed since."""
        if stamp_of(self._path) != self._stamp:
            return True
        if not self._digest:
            return False
        stamp_suffices = is_settled(self._path, self._stamp) is not False
        if _digest_of(self._path) != self._digest:
            return True
        if stamp_suffices:
            self._digest = ""
        return False


def _unsettled_digest(path: str, stamp: Stamp) -> str:
    """Return the digest of a file that may change and keep this stamp; else ""."""
    if is_old(stamp) or not os.path.isfile(path):
        return ""
    if stamp.size_bytes > QUICKLY_READ_BYTES:
        await_tick(stamp)
    return _digest_of(path) if is_settled(path, stamp) is False else ""


def _digest_of(path: str) -> str:
    from mapreduce.system.changes.contents import read_fast_digest  # few files need it

    with suppress(OSError):
        return read_fast_digest(path)
    return "unreadable"
