"""Tracks this peer's outgoing transfers and calls back when each ends.

The parts of a peer send stored data through `Transfers`. `p2p.transfers.bulk` moves the bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial

from membership.bounds import NodeId
from p2p.storage.segments import Covers, EntrySource
from p2p.transfers.bulk import Bulk, BulkEvent
from p2p.transfers.repair_share import RepairShare

Ended = Callable[[BulkEvent, float], None]


class Transfers:
    """What one peer sends from its store.

    Attributes:
        share: It says when repairs of idle data (*calm* copies) may begin.
    """

    def __init__(self, bulk: Bulk) -> None:
        self._bulk = bulk
        self._waiting: dict[object, Ended] = {}
        self.share = RepairShare()

    def send(
        self,
        job: str,
        stage: int,
        sources: Sequence[EntrySource],
        to: NodeId,
        key: Hashable,
        ended: Ended,
        now: float,
        *,
        covers: Covers | None = None,
        is_repair: bool = False,
        is_calm: bool = False,
        is_in_line: bool = False,
        syncs_first: bool = False,
    ) -> None:
        """Verify stored outputs incrementally and send them to a peer.

        Args:
            sources: They say where the outputs are stored.
            key: It names this transfer among all that are under way, for `cancel` and `is_under_way`.
            ended: It is called on success or failure, but not after `cancel`.
            covers, is_in_line, syncs_first: See `Bulk.send`.
            is_repair: The transfer restores copies and is throttled in favour of jobs.
            is_calm: Its time counts against `share`. It must not be cancelled.
        """
        if is_calm:
            self.share.began(now)
            ended = partial(self._calm_ended, ended)
        self._waiting[key] = ended
        events = self._bulk.send(
            job,
            stage,
            sources,
            to,
            key,
            now,
            covers=covers,
            is_repair=is_repair,
            is_in_line=is_in_line,
            syncs_first=syncs_first,
        )
        self.ended(events, now)

    def _calm_ended(self, ended: Ended, event: BulkEvent, now: float) -> None:
        self.share.ended(now)
        ended(event, now)

    def cancel(self, key: Hashable) -> None:
        """Cancel a transfer."""
        self._waiting.pop(key, None)
        self._bulk.cancel(key)

    def is_under_way(self, key: Hashable) -> bool:
        """Whether a transfer of this name is on its way, or about to be."""
        return self._bulk.is_sending(key)

    def ended(self, events: Iterable[BulkEvent], now: float) -> None:
        """Run the callbacks of these finished transfers."""
        for event in events:
            ended = self._waiting.pop(event.tag, None)
            if ended is not None:
                ended(event, now)
