"""Fetches specs, parts and blocks for this peer, and serves other peers' fetches.

`p2p.transfers.fetches` chooses the holder to ask. The caller passes a callback, which runs when the output
has arrived or the fetch has failed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import asdict

from mapreduce.engines.protocol.failures import NO_ROOM
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.table import JobTable
from p2p.messages import inquiries as iq
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.storage.packed_blocks import sources_of
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from p2p.transfers.bulk import Bulk, BulkEvent
from p2p.transfers.fetches import PATIENCE_S, Fetches, Sought
from p2p.transfers.outgoing import Transfers


@dataclass(eq=False, repr=False)
class JobArrivals(Fetches, JobPart):
    """The fetches of one peer.

    Args:
        store: It receives the fetched outputs.
        bulk: It knows which transfers are arriving.
        transfers: It sends what other peers request.
    """

    _context: Context
    _table: JobTable
    _store: Store
    _bulk: Bulk
    _transfers: Transfers

    def __post_init__(self) -> None:
        super().__init__()

    def want(
        self,
        job: str,
        stage: int,
        attempt: int,
        holders: Sequence[NodeId],
        sought: Sought,
        now: float,
        *,
        is_kept: bool = False,
    ) -> None:
        """Begin a fetch (`Fetches.want`). The callback `sought` gets "" on success, or else the reason."""
        super().want(job, stage, attempt, holders, sought, now, is_kept=is_kept)
        self.tick(now)

    def want_spec(self, job: str, holders: Sequence[NodeId], sought: Sought, now: float) -> None:
        """Start fetching a job's spec. Fail at once if our copy has an unknown format, as all others will."""
        if (reason := self._table.unreadable.get(job)) is not None:
            sought(reason, now)
        else:
            self.want(job, SPEC_STAGE, SPEC_ATTEMPT, holders, sought, now)

    def serve(self, message: iq.FetchSegment, sender: NodeId, now: float) -> None:
        """Answer a peer's request for an output."""
        sources = sources_of(self._store, message.job, message.stage, message.attempt)
        if not sources:
            self._context.send(sender, iq.NotHeld(**asdict(message)))
            return
        key = ("serve", sender, message.job, message.stage, message.attempt)
        # A requester repeats itself until bytes arrive, and may ask for a block whose copy is on its way.
        if not (self._transfers.is_under_way(key) or self._bulk.is_bringing(sources, sender)):
            self._transfers.send(message.job, message.stage, sources, sender, key, _ignored, now)

    # ---- progress ------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Extend the fetches that receive bytes, send due requests, and fail those with no holder left."""
        silent = self._context.view.silent
        if self.next_deadline() > now and not silent:
            return
        for job, stage, attempts in self._bulk.inbound.arriving(now - PATIENCE_S):
            self.comes(job, stage, attempts, now)
        asked, ended = self.due(now, (self._context.member_ids() - silent).__contains__)
        for node, question in asked:
            self._context.send(node, question)
        for sought in ended:
            sought("no peer has it", now)

    def something_arrived(self, now: float) -> None:
        """The store holds more than before."""
        for sought in self.arrived(self._store.holds):
            sought("", now)

    def something_refused(self, now: float) -> None:
        """A transfer was not stored. Fail the fetches whose outputs found no room."""
        for job, stage, attempts in self._bulk.inbound.take_without_room():
            for sought in self.give_up(job, stage, attempts):
                sought(NO_ROOM, now)


def _ignored(_event: BulkEvent, _now: float) -> None:
    """Ignore the outcome; the requester retries."""
