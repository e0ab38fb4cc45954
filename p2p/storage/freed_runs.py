"""Frees the runs of spent partitions (`mapreduce.engines.ring.replicas.spent_runs`) inside their segments.

Theory
------
A segment holds runs of many partitions. The spent ones leave the index first. Then each disk block of the
body that no remaining run touches becomes a hole, so small neighbours free a block together. A segment
without a needed partition is removed. Only that happens on a file system without holes.

Why it is safe
--------------
*The holes are the only record*, so nothing is written or synced, and no crash leaves half a state. At a
start, a partition counts as freed if a hole has taken one of its runs. A run that no hole has touched is
intact, and counts as held until it is freed again. If a copy of the directory has filled the holes with
zeros, the segment fails its digests like any damaged one.

*The remaining runs stay usable.* They do not move, and each has its own digest. Checks and copies use only
those digests. Holes do not count against the quota.

*Cost follows the bytes.* A segment is left alone until its spent share is worth a look at its entries. So it
is punched at most `MOST_ROUNDS` times, and never if its runs are tiny.

This module reads and changes files.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache
from typing import Final

from msgspec.structs import replace

from mapreduce.system.sparse_files import Span, hole_block_bytes, holes_in
from p2p.storage.removals import Removals
from p2p.storage.segment_index import SegmentIndex
from p2p.storage.segments import Header

MOST_ROUNDS: Final = 64
LEAST_GAIN_BYTES: Final = 32 << 10
GAIN_PER_ENTRY_BYTES: Final = 256
# Work is counted in entries looked at. A step takes a few milliseconds.
STEP_WORK: Final = 8_192
SEGMENT_WORK: Final = 4
FILE_WORK: Final = 256


class FreedRuns:
    """Frees runs in one store, a step at a time.

    Args:
        remove: It removes a whole segment.
    """

    def __init__(
        self, directory: str, index: SegmentIndex, removals: Removals, remove: Callable[[str], object]
    ) -> None:
        self._directory = directory
        self._index = index
        self._removals = removals
        self._remove = remove
        self._known_block_bytes: int | None = None
        self._last_request: object = None
        self._round: Iterator[int] | None = None
        self._waiting: dict[tuple[str, int], Iterator[int]] = {}

    @property
    def is_busy(self) -> bool:
        """Whether `step` has work."""
        return self._round is not None or bool(self._waiting)

    def free(self, job: str, stage: int, spent: frozenset[int], last_attempt: int) -> None:
        """Begin to free partitions in the present segments, except those with only later attempts."""
        paths = self._index.paths(job, stage)
        request = spent, last_attempt, paths[-1:]
        if request == self._last_request:  # each beat repeats it
            return
        self._last_request = request
        self._waiting[job, stage] = self._freeing(paths, spent, last_attempt)
        self.step()

    def step(self) -> None:
        """Free a little more."""
        if self._round is None and self._waiting:
            self._round = self._waiting.pop(next(iter(self._waiting)))
        done = 0
        for work in self._round or ():
            done += work
            if done >= STEP_WORK:
                return
        self._round = None

    def _freeing(self, paths: list[str], spent: frozenset[int], last_attempt: int) -> Iterator[int]:
        @cache  # thousands of segments cover the same partitions
        def needed_of(partitions: frozenset[int]) -> frozenset[int]:
            return partitions - spent

        for path in paths:
            yield SEGMENT_WORK
            header = self._index.header(path)
            covered = self._index.partitions(path)
            if header is None or not covered or min(header.covers.attempts) > last_attempt:
                continue
            needed = needed_of(covered)
            if not needed:
                self._remove(path)
                yield FILE_WORK
            elif _is_worth_punching(header, 1 - len(needed) / len(covered)):
                self._punch(path, header, needed)
                yield FILE_WORK + len(header.entries)

    def _punch(self, path: str, header: Header, needed: frozenset[int]) -> None:
        if not (block_bytes := self._block_bytes()):
            return
        runs = sorted(header.entries.spans(header.bytes_before))
        holes = _unused_blocks(header, runs, needed, block_bytes)
        punched = set(_unused_blocks(header, runs, frozenset(header.covers.partitions), block_bytes))
        if _size_bytes(punched) != header.hole_bytes:  # a task's own file, or a crash came in between
            punched.clear()
        self._index.narrow(path, _narrowed(header, needed, holes))
        self._removals.punch(path, [hole for hole in holes if hole not in punched])

    def _block_bytes(self) -> int:
        if self._known_block_bytes is None:
            with suppress(OSError):  # the next segment tries again
                self._known_block_bytes = hole_block_bytes(self._directory)
        return self._known_block_bytes or 0


def with_holes_found(header: Header, descriptor: int) -> Header | None:
    """Return a stored segment's header without its freed partitions; None if no other is left."""
    if header.digest or not header.covers.partitions:
        return header
    holes = list(holes_in(descriptor, header.file_bytes))
    if not holes:
        return header
    block_bytes = os.fstat(descriptor).st_blksize
    hole_ends = [end for _, end in holes]
    left = set(header.covers.partitions)
    for start, end, partition in header.entries.spans(header.bytes_before):
        first = bisect_right(hole_ends, start)
        if first == len(holes):
            continue
        hole_start, hole_end = holes[first]
        # A smaller hole is not ours: some file systems and copies store a run's zeros that way.
        if hole_start < min(end, start + block_bytes) and end < hole_end + block_bytes:
            left.discard(partition)
    return _narrowed(header, left, holes) if left else None


def _is_worth_punching(header: Header, spent_share: float) -> bool:
    if header.digest:  # it is of the whole body, so the remaining runs could not be checked
        return False
    least_bytes = max(LEAST_GAIN_BYTES, header.size / MOST_ROUNDS, GAIN_PER_ENTRY_BYTES * len(header.entries))
    return spent_share * (header.size - header.hole_bytes) >= least_bytes


def _unused_blocks(
    header: Header, runs: list[tuple[int, int, int]], partitions: frozenset[int], block_bytes: int
) -> list[Span]:
    """Return the ranges of whole blocks in the body that no run of these partitions touches.

    Args:
        runs: They are the header's `Entries.spans`, sorted.
    """
    used = [run for run in runs if run[2] in partitions]
    used.append((header.bytes_before + header.size, header.file_bytes, 0))
    unused = []
    position = header.bytes_before
    for start, end, _ in used:
        if start > position:
            first = position + -position % block_bytes
            last = start - start % block_bytes
            if first < last:
                unused.append((first, last))
        if end > position:  # a call of `max` would double the time of this loop
            position = end
    return unused


def _narrowed(header: Header, partitions: Iterable[int], holes: Iterable[Span]) -> Header:
    covers = replace(header.covers, partitions=tuple(sorted(partitions)))
    return replace(header, covers=covers, hole_bytes=_size_bytes(holes))


def _size_bytes(spans: Iterable[Span]) -> int:
    return sum(end - start for start, end in spans)
