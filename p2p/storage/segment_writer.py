"""Writes a segment to a temporary file, verifies it and then makes it visible.

A segment (`p2p.storage.segments`) is written under a name that ends in ``.tmp`` and renamed when its digest
has been checked; only then is it admitted to the store, and only then may it be acknowledged. Whole outputs
(blocks, specs, parts of results) are synced before that (`p2p.storage.syncing`).

Transfers write and check their bytes in threads, so that the peer's loop does not wait. A *step* here is one
piece of that work (`p2p.storage.io_threads`). The steps of one segment run in order, and the loop takes every
step's result before it looks at the digest:

    state       event                      next
    ----------------------------------------------------------------------------------------------------
    writing     `finish`                   finishing
    finishing   all steps are over         syncing or stored, if the digest matches; otherwise aborted
    syncing     the sync is over           stored
    not stored  a failure, or `abort`      aborted: the name is removed at once, waiting steps do nothing,
                                           and the file is closed after the last of them

This module writes files.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import BinaryIO

from mapreduce.system.failpoints import failpoint
from mapreduce.system.whole_files import discard, private_opener
from p2p.storage import disk
from p2p.storage.body_checks import BodyCheck
from p2p.storage.io_threads import IoThreads, Step
from p2p.storage.segments import Covers, DamagedSegment, Header, with_head
from p2p.storage.syncing import Syncing, Syncs, give_name


class SegmentWriter:
    """One segment that is being written.

    Args:
        path: The segment gets this path when it is complete.
        onto: This disk records whether the write succeeded.
        admit: It is called when the segment is complete.
        syncs: It makes the segment durable first, and is None if that is not needed.
        has_durable_folder: See `Syncing`.

    Attributes:
        received: So many bytes of the body have been accepted.
        written: So many are known to be in the file.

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
        threads: IoThreads,
        has_durable_folder: bool,
    ) -> None:
        self._header = parsed
        self.path = path
        self._disk = onto
        self._admit = admit
        self._file: BinaryIO | None = open(f"{path}.tmp", "wb", buffering=0, opener=private_opener)  # noqa: SIM115 - see abort
        self._syncs = syncs
        self._has_durable_folder = has_durable_folder
        self._syncing: Syncing | None = None
        self._check = BodyCheck(parsed)
        self._threads = threads
        self._steps: deque[Step[int]] = deque()  # each returns how many bytes it has written
        self._is_finishing = False
        self.received = self.written = 0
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
    def destination(self) -> tuple[str, int, Covers]:
        """The job, the stage, and the attempts and partitions that the segment holds."""
        return self._header.job, self._header.stage, self._header.covers

    @property
    def is_writing(self) -> bool:
        """Whether a step is under way."""
        return bool(self._steps) and not self._steps[-1].is_over

    def write(self, data: bytes | memoryview) -> None:
        """Append bytes of the body, within the call.

        Raises:
            OSError: the disk is full or broken.
            DamagedSegment: there are more bytes than announced.
        """
        self._accept(len(data))
        self._begin(partial(self._append, data), 0)

    def write_beside(self, make: Callable[[], bytes | memoryview], size_bytes: int) -> None:
        """Append the bytes that `make` returns, in a thread. This call or a later one raises as `write`."""
        self._accept(size_bytes)
        is_last = self.received == self.size
        self._begin(lambda: self._append(make()), size_bytes, is_held=True, wakes=is_last)

    def copy_beside(self, chunks: Iterator[bytes], step_bytes: int) -> None:
        """Append about `step_bytes` of the chunks, in a thread. Repeat this until all are `received`.

        Raises:
            OSError: the disk is full or broken.
            DamagedSegment: the chunks cannot be read, or are too few or too many.
        """
        self._take_steps()
        left_bytes = self.size - self.received
        if left_bytes and not self._steps:
            step_bytes = min(step_bytes, left_bytes)
            self._begin(partial(self._copy, chunks, step_bytes, left_bytes), step_bytes)

    def _accept(self, size_bytes: int) -> None:
        if self.received + size_bytes > self.size:
            raise DamagedSegment("more bytes than announced")
        self.received += size_bytes

    def _begin(
        self, work: Callable[[], int], size_bytes: int, *, is_held: bool = False, wakes: bool = True
    ) -> None:
        assert self._file is not None
        last = self._steps[-1] if self._steps else None
        self._steps.append(self._threads.run(work, size_bytes, after=last, is_held=is_held, wakes=wakes))
        self._take_steps()

    def _take_steps(self) -> None:
        try:
            while self._steps and self._steps[0].is_over:
                self.written += self._steps.popleft().result()
        except Exception as error:
            if isinstance(error, OSError):
                self._disk.note_refused(self.size, error)
            self.abort()
            raise
        self.received = max(self.received, self.written)

    def _append(self, data: bytes | memoryview) -> int:
        file = self._file  # once, since the loop may abort meanwhile
        if file is not None:
            self._check.update(data)
            disk.write_body(file, data)
        return len(data)

    def _copy(self, chunks: Iterator[bytes], step_bytes: int, left_bytes: int) -> int:
        copied_bytes = 0
        while copied_bytes < step_bytes and self._file is not None:
            try:
                chunk = next(chunks, b"")
            except OSError as error:  # which says nothing about our own disk
                raise DamagedSegment(f"its source cannot be read: {error}") from error
            if not 0 < len(chunk) <= left_bytes - copied_bytes:
                raise DamagedSegment("its source does not have the announced size")
            copied_bytes += self._append(chunk)
        return copied_bytes

    def write_whole(self, body: bytes) -> None:
        """Write all of a small body and finish, or leave nothing behind."""
        try:
            self.write(body)
            self.finish()
        finally:
            self.abort()

    def finish(self) -> bool:
        """Check the body, make the segment visible; False if it waits for the disk first: see `is_stored`.

        Raises:
            DamagedSegment: the bytes are not those that were announced; nothing is left of them.
            OSError: the disk is full or broken; nothing is left either.
        """
        self._take_steps()
        self._is_finishing = bool(self._steps)
        if self._is_finishing:
            return False
        assert self._file is not None
        if self.written != self.size or not self._check.is_intact:
            self.abort()
            raise DamagedSegment("the body's digest is not the announced one")
        file, self._file = self._file, None
        if self._syncs is not None:
            self._syncing = Syncing(
                file, self.path, f"{self.path}.tmp", has_durable_folder=self._has_durable_folder
            )
            self._syncs.begin(self._syncing)
            return self.is_stored()
        try:
            file.close()  # NFS reports failed writes only now
            give_name(f"{self.path}.tmp", self.path)
        except OSError as error:
            self._disk.note_refused(self.size, error)
            discard(f"{self.path}.tmp")
            raise
        self._stored()
        return True

    @property
    def has_news(self) -> bool:
        """Whether the writing or the sync has ended, so that `is_stored` can go on."""
        if self._is_finishing:
            return not self.is_writing
        return self._syncing is not None and self._syncing.is_over

    def is_stored(self) -> bool:
        """Continue `finish`, and return or raise as it does. After `abort` or an error, do not call this."""
        if self._is_finishing:
            return self.finish()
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
            file, self._file = self._file, None
            self._threads.run(file.close, 0, after=self._steps[-1] if self._steps else None, wakes=False)
            self._steps.clear()
            discard(f"{self.path}.tmp")
