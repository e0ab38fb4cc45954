"""Gives an anchor its blocks back (`p2p.storage.linked_blocks`), from the entry of its file.

Theory
------
The entry has the length and the digest of each block, and the anchor's own header says where its part is.
Only the part's position in the file is unknown. Most files are one part. Otherwise a part begins or ends at a
*border*: an end of the file, or of a part that was placed before. Each is tried with one block.

Why it is safe
--------------
A block is linked only if its bytes have the entry's digest. The bytes around it are vouched for by the part's
own digest, or else by those of both neighbouring blocks. The anchor has a mark on the disk before its first
block, and keeps it until all are linked. So the next start goes on after a crash.

Reads files, and makes links through the store.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from functools import partial
from typing import BinaryIO, NamedTuple

import xxhash

from mapreduce.system.durable import sync_directory
from p2p.blocks import AFTER_BYTES, attempt_of, block_count
from p2p.messages.entries import Entry
from p2p.storage.block_headers import header_in_order
from p2p.storage.body_checks import checking_body
from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, DamagedSegment, Header, parse_header, read_header
from p2p.storage.store import Store
from p2p.storage.suspects import MARK, Suspect


class _Placed(NamedTuple):
    """A part of `length` bytes at `offset` of its anchor, taken to begin at byte `at` of a file."""

    entry: Entry
    offset: int
    length: int
    at: int

    def blocks(self) -> list[int]:
        """Return the blocks that lie in the part with the bytes around them."""
        step = self.entry.block_bytes
        touched = range(self.at // step, block_count(self.at + self.length, step))
        return [one for one in touched if self.at <= self._span(one)[0] and self._span(one)[3] <= self.end]

    @property
    def end(self) -> int:
        return self.at + self.length

    def read(self, file: BinaryIO, block: int) -> tuple[Header, int] | None:
        """Return a block's header and its offset in the anchor; None if other bytes are there."""
        first, start, end, last = self._span(block)
        offset = self.offset + first - self.at
        file.seek(offset)
        body = memoryview(file.read(last - first))
        digest = xxhash.xxh3_128_digest(body[start - first : end - first])
        if len(body) < last - first or digest != self.entry.digest(block):
            return None
        lengths = start - first, end - start, last - end
        packed = header_in_order(self.entry.file, block, *lengths, xxhash.xxh3_128_digest(body))
        return parse_header(packed), offset

    def _span(self, block: int) -> tuple[int, int, int, int]:
        """Return where a block's body begins, the block begins and ends, and the body ends."""
        start = block * self.entry.block_bytes
        end = min(start + self.entry.block_bytes, self.entry.size_bytes)
        return max(0, start - 1), start, end, min(end + AFTER_BYTES, self.entry.size_bytes)


def rescuing(store: Store, anchor: Suspect, entry: Entry, borders: set[int]) -> Iterator[bool]:
    """Link the blocks that an anchor has and the store lacks. It yields as `IoThreads.exhaust`.

    Args:
        borders: It has those that the file's other anchors have shown, and gets this one's.
    """
    try:
        with open(anchor.path, "rb") as file:
            header = yield from store.threads.awaiting(partial(read_header, file))
            placed = yield from _placing(store, file, header, entry, {0, entry.size_bytes, *borders})
            borders.update((placed.at, placed.end))
            _mark_durably(anchor.path)
            yield from _linking(store, anchor, file, header, placed)
    except (DamagedSegment, OSError) as error:
        anchor.is_damaged = isinstance(error, DamagedSegment)
        return
    if anchor.path in store.suspects:  # else its file was dropped meanwhile
        store.suspects.clear(anchor)
        store.links.remove(anchor.path)


def _mark_durably(path: str) -> None:
    with open(path + MARK, "wb"):
        sync_directory(os.path.dirname(path))


def _placing(
    store: Store, file: BinaryIO, header: Header, entry: Entry, borders: set[int]
) -> Generator[bool, None, _Placed]:
    for part in (one for one in header.entries if one.partition == WHOLE):
        for at in sorted({*borders, *(border - part.length for border in borders)}):
            placed = _Placed(entry, header.bytes_before + part.offset, part.length, at)
            if at < 0 or placed.end > entry.size_bytes:
                continue
            blocks = placed.blocks()
            for block in sorted({*blocks[:1], *blocks[-1:]}):  # one of them may be damaged
                if (yield from store.threads.awaiting(partial(placed.read, file, block))):
                    return placed
    raise DamagedSegment("it has no block of its file")


def _linking(
    store: Store, anchor: Suspect, file: BinaryIO, header: Header, placed: _Placed
) -> Iterator[bool]:
    entry = placed.entry
    found = {}
    for block in placed.blocks():
        if read := (yield from store.threads.awaiting(partial(placed.read, file, block))):
            found[block] = read
    try:
        file.seek(header.bytes_before)
        yield from store.threads.exhaust(checking_body(file, header), header.size)
        sound = list(found)
    except DamagedSegment:
        vouched = {-1, *found, entry.blocks}
        sound = [block for block in found if {block - 1, block + 1} <= vouched]
    for block in sound:
        if anchor.path not in store.suspects or store.holds(entry.file, FILE_STAGE, attempt_of(block)):
            continue
        linking = store.links.begin_again(found[block][0], anchor.path, found[block][1])
        if linking is None:
            raise OSError("a block cannot be linked")
        while not linking.is_stored():
            yield False
            store.take_synced()
    if len(sound) < len(placed.blocks()):
        raise DamagedSegment("some of its blocks are damaged")
