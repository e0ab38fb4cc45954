"""Builds the segment header for a block of a ring file.

A block is stored with some bytes from before and after it, because records cross its borders (`p2p.blocks`).
This header lists the three ranges in the file's order. Clients use it to upload blocks, and
`p2p.storage.linked_blocks` to link them to a result's parts.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from p2p.blocks import AFTER, BEFORE, attempt_of
from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, Covers, pack_header


def header_in_order(file: str, block: int, before: int, length: int, after: int, digest: bytes) -> bytes:
    """Return the header of a block whose body is one range of its file. Only such a block can be linked.

    Args:
        before, length, after: These count the bytes before the block, in it, and after it.
        digest: It covers all three.
    """
    attempt = attempt_of(block)
    entries = [(BEFORE, 0, before), (WHOLE, before, length), (AFTER, before + length, after)]
    rows = [(block, attempt, *entry, 0, 0, 0) for entry in entries]
    covers = Covers(partitions=(), tasks=(block,), attempts=(attempt,))
    return pack_header(file, FILE_STAGE, before + length + after, digest, rows, covers)
