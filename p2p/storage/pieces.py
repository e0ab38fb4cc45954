"""Locates the locally stored pieces of a ring file's split, for a task's reader."""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.records.inputs.partial_files import Piece
from p2p.blocks import AFTER, BEFORE, RingPath, attempt_of, block_count
from p2p.storage.entries import WHOLE
from p2p.storage.packed_blocks import find_output
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store


def pieces_here(store: Store, path: RingPath, start: int, end: int) -> list[Piece]:
    """Return the local pieces of a split's blocks, their neighbours and the first block.

    Raises:
        OSError: a segment cannot be read.
    """
    count = block_count(path.size_bytes, path.block_bytes)
    wanted = path.blocks(start, end)
    around = {path.block_at(0), *range(max(0, wanted.start - 1), wanted.stop + 1)}
    return pieces_of_blocks(store, path, sorted(block for block in around if block < count))


def pieces_of_blocks(store: Store, path: RingPath, blocks: Iterable[int]) -> list[Piece]:
    """Return the pieces of those blocks that are stored here. Raises like `pieces_here`."""
    found: list[Piece] = []
    for block in blocks:
        attempt = attempt_of(block)
        whole = find_output(store, path.file, FILE_STAGE, attempt, checks_file=True)
        if whole is None:
            continue
        at = block * path.block_bytes
        for partition in (WHOLE, BEFORE, AFTER):
            located = whole if partition == WHOLE else store.find(path.file, FILE_STAGE, attempt, partition)
            if located is None or not located.length:
                continue
            header = store.header(located.path)
            assert header is not None
            length = min(path.block_bytes, path.size_bytes - at)
            first = {WHOLE: at, BEFORE: at - located.length, AFTER: at + length}[partition]
            found.append(
                Piece(
                    at=first,
                    length=located.length,
                    path=located.path,
                    offset=located.offset,
                    body_offset=header.bytes_before,
                    body_length=header.size,
                    digest=header.digest,
                )
            )
    clipped = (_clipped(piece, path) for piece in found)
    return [piece for piece in clipped if piece.length > 0]


def _clipped(piece: Piece, path: RingPath) -> Piece:
    """Return the part of a piece that is in the path's extent, positioned from the extent's start."""
    start = max(piece.at, path.offset)
    end = min(piece.at + piece.length, path.offset + path.length_bytes)
    return piece._replace(at=start - path.offset, length=end - start, offset=piece.offset + start - piece.at)
