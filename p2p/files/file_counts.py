"""Counts the ring's files by their copies, without holding up the peer's loop.

Each request counts one page of files, so a client that needs the result asks until it is complete. A result
is reused for a time that grows with the number of files, which bounds the share of the peer's time.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import islice
from math import inf
from typing import Final

from membership.bounds import NodeId
from p2p.files.catalogue import Catalogue
from p2p.files.holdings import Holdings
from p2p.messages.entries import Entry
from p2p.messages.shortfall import FileCounts
from p2p.packs import is_packed

PAGE_FILES: Final = 4_000
REUSE_PER_FILE_S: Final = 0.0002
ABANDONED_S: Final = 10.0  # after so long without a request, the pages that were counted are stale
MAX_EXAMPLES: Final = 3


class FileCounter:
    """The count of one peer.

    Attributes:
        counts: This is the last complete count, or None if that is stale.
    """

    def __init__(self, catalogue: Catalogue, holdings: Holdings) -> None:
        self._catalogue = catalogue
        self._holdings = holdings
        self._asked_at = -inf
        self.start_over()

    def start_over(self) -> None:
        """Discard what was counted."""
        self.counts: FileCounts | None = None
        self._so_far = FileCounts()
        self._after = ""
        self._due_at = -inf

    @property
    def is_counting(self) -> bool:
        """Whether further requests will give a newer count."""
        return bool(self._after)

    def advance(self, among: Collection[NodeId], now: float) -> None:
        """Count the next page by its copies on some peers, unless the last count can be reused."""
        was_abandoned = now - self._asked_at > ABANDONED_S
        self._asked_at = now
        if now < self._due_at:
            return
        if was_abandoned:
            self.start_over()
        page = list(islice(self._catalogue.files(after=self._after), PAGE_FILES))
        self._add(page, among)
        if len(page) == PAGE_FILES:
            self._after = page[-1].name
            return
        self.counts = self._so_far
        self._so_far = FileCounts()
        self._after = ""
        self._due_at = now + REUSE_PER_FILE_S * self.counts.total

    def _add(self, page: Sequence[Entry], among: Collection[NodeId]) -> None:
        listed = [entry for entry in page if not entry.name.startswith(".")]
        # Where files are many, most have one block. Each holder of such a file has a whole copy.
        files = {entry.file for entry in listed}
        holders: Counter[str] = Counter()
        for node in among:
            holders.update(self._holdings.of_peer(node).keys() & files)
        under_replicated = 0
        unreadable = []
        for entry in listed:
            is_counted = entry.blocks == 1 and not is_packed(entry.file)
            copies = holders[entry.file] if is_counted else self._holdings.copies(entry, among)
            under_replicated += copies < entry.replicas
            if not copies:
                unreadable.append(entry.name)
        before = self._so_far
        self._so_far = FileCounts(
            total=before.total + len(page),
            size_bytes=before.size_bytes + sum(entry.size_bytes for entry in page),
            under_replicated=before.under_replicated + under_replicated,
            unreadable=before.unreadable + len(unreadable),
            examples=(*before.examples, *unreadable)[:MAX_EXAMPLES],
        )
