"""Frees the bytes that an anchor keeps for blocks which are no longer linked (`p2p.storage.linked_blocks`).

Theory
------
Surplus blocks are dropped one by one, and a damaged one is replaced by a plain segment. Neither frees a byte
of its anchor. So once the part's result is gone, and more than `1 / WASTE_SHARE` of the anchor is unused, its
remaining blocks are copied into plain segments. The anchor goes with the last of them. This takes no message,
so peers keep one rule for drops (`p2p.files.replication`).

A trim begins once the anchor has kept its blocks for `QUIET_S`, since more of them may be about to go. It
waits while the store has no room for them.

Why it is safe
--------------
A linked block goes only after its copy is verified and synced, so the peer holds the block at every moment.
After a crash it may have both, and `p2p.files.block_replicator` removes the linked one. Unused bytes are
given up only while the file has all its copies. Nothing moves while a task of this peer reads the file.

Reads, writes and removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from math import inf
from typing import Final

from p2p.storage.linked_names import file_id_of, is_linked
from p2p.storage.segments import FILE_STAGE, DamagedSegment
from p2p.storage.store import Store
from p2p.storage.syncing import SYNCING

WASTE_SHARE: Final = 64
LEAST_WASTE_BYTES: Final = 64 << 10  # more than the header of any part
QUIET_S: Final = 1.0
RETRY_S: Final = 5.0
STEPS_PER_TURN: Final = 4
TURN_PAUSE_S: Final = 0.02


class AnchorTrimming:
    """The trims of one peer, one at a time.

    Args:
        may_move: It tells whether a file's blocks may get other paths at a time.
    """

    def __init__(self, store: Store, may_move: Callable[[str, float], bool]) -> None:
        self._store = store
        self._may_move = may_move
        self._due_at: dict[str, float] = {}  # of the anchors that may be wasteful
        self._review_at = inf
        self._trim: Generator[int, None, None] | None = None
        self._now = 0.0

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        return self._review_at if self._trim is None else now + TURN_PAUSE_S

    def tick(self, now: float) -> None:
        """Begin the trims that are due, and copy a little more."""
        self._now = now
        if changed := self._store.links.changed:
            self._due_at |= dict.fromkeys(sorted(changed), now + QUIET_S)
            self._review_at = min(self._review_at, now + QUIET_S)
            changed.clear()
        if self._trim is None and now >= self._review_at:
            self._review(now)
        for _ in range(STEPS_PER_TURN):
            if self._trim is None:
                return
            step = next(self._trim, None)
            if step is None:
                self._trim = None
            elif step == SYNCING:
                self._store.take_synced()
                return

    def close(self) -> None:
        """Remove the segment that is being written."""
        if self._trim is not None:
            self._trim.close()

    def _review(self, now: float) -> None:
        due = []
        for anchor in [anchor for anchor, at in self._due_at.items() if at <= now]:
            users = self._store.links.users_of(anchor)
            blocks = [path for path in users if is_linked(path) and self._store.holds_path(path)]
            if not self._is_wasteful(blocks):
                del self._due_at[anchor]
                continue
            self._due_at[anchor] = now + RETRY_S
            if blocks == users:  # else the part or a suspect would keep the bytes
                due.append(blocks)
        self._review_at = max(now + QUIET_S, min(self._due_at.values(), default=inf))
        if due:
            self._trim = (step for blocks in due for step in self._trimming(blocks))

    def _is_wasteful(self, paths: list[str]) -> bool:
        if not paths or (header := self._store.header(paths[0])) is None:
            return False
        unused_bytes = header.file_bytes - self._size_bytes(paths)
        return unused_bytes > max(LEAST_WASTE_BYTES, header.file_bytes // WASTE_SHARE)

    def _size_bytes(self, paths: list[str]) -> int:
        return sum(header.size for header in map(self._store.header, paths) if header is not None)

    def _trimming(self, paths: list[str]) -> Generator[int, None, None]:
        store = self._store
        file = file_id_of(paths[0])
        # A full store must be able to shrink, but the disk's reserve is not ours to use up.
        if self._size_bytes(paths) > max(store.room_bytes(), store.free_bytes() // 2):
            return
        for path in paths:
            if not self._may_move(file, self._now):
                return
            if (header := store.header(path)) is None:
                continue
            sources = store.sources(file, FILE_STAGE, header.covers.attempts, ()) or []
            if any(source.path != path for source in sources):  # it is a duplicate
                continue
            with suppress(OSError, DamagedSegment):  # the store has set a damaged block aside
                yield from store.taking(file, FILE_STAGE, sources, is_rewrite=True)
                store.remove_segment(path, is_damaged=False)
