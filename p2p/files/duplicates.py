"""Removes the second segment of a block that a store holds twice.

A stored block is refused when it comes again (`p2p.transfers.inbound`). But two may arrive at once, and
stores of release 0.8.0 have many. A duplicate goes only after the segment that stays was found intact.
`p2p.files.block_replicator` finds the duplicates, and calls `advance`.

Reads and removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from p2p.storage.body_checks import Finding
from p2p.storage.segments import COPY_BYTES, FILE_STAGE
from p2p.storage.store import Store

STEP_BYTES = 16 << 20  # read in one turn of the loop


class Duplicates:
    """The blocks that one store holds more than once."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._removals: dict[tuple[str, int], Iterator[Finding]] = {}

    def __bool__(self) -> bool:
        return bool(self._removals)

    def add(self, file: str, attempt: int) -> None:
        """Note a block that has several segments."""
        self._removals.setdefault((file, attempt), self._removing(file, attempt))

    def advance(self) -> None:
        """Verify a little more."""
        for _ in range(STEP_BYTES // COPY_BYTES):
            if not self._removals:
                return
            block, steps = next(iter(self._removals.items()))
            if next(steps, None) is None:
                del self._removals[block]

    def _removing(self, file: str, attempt: int) -> Iterator[Finding]:
        store = self._store
        with suppress(OSError):  # out of descriptors: the file's next change brings it back
            while (first := store.find(file, FILE_STAGE, attempt)) and store.duplicates_of_block(first.path):
                yield from store.checks.verifying(first.path)
                # A damaged segment has left the store by now, so it has no duplicates.
                for path in store.duplicates_of_block(first.path):
                    store.remove_segment(path, is_damaged=False)
