"""Applies the rule for copies (`p2p.files.replication`) to one peer's blocks.

Theory
------
A *look* goes through the files that have blocks here, in slices, so that many blocks do not stall the loop.
Those that jobs read come first. Bit operations on the peers' reports find the few blocks that the rule has to
see. A file that needs nothing is *settled*, and is skipped until its entry, its holders or the peers change.

Copies go a few at a time. While calm ones have to pause, the look skips them, so they hold up nothing else.
The others are cancelled if their block has its copies again, as when a silent holder returns. Its last
report is enough for that while it is awaited: after an outage, TCP may hold back the new one for seconds.

A copy is dropped once it has been surplus in every look for `SURPLUS_S`, and each other holder has confirmed
its report in that time. So a peer that has slept drops nothing on old news. Looks skip the surplus of a file
that is in use here: on a wide ring, tasks fetch many of their blocks, and none of those could be dropped.

Removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from mapreduce.bitmaps import all_below, in_at_least, is_set, numbers_in
from membership.bounds import NodeId
from p2p.blocks import attempt_of, run_key
from p2p.core.context import Context
from p2p.files.job_inputs import JobInputs
from p2p.files.replication import Copy, Drop, Item, Wait, decide
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import FileInUse
from p2p.packs import index_of, is_pack, pack_of, packed_id
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.repair_share import RepairShare

if TYPE_CHECKING:
    from p2p.files.block_replicator import BlockReplicator


LOOK_EVERY_S = 5.0
LOOK_PAUSE_S = 0.2
# Scanning all files after each new name would saturate the loop during a put of many files.
REST_PER_FILE_S = 0.002
BLOCKS_PER_SLICE = 256
MAX_COPYING = 4
FAILED_PAUSE_S = 2.0
QUIET_S = 0.5
SURPLUS_S = 10.0

_File = Entry | FileInUse


@dataclass(eq=False, repr=False)
class BlockRepair:
    """Makes the missing copies of one peer's blocks, and drops its surplus ones.

    Args:
        inputs: It knows the files that unfinished jobs read.
        share: It says when calm copies may go.
        replicator: It knows the peers and what they hold, and sends copies.
    """

    _context: Context
    _store: Store
    _inputs: JobInputs
    _share: RepairShare
    _replicator: BlockReplicator

    def __post_init__(self) -> None:
        self._work: Iterator[tuple[_File, int]] | None = None
        self._settled: dict[str, _File] = {}
        self._is_stale = True
        self._look_at = self._not_before = self._rests_until = -inf
        self._is_pausing = False  # this look skips calm copies
        # Since when each block is surplus, as found by this look and by the one before.
        self._surplus: dict[tuple[str, int], float] = {}
        self._surplus_before: dict[tuple[str, int], float] = {}
        self._is_needed = False
        self._quiet_since = inf

    def look_soon(self, file: str = "") -> None:
        """Names have changed, or the holders of this file."""
        self._unsettle(file)
        self._is_stale = True

    def _unsettle(self, file: str) -> None:
        self._settled.pop(file, None)
        self._settled.pop(pack_of(file), None)

    def start_over(self) -> None:
        """The peers have changed."""
        if self._work is not None:
            self._surplus |= self._surplus_before
        self._work = None
        self._settled.clear()
        self._is_stale = True

    def copy_failed(self, now: float) -> None:
        """The peer may be full and about to announce it. Each immediate retry would reread the block."""
        self._not_before = now + FAILED_PAUSE_S

    def tick(self, now: float) -> None:
        """Process the next slice of blocks."""
        if self._is_stale:
            self._replicator.copies.cancel_repairs(self._has_its_copies, now)
        if self._work is None:
            if not self._is_due(now):
                return
            self._work = self._begin(now)
        for _ in range(BLOCKS_PER_SLICE):
            if self._copying() >= MAX_COPYING:
                return
            step = next(self._work, None)
            if step is None:
                self._work = None
                return
            self._examine(*step, now)

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        if self._work is not None or self._is_stale or self._is_pausing:
            return now + LOOK_PAUSE_S
        return max(self._look_at, self._not_before)

    def has_handed_over(self, now: float) -> bool:
        """Whether nothing is left to be copied, when this peer is about to leave.

        Our draining status takes time to spread, and other peers may leave simultaneously. So a peer with
        blocks keeps checking for a while before it reports completion.
        """
        if not self._replicator.mine:
            return True
        if self._is_stale or self._work is not None or self._is_needed or self._copying():
            self._quiet_since = inf
            return False
        self._quiet_since = min(self._quiet_since, now)
        return now - self._quiet_since >= QUIET_S

    def _copying(self) -> int:
        """The number of copies on their way to peers that answer."""
        return self._replicator.copies.count(without=self._context.view.silent)

    # -- which blocks ----------------------------------------------------------------------------------

    def _is_due(self, now: float) -> bool:
        is_leaving = self._context.me not in self._replicator.peers.present
        if now < self._not_before or (now < self._rests_until and not is_leaving):
            return False
        return self._is_stale or now >= self._look_at or (self._is_pausing and self._share.may_begin(now))

    def _begin(self, now: float) -> Iterator[tuple[_File, int]]:
        replicator = self._replicator
        self._is_stale = self._is_needed = self._is_pausing = False
        self._look_at = now + LOOK_EVERY_S
        self._rests_until = now + min(LOOK_EVERY_S, REST_PER_FILE_S * len(replicator.mine))
        self._surplus_before, self._surplus = self._surplus, {}
        wanted = filter(None, map(replicator.wanted, replicator.mine))
        entries = [entry for entry in wanted if entry != self._settled.get(entry.file)]
        entries.sort(key=lambda entry: (not self._inputs.is_read(entry.file), entry.file))
        # Marked in advance, so that a change during this look unsettles a file, as does any work for it.
        self._settled.update({entry.file: entry for entry in entries})
        return (step for entry in entries for step in self._steps(entry, now))

    def _steps(self, entry: _File, now: float) -> Iterator[tuple[_File, int]]:
        if not is_pack(entry.file):
            yield from ((entry, block) for block in self._blocks_to_examine(entry, now))
            return
        replicator = self._replicator
        peers = replicator.peers
        pack = entry.file
        short = self._short_blocks(entry, peers.present)
        has_taker = any(not replicator.holdings.bits(node, pack) for node in peers.takers)
        if has_taker or not short & 1:
            yield from ((entry, block) for block in self._blocks_to_examine(entry, now))
        if has_taker and short & 1:
            return
        # No further copy of the pack will be made, so a file that still lacks one goes loose.
        everywhere = replicator.holdings.with_copies(pack, len(peers.takers), peers.takers)
        for index in numbers_in(replicator.wanted_in(pack) & short & ~everywhere):
            yield FileInUse(file=packed_id(pack, index), blocks=1, replicas=entry.replicas), 0

    def _blocks_to_examine(self, entry: _File, now: float) -> Iterator[int]:
        """Yield our blocks of a file for which something may be due; those that can pause come last."""
        replicator = self._replicator
        peers = replicator.peers
        held = partial(replicator.holdings.with_copies, entry.file)
        mine = replicator.mine.get(entry.file, 0) & all_below(entry.blocks)
        short = mine & self._short_blocks(entry, peers.present)
        if released := short & replicator.mapped.of(entry.file):
            short &= ~released
            self._settled.pop(entry.file, None)  # the release may end at any time
        last = short & ~held(1, peers.present)
        urgent = short if self._inputs.is_read(entry.file) else short & held(1, peers.retiring)
        surplus = mine & held(entry.replicas + 1, peers.present)
        if surplus and replicator.is_in_use(entry.file, now):
            surplus = 0
            self._settled.pop(entry.file, None)  # the use ends without an event
        yield from numbers_in(last)
        yield from numbers_in((urgent | surplus) & ~last)
        for block in numbers_in(short & ~(last | urgent | surplus)):
            if self._is_pausing:
                self._settled.pop(entry.file, None)
                return
            yield block

    def _has_its_copies(self, file: str, block: int) -> bool:
        peers = self._replicator.peers
        holders = peers.present
        if self._context.me in holders:  # a leaving peer has no time to wait for a report
            holders |= peers.awaited & peers.takers
        entry = self._replicator.wanted(file)
        return entry is not None and not is_set(self._short_blocks(entry, holders), block)

    def _short_blocks(self, entry: _File, among: Iterable[NodeId]) -> int:
        """Return the bitmap of the blocks with too few copies, or with copies in too few zones."""
        peers = self._replicator.peers
        holdings = self._replicator.holdings
        by_zone: dict[str, int] = {}
        eligible = list(filter(peers.may_keep, among))
        for node in eligible:
            zone = peers.zone(node)
            by_zone[zone] = by_zone.get(zone, 0) | holdings.bits(node, entry.file)
        spread = in_at_least(min(entry.replicas, len(by_zone)), by_zone.values())
        return ~(spread & holdings.with_copies(entry.file, entry.replicas, eligible))

    # -- one block -------------------------------------------------------------------------------------

    def _examine(self, entry: _File, block: int, now: float) -> None:
        peers = self._replicator.peers
        me = self._context.me
        file = entry.file
        if not self._replicator.holds(file, block):  # it has gone since this look began
            return
        if me in self._replicator.holdings.broken:
            return
        item = self._item(entry, block)
        match decide(item, peers, partial(self._has_room, self._replicator.stored_bytes(file, block))):
            case Copy() as copy:
                self._unsettle(file)
                # The only taker may refuse a block without announcing that it is full.
                awaits_all = me in peers.retiring and len(peers.takers) > 1
                self._is_needed |= awaits_all or item.holders.isdisjoint(peers.present)
                if copy.sender == me:
                    self._send(file, block, copy, now)
            case Drop(holders=holders) if me in holders:
                self._unsettle(file)
                self._drop_if_due(file, block, item, now)
            case Wait.FOR_ROOM:
                self._unsettle(file)
            case Wait.FOR_PEERS if item.holders.isdisjoint(peers.present):
                self._unsettle(file)
                self._is_needed = True  # the peer that could take this last copy has not reported yet

    def _item(self, entry: _File, block: int) -> Item:
        replicator = self._replicator
        peers = replicator.peers
        file = entry.file
        # Another leaving peer may be gone in a moment, so we do not leave a last copy to it.
        counted = replicator.holdings.of(file, block, peers.present)
        retiring = replicator.holdings.of(file, block, peers.retiring) if counted else []
        # A copy in a pack cannot be dropped by itself, so it ranks before the loose ones.
        in_packs = replicator.holdings.of(pack_of(file), index_of(file), counted) if index_of(file) else ()
        return Item(
            key=run_key(file, block),
            replicas=entry.replicas,
            holders=frozenset((self._context.me, *counted, *retiring)),
            awaited=frozenset(
                node for node in peers.awaited if replicator.holdings.may_hold(node, file, block)
            ),
            is_read=self._inputs.is_read(file),
            targets=replicator.targets(file, entry.blocks, entry.replicas)[block],
            recorded=in_packs,
        )

    def _has_room(self, size_bytes: int, node: NodeId) -> bool:
        replicator = self._replicator
        # Each other peer may have as many blocks on their way to it as we have.
        coming = replicator.copies.count_to(node) * (len(replicator.peers.present) - 1)
        return (coming + 1) * size_bytes <= replicator.room_bytes.get(node, inf)

    def _send(self, file: str, block: int, copy: Copy, now: float) -> None:
        replicator = self._replicator
        # Copies that are on their way may go to other peers than these.
        if replicator.copies.is_sending(file, block, without=self._context.view.silent):
            return
        if not copy.is_calm and self._has_its_copies(file, block):
            return
        if copy.is_calm and not self._share.may_begin(now):
            self._is_pausing = True
            return
        for node in copy.targets:
            replicator.copies.send(file, block, node, now, is_repair=True, is_calm=copy.is_calm)

    def _drop_if_due(self, file: str, block: int, item: Item, now: float) -> None:
        replicator = self._replicator
        since = self._surplus[file, block] = self._surplus_before.get((file, block), now)
        if now - since < SURPLUS_S or replicator.is_in_use(file, now):
            return
        others = item.holders - {self._context.me}
        if any(now - replicator.confirmed_at(node) > SURPLUS_S for node in others):
            return
        if is_pack(file) and replicator.wanted_in(file) & ~replicator.holdings.with_copies(
            file, len(others), others
        ):
            return  # the retained holders may lack one of its files
        del self._surplus[file, block]
        while (located := self._store.find(file, FILE_STAGE, attempt_of(block))) is not None:
            self._store.remove_segment(located.path, is_damaged=False)
