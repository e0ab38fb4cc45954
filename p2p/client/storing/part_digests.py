"""Finds the digests under which a stored part becomes the blocks of a file (`p2p.files.part_blocks`).

A part that fits into one block is not read: the job's record has its digest. A longer one is read once, by
one holder, since a reader must be able to verify each block alone.

Reads a file.
"""

from __future__ import annotations

import xxhash

from mapreduce.records.inputs.partial_files import BlockDamaged, Piece
from p2p.blocks import AFTER_BYTES
from p2p.client.storing.part_origins import BlockDigests

__all__ = ["block_digests"]


def block_digests(part: Piece, block_bytes: int) -> list[BlockDigests]:
    """Return the digests of a part's blocks.

    Raises:
        BlockDamaged: it had to be read, and is unreadable or does not have the record's digest.
    """
    if part.length <= block_bytes:
        return [BlockDigests(part.digest, part.digest)]
    whole = xxhash.xxh3_128()
    found = []
    before = b""
    try:
        with open(part.path, "rb") as file:
            file.seek(part.offset)
            data = file.read(block_bytes)
            for end in range(block_bytes, part.length + block_bytes, block_bytes):
                following = file.read(max(0, min(block_bytes, part.length - end)))
                whole.update(data)
                body = xxhash.xxh3_128(before)
                body.update(data)
                body.update(following[:AFTER_BYTES])  # only the last block can be shorter than that
                found.append(BlockDigests(xxhash.xxh3_128_digest(data), body.digest()))
                before = data[-1:]
                data = following
    except OSError as error:
        raise BlockDamaged(part.path) from error
    if whole.digest() != part.digest:
        raise BlockDamaged(part.path)
    return found
