"""How much of a file on a server is requested at a time.

Theory of operation
-------------------
A request costs a round trip, and each byte costs money.  A task reads its split, and a little outside it: the
file's head, the end of its last record, perhaps a footer.  So requests inside the split grow quickly while
reading is sequential, and stop just behind the split.  Requests outside it start small and grow slowly.

A Parquet reader alternates between the columns of a row group.  So the fetched ranges are cached, up to
`KEPT_BYTES`, and a request stops where a kept range begins.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from mapreduce.plan import Split

# Enough to detect a file's format, or to finish an ordinary line.
MARGIN_BYTES = 8 << 10
FIRST_REQUEST_BYTES = 256 << 10
KEPT_BYTES = 32 << 20
MAX_RANGES = 1_024
MAX_HEAD_BYTES = 256 << 10


def request_end(split: Split, position: int, run_start: int = 0) -> int:
    """Return how far a request for the bytes from `position` on may reach.

    Args:
        split: The task reads this range of the file. Its `end` must not be -1.
        run_start: The reader has read sequentially from this position on.
    """
    if _is_inside(split, position):
        return split.end + MARGIN_BYTES
    if position < split.start:
        return position + max(MARGIN_BYTES, position - run_start)
    # A reader that has gone far behind its split is in a row group or a footer, and not in its last line.
    least_bytes = min(max(MARGIN_BYTES, position - split.end), FIRST_REQUEST_BYTES)
    return position + max(least_bytes, (position - max(run_start, split.end)) // 3)


def _is_inside(split: Split, position: int) -> bool:
    # Readers of lines begin one byte early, to see whether a line ends there.
    return split.start - 1 <= position < split.end


class _Range(NamedTuple):
    """Fetched bytes; `run_start` is where the sequential reading began that led to them."""

    start: int
    data: bytes
    run_start: int

    @property
    def end(self) -> int:
        return self.start + len(self.data)


class ReadAhead:
    """Serves small reads of one file from few requests.

    Args:
        split: The task reads this range of the file. None means the whole file.
        head: The file's first bytes can be passed here if they are already known.
        least_bytes: A request inside the split is at least this long.
    """

    def __init__(self, file_bytes: int, split: Split | None, head: bytes = b"", least_bytes: int = 0) -> None:
        self._least_bytes = max(least_bytes, FIRST_REQUEST_BYTES)
        self._file_bytes = file_bytes
        self._split = split if split is not None and split.end >= 0 else None
        self._is_small = split is not None and split.size_bytes == file_bytes <= MAX_HEAD_BYTES
        self._head = head
        self._ranges: list[_Range] = []  # the most recently used is last

    def head(self) -> bytes:
        """Return the file's first bytes, as far as they were fetched and up to `MAX_HEAD_BYTES`."""
        return self._head

    def read(self, position: int, size_bytes: int, fetch: Callable[[int, int], bytes]) -> bytes:
        """Return at most `size_bytes` from a position; b"" only at the end of the file.

        Args:
            fetch: It requests bytes from the server, given a position and a length.
        """
        if position >= self._file_bytes:
            return b""
        if self._is_small and not self._head:  # even a reader that begins at the footer needs one request
            self._head = fetch(0, self._file_bytes)
        if position < len(self._head):
            return self._head[position : position + size_bytes]
        for index in reversed(range(len(self._ranges))):
            if self._ranges[index].start <= position < self._ranges[index].end:
                found = self._ranges.pop(index)
                break
        else:
            found = self._fetched(position, fetch)
        self._ranges.append(found)
        offset = position - found.start
        return found.data[offset : offset + size_bytes]

    def _fetched(self, position: int, fetch: Callable[[int, int], bytes]) -> _Range:
        ranges = self._ranges
        first = 0 if position == len(self._head) else position
        run_start = next((kept.run_start for kept in ranges if kept.end == position), first)
        runs = len({kept.run_start for kept in ranges} | {run_start})
        # Each run needs room for the range that it is in, and for the one before.
        most_bytes = max(MARGIN_BYTES, KEPT_BYTES // (2 * runs + 2))
        ends = [
            self._file_bytes,
            position + min(most_bytes, max(self._least_bytes, 3 * (position - run_start))),
            *(kept.start for kept in ranges if kept.start > position),
        ]
        if self._split is not None:
            ends.append(request_end(self._split, position, run_start))
        size_bytes = min(ends) - position
        held_bytes = size_bytes + sum(len(kept.data) for kept in ranges)
        while held_bytes > KEPT_BYTES or len(ranges) >= MAX_RANGES:
            held_bytes -= len(ranges.pop(0).data)
        data = fetch(position, size_bytes)
        if position == len(self._head):
            self._head += data[: MAX_HEAD_BYTES - position]
        return _Range(position, data, run_start)
