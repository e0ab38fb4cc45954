"""Compresses the blocks of a map task's runs, as long as that pays.

A block pays if it shrinks to half. Each of its copies then saves that much writing, encrypting and reading.
Data that shrinks less stays plain, and a slow link compresses it on the way (`p2p.transfers.compression`).

Each compressed block is the sample for the next. After one that did not pay, some bytes stay plain without a
try, and more after each further miss. So random data costs little, and one odd block loses little.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zstandard import ZstdCompressor

__all__ = ["BlockCompressor"]

LEVEL: Final = 1  # that of slow links, which therefore gain nothing by compressing again
LEAST_RATIO: Final = 2
# A smaller block says little about the data, and a task that has no others need not import the codec.
LEAST_SAMPLE_BYTES: Final = 8 << 10
# A larger block is one huge value, which must not be in memory once more.
MOST_BYTES: Final = 8 << 20
MOST_SKIPPED_BLOCKS: Final = 64


class BlockCompressor:
    """The decision and the codec for all runs of one attempt."""

    def __init__(self) -> None:
        self._codec: ZstdCompressor | None = None
        self._pays = False
        self._skipped_blocks = 1  # after the next miss
        self._until_sample_bytes = 0

    def compressed(self, payload: bytes | memoryview) -> bytes:
        """Return a block as one zstd frame that states its size; b"" if it is to stay plain."""
        size_bytes = len(payload)
        if self._until_sample_bytes > 0:
            self._until_sample_bytes -= size_bytes
            return b""
        is_sample = size_bytes >= LEAST_SAMPLE_BYTES
        if size_bytes > MOST_BYTES or not (is_sample or self._pays):
            return b""
        if self._codec is None:
            import zstandard

            self._codec = zstandard.ZstdCompressor(level=LEVEL)
        frame = self._codec.compress(payload)
        pays = LEAST_RATIO * len(frame) <= size_bytes
        if is_sample:
            self._note_sample(size_bytes, pays=pays)
        # The library's result keeps the memory of an incompressible block, and runs may wait in memory.
        return bytes(memoryview(frame)) if pays else b""

    def _note_sample(self, size_bytes: int, *, pays: bool) -> None:
        self._pays = pays
        if pays:
            self._skipped_blocks = 1
        else:
            self._until_sample_bytes = self._skipped_blocks * size_bytes
            self._skipped_blocks = min(4 * self._skipped_blocks, MOST_SKIPPED_BLOCKS)
