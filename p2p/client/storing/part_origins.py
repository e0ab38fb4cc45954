"""Says which peers have the bytes of a new file's blocks already (`p2p.files.block_puts`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from p2p.blocks import AFTER_BYTES, BLOCK_BYTES, block_bytes_for
from p2p.messages.files import BlockOrigin
from p2p.messages.jobs import PartRow


class BlockDigests(NamedTuple):
    """The digests of a block alone, for the file's entry, and with the bytes around it, for its segment."""

    alone: bytes
    body: bytes


@dataclass(frozen=True, slots=True)
class Nearby:
    """Where the bytes of a file are before it is put.

    Attributes:
        address: The peer at this address is on this machine. It gets the first copy of a block that no peer
            has.
        job, parts: The file consists of these stored parts of the job, in order. There are none if the file
            was converted.
        output_bytes: It is the size of all files of the output. One entry lists all their blocks, so this
            size decides the length of a block.
        digests: If these are given for each block, the file is read only for a peer that lacks the part.
        is_doubted: A copy of the part is damaged, so its holders must verify the bytes that they take.
    """

    address: str
    job: str = ""
    parts: Sequence[PartRow] = ()
    output_bytes: int = 0
    digests: Sequence[BlockDigests] = ()
    is_doubted: bool = False

    def block_bytes(self, size_bytes: int) -> int:
        """Return the file's block length. A part is one block if it can be, since its digest is known."""
        if len(self.parts) == 1 and self.parts[0].digest and size_bytes <= BLOCK_BYTES:
            return BLOCK_BYTES
        return block_bytes_for(max(size_bytes, self.output_bytes))

    def origin(self, start: int, end: int) -> BlockOrigin | None:
        """Return the part that has a block with the bytes around it; None if no single one has."""
        size_bytes = sum(part.size_bytes for part in self.parts)
        first = max(0, start - 1)
        last = min(size_bytes, end + AFTER_BYTES)
        at = 0
        for part in self.parts:
            if at <= first and last <= at + part.size_bytes and part.holders:
                return BlockOrigin(
                    job=part.job or self.job,
                    stage=part.stage,
                    attempt=part.attempt,
                    ranges=((first - at, start - first), (start - at, end - start), (end - at, last - end)),
                    holders=tuple(sorted(part.holders, key=lambda holder: holder != self.address)),
                    digest=b"" if self.is_doubted else part.digest,
                )
            at += part.size_bytes
        return None
