"""Cuts the source of a put into blocks, each of which is read when it is sent.

Reads a file.
"""

from __future__ import annotations

from functools import partial
from typing import BinaryIO

import xxhash

from p2p.blocks import AFTER_BYTES, block_count
from p2p.client.storing.lanes import Block
from p2p.client.storing.part_origins import Nearby
from p2p.errors import FileRefused
from p2p.messages.entries import Entry
from p2p.storage.block_headers import header_in_order


class FileBlocks:
    """The blocks of the new file with this id.

    Attributes:
        digests: It has the digest of each block that was read or is known, by number.
    """

    def __init__(
        self, file: str, source: BinaryIO, size_bytes: int, block_bytes: int, nearby: Nearby | None
    ) -> None:
        self.file = file
        self._source = source
        self._size_bytes = size_bytes
        self.block_bytes = block_bytes
        self._nearby = nearby
        self.digests = {number: one.alone for number, one in enumerate(nearby.digests if nearby else ())}

    @property
    def count(self) -> int:
        """The number of blocks."""
        return block_count(self._size_bytes, self.block_bytes)

    def entry(self, name: str, replicas: int) -> Entry:
        """Describe the file, once all its digests are known."""
        return Entry(
            name=name,
            version=0,
            file=self.file,
            size_bytes=self._size_bytes,
            block_bytes=self.block_bytes,
            digests=b"".join(self.digests[number] for number in range(self.count)),
            replicas=replicas,
        )

    def block(self, number: int) -> Block:
        """Return a block whose bytes are to be sent."""
        return Block(number, partial(self._segment, number))

    def offered(self, number: int) -> Block:
        """Return a block that goes to the peers which have its bytes already, if any do."""
        block = self.block(number)
        nearby = self._nearby
        if nearby is None:
            return block
        before, length, after = self._lengths(number)
        start = number * self.block_bytes
        block.origin = nearby.origin(start, start + length)
        block.may_be_there = block.origin is not None
        block.targets.extend(block.origin.holders if block.origin else [nearby.address])
        if nearby.digests:
            digest = nearby.digests[number].body
            block.header = header_in_order(self.file, number, before, length, after, digest)
            block.size_bytes = before + length + after
        return block

    def _lengths(self, number: int) -> tuple[int, int, int]:
        """Return how many bytes a block's segment has before the block, in it, and after it."""
        left = self._size_bytes - number * self.block_bytes
        length = min(self.block_bytes, left)
        return min(1, number), length, min(AFTER_BYTES, left - length)

    def _segment(self, number: int) -> tuple[bytes, bytes]:
        before, length, after = self._lengths(number)
        self._source.seek(number * self.block_bytes - before)
        body = self._source.read(before + length + after)
        digest = xxhash.xxh3_128_digest(memoryview(body)[before : before + length])
        if len(body) != before + length + after or self.digests.setdefault(number, digest) != digest:
            raise FileRefused("the file has changed while it was read")
        return header_in_order(self.file, number, before, length, after, xxhash.xxh3_128_digest(body)), body
