"""Blobs: ring files that have no name, and whose id follows from their content.

A blob is one large file, or a *bale* of small ones laid end to end. Equal ids mean equal bytes, so a blob
needs no vote, any client may supply any of its blocks, and peers can keep it for later jobs. Its blocks are
stored, fetched and read like those of any ring file (`p2p.blocks`).

The id begins with a fixed mark, by which a restarted peer recognises its cache. Its layout follows
(`p2p.blocks.Layout`). Its unique part is 112 bits of a SHA-256 over the block size and the files' digests.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256

from msgspec import Struct

from p2p.blocks import BLOB_MARK, UNIQUE_DIGITS, Layout, RingPath, block_bytes_for, run_blocks_for
from p2p.bounds import MAX_BLOCKS

EARLIER_MARK = "b10bb10b"  # of releases up to 0.7.0
SEED_DIGITS = 4
RUNS_PER_SEED = 16
_SMALL_MARK = f"{BLOB_MARK}{MAX_BLOCKS.bit_length() - 1:x}"
CACHE_BYTES = 10 << 30  # of idle blobs on a peer, by default


class Extent(Struct, frozen=True, gc=False):
    """Where a file's bytes are in a blob. `digest` is their SHA-256, in hex."""

    blob: RingPath
    offset: int
    size: int
    digest: str

    @property
    def blocks(self) -> range:
        """The blocks of the blob that hold these bytes."""
        if not self.size:
            return range(0)
        return self.blob.blocks(self.offset, self.offset + self.size)


def large_blob(digest: str, size_bytes: int, seed: str) -> RingPath:
    """Return the path of the blob that is one file of several blocks."""
    return _path([digest], size_bytes, Layout(seed=seed, run_blocks=run_blocks_for(size_bytes)))


def small_blob(digests: Sequence[str], size_bytes: int, run: int | None = None) -> RingPath:
    """Return the path of a bale, or of a file of one block.

    Args:
        run: The blob belongs to this run of an input's small blobs, which are placed as if they were one
            file. Without it, the content decides where it is stored.
    """
    if run is not None:
        sequence, first_run = divmod(run, RUNS_PER_SEED)
        layout = Layout(seed=f"{sequence & 0xFFFF:04x}", run_blocks=MAX_BLOCKS, first_run=first_run)
        return _path(digests, size_bytes, layout)
    seed = _content_hash(digests, block_bytes_for(size_bytes))[:SEED_DIGITS]
    return _path(digests, size_bytes, Layout(seed=seed, run_blocks=MAX_BLOCKS))


def consists_of(blob: RingPath, digests: Iterable[str]) -> bool:
    """Whether a blob of any release is made of the files with these digests."""
    unique = _content_hash(digests, blob.block_bytes)[SEED_DIGITS:][:UNIQUE_DIGITS]
    return is_blob(blob.file) and blob.file.endswith(unique)


def family_of(file: str) -> str:
    """Return the part of an id that blobs with equal blocks are likely to share; "" if it has none.

    The versions of a large file share its layout. A small blob keeps its content when its layout changes.
    """
    if not file.startswith(BLOB_MARK):
        return ""
    return file[-UNIQUE_DIGITS:] if file.startswith(_SMALL_MARK) else file[:-UNIQUE_DIGITS]


def is_blob(file: str) -> bool:
    """Tell the id of a blob from that of a file that was put."""
    return file.startswith((BLOB_MARK, EARLIER_MARK))


def _path(digests: Iterable[str], size_bytes: int, layout: Layout) -> RingPath:
    block_bytes = block_bytes_for(size_bytes)
    file = layout.file_id(BLOB_MARK, _content_hash(digests, block_bytes)[SEED_DIGITS:])
    return RingPath(file=file, block_bytes=block_bytes, size_bytes=size_bytes, name="")


def _content_hash(digests: Iterable[str], block_bytes: int) -> str:
    return sha256(" ".join([str(block_bytes), *digests]).encode()).hexdigest()
