"""Cuts a transfer's body into chunks, and reads them.

A chunk is read by its offset, from files that it opens itself. So several threads can read and compress the
chunks of one transfer, and a transfer that ends has nothing to close.

This module reads files.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from p2p.storage.file_ranges import FileRange, read_ranges
from p2p.transfers.chunk_codec import compress


class Chunk(NamedTuple):
    """The bytes to send, and how long the codec took; None if it was not tried."""

    data: bytes
    compressing_s: float | None = None


class Body:
    """Some file ranges as one sequence of bytes. `clock` times the codec, in seconds."""

    def __init__(self, ranges: Sequence[FileRange], clock: Callable[[], float]) -> None:
        self.ranges = ranges
        self._clock = clock
        self._ends = list(accumulate(one.length for one in ranges))

    def read(self, offset: int, size_bytes: int, *, may_compress: bool) -> Chunk:
        """Return a chunk, which is shorter than `size_bytes` only if it is compressed.

        Raises:
            OSError: a file cannot be read, or is shorter than it was.
        """
        data = b"".join(read_ranges(self._between(offset, offset + size_bytes), size_bytes))
        if not may_compress:
            return Chunk(data)
        began_at = self._clock()
        return Chunk(compress(data) or data, self._clock() - began_at)

    def _between(self, start: int, end: int) -> Iterator[FileRange]:
        while start < end:
            number = bisect_right(self._ends, start)
            path, offset, length = self.ranges[number]
            left = self._ends[number] - start
            yield FileRange(path, offset + length - left, min(left, end - start))
            start += left
