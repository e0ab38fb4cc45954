"""Decides which segments a peer's store has room for, and drops spares to make some.

Theory
------
Spares are dropped before anything is refused (`p2p.storage.spares`). Then a segment must leave this much:

=========================================  ======================  ========================
segment                                    of the disk's reserve   of the quota's reserve
=========================================  ======================  ========================
a spec, record or lease that we write      nothing                 it may exceed the quota
of a job or an input that is small here    a quarter               nothing
another output of this peer's tasks        all                     nothing
any other                                  all                     all
=========================================  ======================  ========================

So a job that fills every disk leaves the host its reserve, and small jobs still run beside it.
A *rewrite* replaces larger segments. It needs only free bytes on the disk, or a full store would stay full.

This module removes files.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Final

from p2p.blobs import is_blob
from p2p.blocks import is_file_id
from p2p.storage.disk import Disk
from p2p.storage.segment_writer import SegmentWriter
from p2p.storage.segments import Header

if TYPE_CHECKING:
    from p2p.storage.store import Store


AT_MOST: Final = "it may store no more (--max-disk)"
SMALL_JOB_BYTES: Final = 1 << 20
RESERVES_OF_SMALL: Final = 1 / 4
RESERVES_OF_RECORDS: Final = 1 / 8
# A store counts as full a little before its reserve, since refused segments never take it there.
RESERVES_OF_FULL: Final = 1 + 1 / 32


class StoreFull(Exception):
    """The store has too little space left for other peers' data."""


def is_lack_of_room(error: Exception) -> bool:
    """Whether a segment was refused, or could not be written, because the disk or the quota is used up."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return isinstance(error, StoreFull)


class Room:
    """The room in one store.

    Attributes:
        refusals: So many segments were refused for lack of room.
        refused_bytes: The last of them had this size.
    """

    def __init__(self, store: Store, disk: Disk) -> None:
        self._store = store
        self._disk = disk
        quota_bytes = disk.max_held_bytes
        self._small_job_bytes = min(SMALL_JOB_BYTES, quota_bytes // 32) if quota_bytes else SMALL_JOB_BYTES
        self._writers: list[SegmentWriter] = []
        self.refusals = 0
        self.refused_bytes = 0

    def make(self, more_bytes: int, *, written_bytes: int) -> None:
        """Drop spares until a segment fits, of which `written_bytes` are not on the disk yet."""
        while self._disk.quota_room_bytes(self._promised_bytes(), RESERVES_OF_FULL) < more_bytes:
            if self._store.runs.is_busy:
                self._store.runs.step()
                continue
            # The quota counts only segments.
            if not self._store.spares.drop_oldest(only_segments=True):
                break
        while self._unpromised_disk_bytes(RESERVES_OF_FULL) < written_bytes:
            is_freeing = self._store.needs_sweeping or self._store.removals.pending
            if not is_freeing and not self._store.spares.drop_oldest():
                return
            while self._store.needs_sweeping:  # only removed files count as free space
                self._store.sweep()
            self._store.removals.wait()

    def check(self, header: Header, *, own: bool, written_bytes: int) -> None:
        """Apply the module's table to a segment, of which `written_bytes` are not on the disk yet.

        Raises:
            StoreFull: another peer's segment does not fit.
            OSError: our own does not.
        """
        is_of_work = is_blob(header.job) or not is_file_id(header.job) or self._store.is_input(header.job)
        is_small = is_of_work and self._store.job_bytes(header.job) + header.size <= self._small_job_bytes
        if self._unpromised_disk_bytes(RESERVES_OF_SMALL if is_small else 1) < written_bytes:
            code, text = errno.ENOSPC, "the disk is nearly full"
        elif self._disk.quota_room_bytes(self._promised_bytes(), 0 if is_small or own else 1) < header.size:
            code, text = errno.EDQUOT, AT_MOST
        else:
            return
        self.refusals += 1
        self.refused_bytes = header.size
        raise OSError(code, text) if own else StoreFull(text)

    def check_rewrite(self, size_bytes: int) -> None:
        """Raise `OSError` unless the disk has so many free bytes."""
        if self._unpromised_disk_bytes(0) < size_bytes:
            raise OSError(errno.ENOSPC, "the disk is full")

    def promise(self, writer: SegmentWriter) -> None:
        """Count a segment as stored while it is on its way in."""
        self._writers.append(writer)

    def _promised_bytes(self) -> int:
        """What is stored or on its way in. Many segments arrive at once, and each alone might fit."""
        self._writers = [writer for writer in self._writers if writer.is_under_way]
        return self._store.bytes_held + sum(writer.size for writer in self._writers)

    def _unpromised_disk_bytes(self, reserves: float) -> int:
        unwritten_bytes = sum(one.size - one.written for one in self._writers if one.is_under_way)
        return self._disk.disk_room_bytes(reserves) - unwritten_bytes

    def left_bytes(self, reserves: float) -> int:
        """Return what fits on the disk and in the quota beside `reserves` times their reserves."""
        disk = self._disk
        return min(disk.disk_room_bytes(reserves), disk.quota_room_bytes(self._store.bytes_held, reserves))
