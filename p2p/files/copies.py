"""Sends copies of blocks to other peers, to each in the order in which they were asked for.

Transfers to one peer take turns chunk by chunk. If an upload's backlog went all at once, every copy would
arrive last, and tasks' outputs would get little of the link. So the copies wait here. When one fails, those
behind it fail too: each would take as long to find that out.

A peer that has the same bytes elsewhere is *offered* only the header (`p2p.files.blobs.relatives`,
`p2p.files.block_puts`). It reports the new block like any other. If it does not within `OFFER_S`, it gets
the bytes, also of the copies behind. A block that the peer is fetching for a task is waited for likewise.

Reads segments, through the store.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from math import inf

from mapreduce.bitmaps import is_set
from membership.bounds import NodeId
from p2p.blocks import attempt_of
from p2p.core.context import Context
from p2p.messages.file_upkeep import CopyEqual
from p2p.storage.packed_blocks import sources_of
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.bulk import BulkEvent, Sent
from p2p.transfers.outgoing import Transfers

BYTES_AT_A_TIME = 12 << 20  # to one peer: the link stays busy while that peer syncs a block
OFFER_S = 5.0


@dataclass(slots=True)
class _Copy:
    is_repair: bool
    is_calm: bool
    offer: CopyEqual | None
    size_bytes: int = 0
    offer_ends_at: float = inf


@dataclass(slots=True)
class _Lane:
    """The copies for one peer, by (file, block)."""

    copies: dict[tuple[str, int], _Copy] = field(default_factory=dict)
    waiting: deque[tuple[str, int]] = field(default_factory=deque)
    started_bytes: int = 0


@dataclass(eq=False, repr=False)
class BlockCopies:
    """The copies that one peer sends.

    Args:
        ended: It is told the file, the block, the peer, whether the copy is stored there, and the time.
    """

    _context: Context
    _store: Store
    _transfers: Transfers
    _ended: Callable[[str, int, NodeId, bool, float], None]

    def __post_init__(self) -> None:
        self._lanes: dict[NodeId, _Lane] = {}
        self._offered: dict[tuple[str, int, NodeId], _Copy] = {}

    def count(self, without: Collection[NodeId]) -> int:
        """Return how many copies have not ended, apart from those for these peers."""
        return sum(len(lane.copies) for node, lane in self._lanes.items() if node not in without)

    def count_to(self, node: NodeId) -> int:
        """Return how many copies for a peer have not ended."""
        return len(self._lanes[node].copies) if node in self._lanes else 0

    def is_sending(self, file: str, block: int, without: Collection[NodeId]) -> bool:
        """Whether a copy of a block has not ended, apart from those for these peers."""
        return any((file, block) in lane.copies for node, lane in self._lanes.items() if node not in without)

    def send(
        self,
        file: str,
        block: int,
        to: NodeId,
        now: float,
        *,
        is_repair: bool,
        is_calm: bool = False,
        offer: CopyEqual | None = None,
    ) -> None:
        """Send a copy unless one is on its way. An `offer` is tried first."""
        lane = self._lanes.setdefault(to, _Lane())
        if (file, block) not in lane.copies:
            lane.copies[file, block] = _Copy(is_repair, is_calm, offer)
            lane.waiting.append((file, block))
            self._start_next(to, now)
        elif not is_repair:  # a put now waits for its end
            lane.copies[file, block].is_repair = False

    def cancel_repairs(self, is_needless: Callable[[str, int], bool], now: float) -> None:
        """Stop the urgent repairs of these (file, block), without a report. Calm ones hinder no job."""
        for to, lane in list(self._lanes.items()):
            for (file, block), copy in list(lane.copies.items()):
                if not copy.is_repair or copy.is_calm or not is_needless(file, block):
                    continue
                del lane.copies[file, block]
                lane.started_bytes -= copy.size_bytes
                if (file, block) in lane.waiting:
                    lane.waiting.remove((file, block))
                elif self._offered.pop((file, block, to), None) is None:
                    self._transfers.cancel(("block", file, block, to))
            if not lane.copies:
                del self._lanes[to]
        for to in list(self._lanes):
            self._start_next(to, now)

    def on_holds(self, node: NodeId, file: str, bits: int, now: float) -> None:
        """End the copies whose bytes a peer no longer needs."""
        if (lane := self._lanes.get(node)) is None:
            return
        for block in [block for one, block in lane.copies if one == file and is_set(bits, block)]:
            if (file, block) in lane.waiting:
                lane.waiting.remove((file, block))
            elif self._offered.pop((file, block, node), None) is None:
                continue  # its transfer ends by itself
            self._end(file, block, node, now, is_stored=True)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Fail the offers to a peer that died or left, as its transfers have. A put may wait for them."""
        for file, block, to in [key for key in self._offered if key[2] == node]:
            del self._offered[file, block, to]
            self._end(file, block, to, now, is_stored=False)

    def tick(self, now: float) -> None:
        """Send the bytes of the offers that were not taken."""
        for key in [key for key, copy in self._offered.items() if copy.offer_ends_at <= now]:
            file, block, to = key
            copy = self._offered.pop(key)
            lane = self._lanes[to]
            lane.started_bytes -= copy.size_bytes
            copy.size_bytes = 0
            lane.waiting.appendleft((file, block))
            for one in lane.waiting:
                lane.copies[one].offer = None
            self._start_next(to, now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min((copy.offer_ends_at for copy in self._offered.values()), default=inf)

    def _start_next(self, to: NodeId, now: float) -> None:
        while (lane := self._lanes.get(to)) and lane.waiting and lane.started_bytes < BYTES_AT_A_TIME:
            file, block = lane.waiting.popleft()
            copy = lane.copies[file, block]
            sources = sources_of(self._store, file, FILE_STAGE, attempt_of(block))
            copy.size_bytes = sum(source.entry.length for source in sources)
            lane.started_bytes += copy.size_bytes
            if not sources:
                self._end(file, block, to, now, is_stored=False)
            elif copy.offer or self._transfers.is_under_way(
                ("serve", to, file, FILE_STAGE, attempt_of(block))
            ):
                copy.offer_ends_at = now + OFFER_S
                self._offered[file, block, to] = copy
                if copy.offer is not None:
                    self._context.send(to, copy.offer)
            else:
                key = ("block", file, block, to)
                sent = partial(self._sent, file, block, to)
                self._transfers.send(
                    file,
                    FILE_STAGE,
                    sources,
                    to,
                    key,
                    sent,
                    now,
                    is_repair=copy.is_repair,
                    is_calm=copy.is_calm,
                )

    def _sent(self, file: str, block: int, to: NodeId, event: BulkEvent, now: float) -> None:
        self._end(file, block, to, now, is_stored=isinstance(event, Sent))

    def _end(self, file: str, block: int, to: NodeId, now: float, *, is_stored: bool) -> None:
        lane = self._lanes[to]
        lane.started_bytes -= lane.copies[file, block].size_bytes
        ended = [(file, block)]
        if not is_stored:
            ended += lane.waiting
            lane.waiting.clear()
        for key in ended:
            del lane.copies[key]
        if not lane.copies:
            del self._lanes[to]
        for key in ended:
            self._ended(*key, to, is_stored, now)
        self._start_next(to, now)
