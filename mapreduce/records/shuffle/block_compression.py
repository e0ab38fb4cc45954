"""Compresses the blocks of a map task's runs, as long as that pays.

Neighbouring blocks of a run are compressed together, as a *bundle*: on logs, frames of 1 MiB are a quarter
smaller than frames of 128 KiB. A bundle pays if it shrinks to half. Each of its copies then saves that much
writing, encrypting and reading. Data that shrinks less stays plain, and a slow link compresses it on the way
(`p2p.transfers.compression`).

Each bundle is the sample for the next. After one that did not pay, some bytes stay plain without a try, and
more after each further miss. The next try begins with an excerpt, and ends there if that shrinks little. So
random data costs little, and one odd bundle loses little.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zstandard import ZstdCompressor


BUNDLE_BYTES: Final = 768 << 10  # a bundle ends with the block that reaches this; a full block is one alone
LEAST_RATIO: Final = 2
# A task with only shorter runs leaves them plain: a link compresses many of them together, and does better.
LEAST_SAMPLE_BYTES: Final = 32 << 10
# A larger bundle holds one huge value, which must not be in memory once more.
MOST_BYTES: Final = 8 << 20
MOST_SKIPPED_BUNDLES: Final = 64
EXCERPT_PIECES: Final = 8  # spread over a bundle, since a block has its keys before its values
EXCERPT_PIECE_BYTES: Final = 8 << 10
LEAST_EXCERPT_RATIO: Final = 1.4  # an excerpt has fewer repetitions than its bundle

_HEAD = struct.Struct("<IB")  # the length and the codec of a block in a bundle

Payload = tuple[int, bytes | memoryview]
"""A block's codec and bytes."""


class BlockCompressor:
    """The decision and the codec for all runs of one attempt."""

    def __init__(self) -> None:
        self._pays = False
        self._skipped_bundles = 1  # after the next miss
        self._until_sample_bytes = 0

    def compressed(self, blocks: Sequence[Payload]) -> bytes:
        """Return blocks as one zstd frame that states its size; b"" if they are to stay plain."""
        size_bytes = sum(len(payload) for _, payload in blocks)
        if self._until_sample_bytes > 0:
            self._until_sample_bytes -= size_bytes
            return b""
        is_sample = size_bytes >= LEAST_SAMPLE_BYTES
        if size_bytes > MOST_BYTES or not (is_sample or self._pays):
            return b""
        follows_miss = self._skipped_bundles > 1
        if follows_miss and not self._may_pay(blocks, size_bytes):
            self._note_sample(size_bytes, pays=False)
            return b""
        frame = self._frame(blocks)
        pays = LEAST_RATIO * len(frame) <= size_bytes
        if is_sample:
            self._note_sample(size_bytes, pays=pays)
        return frame if pays else b""

    def _may_pay(self, blocks: Sequence[Payload], size_bytes: int) -> bool:
        """Judge a bundle by an excerpt."""
        stride = size_bytes // EXCERPT_PIECES
        if stride < 2 * EXCERPT_PIECE_BYTES:  # the whole costs little more
            return True
        plain = b"".join(payload for _, payload in blocks)
        excerpt = b"".join(
            plain[start : start + EXCERPT_PIECE_BYTES] for start in range(0, size_bytes, stride)
        )
        return LEAST_EXCERPT_RATIO * len(self._codec.compress(excerpt)) <= len(excerpt)

    def _frame(self, blocks: Sequence[Payload]) -> bytes:
        pieces = (piece for codec, payload in blocks for piece in (_HEAD.pack(len(payload), codec), payload))
        return self._codec.compress(b"".join(pieces))

    @cached_property
    def _codec(self) -> ZstdCompressor:
        import zstandard

        # Slow links use level 1 too. A larger table and window cost no time, and make up for shorter frames.
        wanted = zstandard.ZstdCompressionParameters.from_level(1, window_log=20, hash_log=15)
        return zstandard.ZstdCompressor(compression_params=wanted)

    def _note_sample(self, size_bytes: int, *, pays: bool) -> None:
        self._pays = pays
        if pays:
            self._skipped_bundles = 1
        else:
            self._until_sample_bytes = self._skipped_bundles * size_bytes
            self._skipped_bundles = min(8 * self._skipped_bundles, MOST_SKIPPED_BUNDLES)


def unbundled(frame: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the codec and the bytes of each block of a bundle whose checksum has been verified."""
    import zstandard

    plain = zstandard.decompress(frame)
    end = 0
    while end < len(plain):
        size, codec = _HEAD.unpack_from(plain, end)
        end += _HEAD.size + size
        yield codec, plain[end - size : end]
