"""Finds the digests under which a stored part becomes the blocks of a file (`p2p.files.part_blocks`).

A reader must be able to verify each block alone, so the record's digest of the whole part is not enough.

This module reads files.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import xxhash

from mapreduce.records.inputs.positions import PositionedFile
from p2p.blocks import AFTER_BYTES
from p2p.storage.file_ranges import FileRange, read_ranges
from p2p.storage.segments import COPY_BYTES, DamagedSegment


def block_digests(part: FileRange, digest: bytes, block_bytes: int) -> Iterator[bytes]:
    """Yield two digests for each block: of the block alone, and of it with the bytes around it.

    Raises:
        DamagedSegment: after the last block, if the part does not have this digest.
        OSError: it cannot be read.
    """
    whole = xxhash.xxh3_128()
    for start in range(0, part.length, block_bytes):
        end = min(part.length, start + block_bytes)
        alone = xxhash.xxh3_128()
        body = xxhash.xxh3_128(b"".join(_chunks(part, max(0, start - 1), start)))
        for chunk in _chunks(part, start, end):
            for one in (whole, alone, body):
                one.update(chunk)
        body.update(b"".join(_chunks(part, end, min(part.length, end + AFTER_BYTES))))
        yield alone.digest() + body.digest()
    if whole.digest() != digest:
        raise DamagedSegment(f"{part.path} is damaged")


def _chunks(part: FileRange, start: int, end: int) -> Iterator[bytes]:
    return read_ranges([FileRange(part.path, part.offset + start, end - start)], COPY_BYTES)


class PartFile(PositionedFile):
    """A part within its segment, as a file of its own."""

    def __init__(self, part: FileRange) -> None:
        super().__init__()
        self._part = part

    def _whole_size(self) -> int:
        return self._part.length

    def readinto(self, buffer: Any) -> int:
        """Read at the position."""
        wanted = max(0, min(len(buffer), self._part.length - self._position))
        with open(self._part.path, "rb", buffering=0) as file:
            data = os.pread(file.fileno(), wanted, self._part.offset + self._position)
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)
