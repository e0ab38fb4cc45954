"""Reads the blocks of a ring file from a local copy, and verifies them against the file's entry.

A block is stored with some bytes of its neighbours (`p2p.blocks`), which its own digest does not cover. Jobs
read those bytes too, so they are taken from the verified neighbours.

Reads a file.
"""

from __future__ import annotations

from functools import lru_cache, partial
from typing import BinaryIO

import xxhash

from p2p.blocks import AFTER_BYTES
from p2p.errors import FileRefused
from p2p.messages.entries import Entry


class VerifiedBlocks:
    """The blocks of `entry`, read from a `source` that should have the same content."""

    def __init__(self, entry: Entry, source: BinaryIO) -> None:
        self._entry = entry
        self._block = lru_cache(maxsize=3)(partial(_verified, entry, source))  # a block and its neighbours

    def pieces(self, number: int) -> tuple[bytes, bytes, bytes]:
        """Return a block, the byte before it, and the bytes after it.

        Raises:
            FileRefused: the source differs from the ring file there.
        """
        before = self._block(number - 1)[-1:] if number else b""
        data = self._block(number)
        after = b""
        for following in range(number + 1, self._entry.blocks):
            after += self._block(following)[: AFTER_BYTES - len(after)]
            if len(after) == AFTER_BYTES:
                break
        return data, before, after


def _verified(entry: Entry, source: BinaryIO, number: int) -> bytes:
    source.seek(number * entry.block_bytes)
    data = source.read(entry.block_bytes)
    if xxhash.xxh3_128_digest(data) != entry.digest(number):
        raise FileRefused(f"{entry.name}: the file has changed while it was read")
    return data
