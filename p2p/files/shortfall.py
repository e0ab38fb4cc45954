"""Finds what the ring lacks: absent peers, a majority for names, and copies of files.

`health`, `ls`, `status`, the progress line, the dashboard and the metrics all show this one report, in the
words of `p2p.client.shortfall`. A peer makes it from what it knows, without asking others, so it needs no
majority. No decision relies on it.

Writes the roster to disk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from itertools import islice
from math import inf
from typing import Final

from membership.bounds import NodeId
from membership.view import Member, View
from p2p.core.context import Context
from p2p.files.block_replicator import BlockReplicator
from p2p.files.catalogue import Catalogue
from p2p.files.confirming import Confirming
from p2p.files.holdings import Holdings
from p2p.files.roster import Roster, answering, row_of
from p2p.messages.entries import Entry
from p2p.messages.jobs import JobView
from p2p.messages.own_files import MachineRow
from p2p.messages.shortfall import FileCounts, PeerRow, Shortfall
from p2p.packs import is_packed
from p2p.reasons import Condition


@dataclass(eq=False, repr=False)
class Shortfalls:
    """Makes the reports of one peer."""

    _context: Context
    _catalogue: Catalogue
    _blocks: BlockReplicator
    _confirming: Confirming
    _roster: Roster
    _counted_dead: Callable[[View], list[Member]]

    def __post_init__(self) -> None:
        self._view_version = -1
        self._counter = FileCounter(self._catalogue, self._blocks.holdings)
        self._counted_on: tuple[frozenset[NodeId], ...] = ()

    def report(self, now: float, counts_files: bool) -> Shortfall:
        """Return what the ring lacks."""
        if counts_files:
            self._count(now)
        return Shortfall(
            absent=self._absent(),
            lacks_majority=self._confirming.is_hopeless(now),
            files=self._counter.counts if counts_files else None,
            is_counting=counts_files and self._counter.is_counting,
        )

    def of_job(self, view: JobView, now: float) -> Shortfall | None:
        """Return the report if it may explain why a job, or the writing of its output, waits."""
        if view.condition is Condition.QUORUM_LOST or self._confirming.is_hopeless(now):
            return self.report(now, counts_files=True)
        if view.condition is not Condition.STALLED or not self._absent():
            return None
        return self.report(now, counts_files=True)

    def forget_absent(self) -> set[NodeId]:
        """Drop the absent peers from the roster, on an operator's word, and return them."""
        self._follow_members()
        dropped = self._roster.keep_only(answering(self._context.view))
        self._roster.save()
        return dropped

    def machines(self) -> tuple[MachineRow, ...]:
        """Return the rows by which a `peers:` input finds out that a machine is absent."""
        self._follow_members()
        return tuple(self._roster.machines.values())

    def save(self) -> None:
        """Bring the roster on disk up to date."""
        self._follow_members()
        self._roster.save()

    def _follow_members(self) -> None:
        if self._view_version != self._context.swim.version:
            self._view_version = self._context.swim.version
            self._roster.follow(self._context.view)

    def _absent(self) -> tuple[PeerRow, ...]:
        self._follow_members()
        view = self._context.view
        expected = {*self._roster.peers, *self._confirming.absent(), *view.silent}
        expected.update(self._blocks.peers.awaited, (member.id for member in self._counted_dead(view)))
        return tuple(map(self._row, sorted(expected - answering(view).keys() - {self._context.me})))

    def _row(self, node: NodeId) -> PeerRow:
        member = self._context.swim.get(node)
        return self._roster.peers.get(node, PeerRow(node=node)) if member is None else row_of(member)

    def _count(self, now: float) -> None:
        here = frozenset(answering(self._context.view))
        peers = (here, self._blocks.peers.present)  # a peer that returns reports its blocks a moment later
        if peers != self._counted_on:
            self._counted_on = peers
            self._counter.start_over()
        self._counter.advance(here, now)


# -- file counts ----------------------------------------------------------------------------------------
#
# Counts the ring's files by their copies, without holding up the peer's loop.
#
# Each request counts one page of files, so a client that needs the result asks until it is complete. A result
# is reused for a time that grows with the number of files, which bounds the share of the peer's time.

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
