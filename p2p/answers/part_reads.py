"""Answers clients' requests for chunks of parts. Threads read and compress them (`p2p.storage.io_threads`).

Answers leave in the order of their requests. The client verifies the bytes, and reports wrong ones. That
only makes this peer verify the segment, since the bytes may have changed on their way.

An excerpt of a block takes its turn among the chunks (`p2p.client.sending.file_pages`).

This module reads files.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import xxhash

from mapreduce.bitmaps import bitmap_bytes, bits_of
from mapreduce.system.failpoints import failpoint
from mapreduce.system.link_names import file_of
from p2p.blocks import BLOCK_BYTES, attempt_of
from p2p.messages import jobs as q
from p2p.messages.files import PAGE_BYTES, AskExcerpt, Excerpt
from p2p.storage.file_ranges import FileRange
from p2p.storage.io_threads import Step
from p2p.storage.packed_blocks import find_output
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.chunk_codec import compress
from p2p.transport.interface import Connection

_Answer = q.PartChunk | Excerpt
_Read = tuple[_Answer, list[str]]  # an answer, and the segments that were too short or unreadable


class PartReads:
    """The chunks that one peer is reading for clients."""

    def __init__(self, store: Store, answer: Callable[[Connection, _Answer], None]) -> None:
        self._store = store
        self._answer = answer
        self._waiting: deque[tuple[Connection, Step[_Read]]] = deque()

    def read(self, read: q.ReadPart, connection: Connection, now: float) -> None:
        """Begin to read a chunk. A small one is answered at once."""
        failpoint("result.read")
        ranges = [self._range(read, read.attempt, min(q.CHUNK_BYTES, read.most_bytes))]
        if read.is_doubted and ranges[0] is not None:
            self._store.suspects.doubted.add(ranges[0].path)
        ranges += [self._range(read, attempt, q.SMALL_PART_BYTES) for attempt in read.more]
        work = partial(_chunk, read, ranges, now, read.offset > 0 and connection.is_link_idle())
        self._begin(work, ranges, connection, is_held=True)

    def excerpt(self, question: AskExcerpt, connection: Connection) -> None:
        """Begin to read a whole block for an excerpt."""
        attempt = attempt_of(question.block)
        read = q.ReadPart(number=0, job=question.file, stage=FILE_STAGE, attempt=attempt, offset=0)
        block = self._range(read, attempt, BLOCK_BYTES)
        # It holds the block only while it runs, so the loop need not wait for room.
        self._begin(partial(_excerpt, question, block), [block], connection, is_held=False)

    def _begin(
        self,
        work: Callable[[], _Read],
        ranges: Sequence[FileRange | None],
        connection: Connection,
        *,
        is_held: bool,
    ) -> None:
        step = self._store.threads.run(
            work,
            sum(one.length for one in ranges if one is not None),
            # One after another, or chunks could pile up behind one that waits for the disk.
            after=self._waiting[-1][1] if self._waiting else None,
            is_held=is_held,
        )
        self._waiting.append((connection, step))
        self.advance()

    @property
    def has_chunks(self) -> bool:
        """Whether `advance` has something to do."""
        return bool(self._waiting) and self._waiting[0][1].is_over

    def advance(self) -> None:
        """Send the chunks that have been read."""
        while self.has_chunks:
            connection, step = self._waiting.popleft()
            chunk, failed = step.result()
            self._store.suspects.doubted.update(failed)
            self._answer(connection, chunk)

    def _range(self, read: q.ReadPart, attempt: int, most_bytes: int) -> FileRange | None:
        try:
            located = find_output(self._store, read.job, read.stage, attempt, checks_file=read.offset == 0)
        except OSError:
            return None
        if located is None or read.offset > located.length:
            return None
        size = min(most_bytes, located.length - read.offset)
        return FileRange(located.path, located.offset + read.offset, size)


def _chunk(
    read: q.ReadPart, ranges: Sequence[FileRange | None], asked_at: float, is_link_idle: bool
) -> _Read:
    failed: list[str] = []
    data, *more = (None if one is None else _bytes(one, failed) for one in ranges)
    chunk = partial(
        q.PartChunk, number=read.number, offset=read.offset, sent_at_s=asked_at, is_link_idle=is_link_idle
    )
    if data is None:
        return chunk(data=b"", is_here=False), failed
    compressed = compress(data) if read.may_compress else b""
    others = tuple(one or b"" for one in more)
    return chunk(data=b"" if compressed else data, compressed=compressed, more=others), failed


def _excerpt(question: AskExcerpt, wanted: FileRange | None) -> _Read:
    failed: list[str] = []
    block = None if wanted is None else _bytes(wanted, failed)
    if block is None:
        return Excerpt(number=question.number), failed
    excerpt = Excerpt(
        number=question.number,
        digest=xxhash.xxh3_128_digest(block),
        data=b"".join(block[page * PAGE_BYTES : (page + 1) * PAGE_BYTES] for page in question.pages),
        odd_pages=bitmap_bytes(bits_of(_odd_pages(block, question.quote))),
    )
    return excerpt, failed


def _odd_pages(block: bytes, quote: bytes) -> Iterator[int]:
    """Yield the pages in which an odd run of quotes begins."""
    end = 0
    while quote and (first := block.find(quote, end)) >= 0:
        page = first // PAGE_BYTES
        end = (page + 1) * PAGE_BYTES
        while block.startswith(2 * quote, end - 1):
            end += 1
        is_single = not block.startswith(2 * quote, first)  # mostly so, which saves the counting
        if is_single or block.count(quote, first, end) != 2 * block.count(2 * quote, first, end):
            yield page


def _bytes(wanted: FileRange, failed: list[str]) -> bytes | None:
    try:
        with open(file_of(wanted.path), "rb", buffering=0) as file:
            data = os.pread(file.fileno(), wanted.length, wanted.offset)
    except OSError:
        failed.append(wanted.path)
        return None
    if len(data) < wanted.length:
        failed.append(wanted.path)
        return None
    return data
