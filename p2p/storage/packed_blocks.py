"""Finds a block in a store, also if it is that of a file in a pack (`p2p.packs`).

Looks at segments, through the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from p2p.blocks import attempt_of, block_of
from p2p.packs import MAX_PACKED_FILES, index_of, is_pack, pack_of, packed_id
from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, EntrySource, Located

if TYPE_CHECKING:
    from p2p.storage.store import Store


PACK_ATTEMPT: Final = attempt_of(0)


def find_in_pack(store: Store, file: str, attempt: int) -> Located | None:
    """Return where a file's block is in our copy of its pack, by the index alone."""
    index = index_of(file)
    return store.find(pack_of(file), FILE_STAGE, attempt, index) if index else None


def find_output(store: Store, job: str, stage: int, attempt: int, *, checks_file: bool) -> Located | None:
    """Like `Store.find`, or `Store.find_own` if it `checks_file`.

    Block n of a pack stands for its file n, so that a client can ask for many files at once.
    """
    find = store.find_own if checks_file else store.find
    if is_pack(job) and 0 < block_of(attempt) <= MAX_PACKED_FILES:
        job = packed_id(job, block_of(attempt))
        attempt = PACK_ATTEMPT
    located = find(job, stage, attempt)
    if located is None and (index := index_of(job)):
        return find(pack_of(job), stage, attempt, index)
    return located


def sources_of(store: Store, job: str, stage: int, attempt: int) -> list[EntrySource]:
    """Return what to send for a whole output; nothing if it is missing. A packed file arrives loose."""
    if sources := store.sources(job, stage, (attempt,), ()):
        return sources
    located = find_in_pack(store, job, attempt) if stage == FILE_STAGE else None
    if located is None:
        return []
    entry = replace(located.entry, partition=WHOLE)
    return [EntrySource(entry=entry, path=located.path, offset=located.offset)]


def files_in(store: Store, pack: str) -> int:
    """Return the bitmap of the files in our copy of a pack, by index."""
    indexes = {source.entry.partition for source in sources_of(store, pack, FILE_STAGE, PACK_ATTEMPT)}
    return sum(1 << index for index in indexes if 0 < index <= MAX_PACKED_FILES)
