"""Finds what the ring lacks: absent peers, a majority for names, and copies of files.

`health`, `ls`, `status`, the progress line, the dashboard and the metrics all show this one report, in the
words of `p2p.client.shortfall`. A peer makes it from what it knows, without asking others, so it needs no
majority. No decision relies on it.

Writes the roster to disk.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from membership.bounds import NodeId
from membership.view import Member, View
from p2p.core.context import Context
from p2p.files.block_replicator import BlockReplicator
from p2p.files.catalogue import Catalogue
from p2p.files.confirming import Confirming
from p2p.files.file_counts import FileCounter
from p2p.files.roster import Roster, answering, row_of
from p2p.messages.jobs import JobView
from p2p.messages.own_files import MachineRow
from p2p.messages.shortfall import PeerRow, Shortfall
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
