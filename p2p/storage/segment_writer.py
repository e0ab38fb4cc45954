"""Writes a segment to a temporary file, verifies it and then makes it visible.

A segment is written under a name that ends in ``.tmp`` and renamed when its digest has been checked; only
then is it admitted to the store, and only then may it be acknowledged.  Whole outputs (blocks, specs, parts
of results) are synced before that (`p2p.storage.syncing`).

This module writes files.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO

from mapreduce.system.failpoints import failpoint
from mapreduce.system.whole_files import discard, private_opener
from p2p.storage import disk
from p2p.storage.body_checks import BodyCheck
from p2p.storage.segments import Covers, DamagedSegment, Header, with_head
from p2p.storage.syncing import Syncing, Syncs, give_name

__all__ = ["SegmentWriter"]


class SegmentWriter:
    """One segment that is being written.

    Args:
        header: its header's bytes.
        parsed: the parsed header.
        path: its final path.
        onto: the disk, which records whether the write succeeded.
        admit: called when the segment is complete.
        syncs: makes it durable first; None where it need not be.

    Raises:
        OSError: the disk is full or broken.
    """

    def __init__(
        self,
        header: bytes,
        parsed: Header,
        path: str,
        onto: disk.Disk,
        admit: Callable[[Header, str], None],
        syncs: Syncs | None,
    ) -> None:
        self._header = parsed
        self.path = path
        self._disk = onto
        self._admit = admit
        self._file: BinaryIO | None = open(f"{path}.tmp", "wb", buffering=0, opener=private_opener)  # noqa: SIM115 - see abort
        self._syncs = syncs
        self._syncing: Syncing | None = None
        self._check = BodyCheck(parsed)
        self.received = 0
        self.rows = len(parsed.entries)
        try:
            disk.write_all(self._file, with_head(header))
        except OSError:
            self.abort()
            raise

    @property
    def size(self) -> int:
        """Bytes of the body."""
        return self._header.size

    @property
    def is_under_way(self) -> bool:
        """Whether it is neither stored nor aborted yet."""
        return self._file is not None or self._syncing is not None

    @property
    def place(self) -> tuple[str, int, Covers]:
        """The job, the stage and what is covered."""
        return self._header.job, self._header.stage, self._header.covers

    def write(self, data: bytes | memoryview) -> None:
        """Append bytes of the body.

        Raises:
            OSError: the disk is full or broken.
            DamagedSegment: there are more bytes than announced.
        """
        assert self._file is not None
        if self.received + len(data) > self._header.size:
            raise DamagedSegment("more bytes than announced")
        self._check.update(data)
        try:
            disk.write_body(self._file, data)
        except OSError as error:
            self._disk.note_refused(self.size, error)
            raise
        self.received += len(data)

    def finish(self) -> bool:
        """Check the body, make the segment visible; False if it has to be synced first: see `is_stored`.

        Raises:
            DamagedSegment: the bytes are not those that were announced; nothing is left of them.
            OSError: the disk is full or broken; nothing is left either.
        """
        assert self._file is not None
        if not self._check.is_intact:
            self.abort()
            raise DamagedSegment("the body's digest is not the announced one")
        file, self._file = self._file, None
        if self._syncs is not None:
            self._syncing = Syncing(file, self.path, f"{self.path}.tmp")
            self._syncs.begin(self._syncing)
            return self.is_stored()
        file.close()
        try:
            give_name(f"{self.path}.tmp", self.path)
        except OSError as error:
            self._disk.note_refused(self.size, error)
            discard(f"{self.path}.tmp")
            raise
        self._stored()
        return True

    @property
    def has_synced(self) -> bool:
        """Whether the sync has ended, so that `is_stored` has a result."""
        return self._syncing is not None and self._syncing.is_over

    def is_stored(self) -> bool:
        """Return whether the segment is visible. Poll this after `finish`.

        Raises:
            OSError: it cannot be synced; nothing is left of it.
        """
        if self._syncing is None:
            return True
        if not self._syncing.is_over:
            return False
        error, self._syncing = self._syncing.error, None
        if error is not None:
            self._disk.note_refused(self.size, error)
            raise error
        self._stored()
        return True

    def _stored(self) -> None:
        self._disk.note_taken(self.size)
        failpoint("store.renamed")
        self._admit(self._header, self.path)

    def abort(self) -> None:
        """Remove the partial segment. Has no effect once it is stored."""
        if self._syncing is not None:
            self._syncing.is_unwanted = True
            if self._syncing.is_over:
                self._syncing.end()
            self._syncing = None
        if self._file is not None:
            self._file.close()
            self._file = None
            discard(f"{self.path}.tmp")
