"""Compares a segment's bytes with the digests that their producer made.

Theory
------
A task digests each run and each part from the bytes that it means to write. That digest travels in the header
of every segment that holds the output. So a sender builds a header without reading a body.

=================================  ============================  ==========================================
the bytes are damaged or torn      found by                      then
=================================  ============================  ==========================================
on the way                         the receiver                  the transfer fails; the source stays
in a task's file that is sent      the receiver, or the read     the attempt fails, and the task runs again
in a segment that is sent          the receiver, or the read     the segment is set aside, and reported
in a segment that a task reads     the task                      the same
in a segment that nobody reads     the scrub, or a start         the same
=================================  ============================  ==========================================

Why damaged data is never used, nor counted as a copy for long (G5):

1. No peer makes a digest from stored bytes that it has not verified. So damage never gets a matching digest.
2. A receiver admits a segment only if every entry matches. So damage never becomes a further copy.
3. After a refused or unreadable transfer the sender checks its sources (`SegmentChecks`). So a damaged copy
   is set aside at its first use, and the retry takes another.
4. Readers verify what they read, whatever happened before (`mapreduce.records.shuffle.run_format`).

Damage beside the runs that are sent does not stop their transfer: it is found when its own run is used.
The runs of a job of release 0.9 have no digests of their own. For 1, their segments are verified whole.

This module reads files.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from enum import Enum, auto
from typing import BinaryIO

import xxhash

from p2p.storage.file_ranges import read_ranges
from p2p.storage.segments import COPY_BYTES, DamagedSegment, EntrySource, Header, ranges_of


class DamagedOutput(DamagedSegment):
    """The file that an attempt wrote differs from what it meant to write."""

    def __init__(self, attempt: int, message: str) -> None:
        super().__init__(message)
        self.attempt = attempt


class Finding(Enum):
    """How the check of a segment stands."""

    PENDING = auto()  # a thread is reading
    INTACT_SO_FAR = auto()
    DAMAGED = auto()


class BodyCheck:
    """Verifies a body that comes in order, in pieces of any size."""

    def __init__(self, header: Header) -> None:
        self._size = header.size
        remaining = frozenset(header.covers.partitions) if header.hole_bytes else None
        spans = [(0, header.size, header.digest)] if header.digest else header.entries.digested(remaining)
        self._spans = sorted(spans, reverse=True)  # (start, end, digest); the next one is the last
        self._state = xxhash.xxh3_128()
        self._seen = 0
        self._has_matched = True
        self.update(b"")  # an empty body gets no piece

    def update(self, data: bytes | memoryview) -> None:
        """Take the next bytes."""
        view = memoryview(data)
        first = self._seen
        self._seen += len(view)
        while self._spans:
            start, end, digest = self._spans[-1]
            if first <= start and end <= self._seen:  # most runs come in one piece
                piece = view[start - first : end - first]
                self._has_matched &= xxhash.xxh3_128_digest(piece).startswith(digest)
                self._spans.pop()
                continue
            self._state.update(view[max(0, start - first) : max(0, end - first)])
            if end > self._seen:
                return
            self._has_matched &= self._state.digest().startswith(digest)
            self._state.reset()
            self._spans.pop()

    @property
    def is_intact(self) -> bool:
        """Whether the whole body has come, as it was written."""
        return self._has_matched and self._seen == self._size


def checking_body(file: BinaryIO, header: Header) -> Iterator[None]:
    """Verify a body, yielding after every `COPY_BYTES`. `file` must be positioned at the body.

    Raises:
        DamagedSegment: it is too short, or does not match the header.
        OSError: it cannot be read.
    """
    check = BodyCheck(header)
    left = header.size
    while left and (chunk := file.read(min(left, COPY_BYTES))):
        check.update(chunk)
        left -= len(chunk)
        if left:
            yield
    if not check.is_intact:
        raise DamagedSegment("its body is damaged")


def checking_sources(sources: list[EntrySource], digest: bytes) -> Iterator[None]:
    """Verify some of what one attempt wrote, yielding after every `COPY_BYTES`.

    Raises:
        DamagedOutput: the bytes have another digest, or the file is torn.
        OSError: the file cannot be opened.
    """
    attempt = sources[0].entry.attempt
    state = xxhash.xxh3_128()
    try:
        for chunk in read_ranges(ranges_of(sources), COPY_BYTES):
            state.update(chunk)
            yield
    except OSError as error:
        if error.errno == errno.EIO:
            raise DamagedOutput(attempt, str(error)) from error
        raise
    if not state.digest().startswith(digest):
        raise DamagedOutput(attempt, "its digest is not the one that its task made")
