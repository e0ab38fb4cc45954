"""The replication rules for blocks: which copies to make or drop, and which peer does it.

Theory
------
Every peer reports its blocks to all others (`HoldsBlocks`: one bit per block of each file). It sends changes
immediately, and the full list to any peer whose digest shows a missed update. Each peer thus knows where the
copies are and decides independently, by the same rules. A block's *places* are its intended holders
(`blocks.places`).

* An under-replicated block is sent to the places that lack it by *one* holder: the first of its places that
  holds it, or else the holder with the lowest id. A draining or full peer is not a place. It still holds and
  sends blocks, but a draining peer's copy does not count.
* Blocks that have too few copies go first. Those that only lie in other places move afterwards, and those of
  blobs and outputs not at all: they lie evenly enough, and are not worth the traffic.
* A copy outside the block's places may be dropped once all places have continuously been known to hold the
  block for `SURPLUS_S`. Each place reports only its own blocks, so a copy is dropped only if R others remain.
* The blocks of an unnamed file are dropped after `UNNAMED_S`, the longest that a put may be silent between a
  block's arrival and the naming. Those of a removed file are dropped sooner.
* A file that an unfinished job reads counts as named (`p2p.files.job_inputs`).

Where peers differ in their view for a while, a block may be sent twice. Scrubbing removes the duplicate.

The work is split into slices of `BLOCKS_PER_SLICE`, so that a peer with many blocks does not stall its loop.
The transfers share the repair throttle (`p2p.transfers.bulk`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b

from msgspec import Struct

from membership.ring import Ring
from membership.view import NodeId
from p2p.blobs import stays_in_place
from p2p.blocks import places
from p2p.messages.entries import Entry
from p2p.messages.files import FileInUse

__all__ = [
    "SURPLUS_S",
    "UNNAMED_S",
    "Copy",
    "Holdings",
    "Surplus",
    "due_copies",
    "state_of",
]

BLOCKS_PER_SLICE = 256
SURPLUS_S = 10.0
UNNAMED_S = 600.0


class Copy(Struct, frozen=True):
    """Send a block to a peer."""

    file: str
    block: int
    to: NodeId


class Surplus(Struct, frozen=True):
    """Our copy of a block is surplus."""

    file: str
    block: int


class Holdings:
    """The blocks that each peer has reported, as bitmaps in Python integers."""

    def __init__(self) -> None:
        self._held: dict[NodeId, dict[str, int]] = {}

    def set(self, node: NodeId, rows: Iterable[tuple[str, int]], *, is_all: bool) -> bool:
        """Record a peer's report; return False if nothing changed."""
        before = self._held.get(node, {})
        now = {} if is_all else dict(before)
        for file, bits in rows:
            if bits:
                now[file] = bits
            else:
                now.pop(file, None)
        if now == before:
            return False
        self._held[node] = now
        return True

    def add(self, node: NodeId, file: str, block: int) -> None:
        """A peer has just taken a block."""
        held = self._held.setdefault(node, {})
        held[file] = held.get(file, 0) | 1 << block

    def forget(self, node: NodeId) -> None:
        """A peer is gone, and its copies with it."""
        self._held.pop(node, None)

    def state(self, node: NodeId) -> bytes:
        """Return the digest of a peer's reported blocks; see `state_of`."""
        return state_of(self._held.get(node, {}))

    def bits(self, node: NodeId, file: str) -> int:
        """The blocks of a file that a peer holds."""
        return self._held.get(node, {}).get(file, 0)

    def of_peer(self, node: NodeId) -> Mapping[str, int]:
        """The blocks that a peer holds, by file."""
        return self._held.get(node, {})

    def of(self, file: str, block: int, among: Collection[NodeId]) -> list[NodeId]:
        """The holders of a block, in order of their ids."""
        return sorted(node for node in among if self.bits(node, file) >> block & 1)

    def copies(self, entry: Entry | FileInUse, among: Collection[NodeId]) -> int:
        """Return the lowest copy count of a file's blocks; the intended count if it has no blocks."""
        if not entry.blocks:
            return entry.replicas
        all_blocks = (1 << entry.blocks) - 1
        copies = 0
        while not all_blocks & ~self.with_copies(entry.file, copies + 1, among):
            copies += 1
        return copies

    def with_copies(self, file: str, copies: int, among: Iterable[NodeId]) -> int:
        """Return a bitmap of the blocks that at least so many of these peers hold."""
        # Bit i of the n-th number: at least n of the peers examined so far hold block i.
        held = [-1] + [0] * copies
        for node in among:
            bits = self.bits(node, file)
            for count in range(copies, 0, -1):
                held[count] |= held[count - 1] & bits
        return held[copies]


def state_of(held: Mapping[str, int]) -> bytes:
    """Return a 16-byte digest of all blocks that a peer holds."""
    state = blake2b(digest_size=16, person=b"ringreduce.block")
    for file in sorted(held):
        state.update(f"{file}:{held[file]:x};".encode())
    return state.digest()


def due_copies(
    me: NodeId,
    mine: Mapping[str, int],
    entries: Iterable[Entry | FileInUse],
    holdings: Holdings,
    ring: Ring,
    staying: Collection[NodeId],
    *,
    is_leaving: bool = False,
    rule: Callable[[str, int, int, Ring], list[tuple[NodeId, ...]]] = places,
) -> Iterator[Copy | Surplus | None]:
    """Yield the actions due for this peer's blocks, and None at the end of each slice.

    Args:
        mine: {file: bitmap} of our blocks.
        entries: of the files that have blocks here, and are named or read by a job.
        ring: of the peers that accept copies.
        staying: the members that are not leaving.
        is_leaving: this peer is leaving, so each block needs R copies elsewhere.
        rule: says where blocks belong.
    """
    looked_at = 0
    moves: list[Copy] = []
    for entry in entries:
        wanted = rule(entry.file, entry.blocks, entry.replicas, ring)
        for block in _blocks(_to_examine(entry, mine.get(entry.file, 0), holdings, staying)):
            looked_at += 1
            if looked_at % BLOCKS_PER_SLICE == 0:
                yield None
            if block >= entry.blocks:
                continue
            holders = set(holdings.of(entry.file, block, staying))
            if not is_leaving:
                holders.add(me)
            if not is_leaving and _is_surplus(me, wanted[block], holders, entry.replicas):
                yield Surplus(entry.file, block)
                continue
            targets = _targets(me, wanted[block], holders, ring, is_leaving=is_leaving)
            copies = [Copy(entry.file, block, node) for node in targets]
            missing = max(0, entry.replicas - len(holders))
            yield from copies[:missing]
            if not stays_in_place(entry.file):
                moves += copies[missing:]  # these only move a copy, so repairs go first
    yield from moves


def _to_examine(entry: Entry | FileInUse, mine: int, holdings: Holdings, staying: Collection[NodeId]) -> int:
    """Return the bitmap of our blocks of a file for which an action may be due."""
    if not stays_in_place(entry.file):
        return mine
    # An upload causes a look for each block, so most must cost nothing.
    too_few = ~holdings.with_copies(entry.file, entry.replicas, staying)
    too_many = holdings.with_copies(entry.file, entry.replicas + 1, staying)
    return mine & (too_few | too_many)


def _targets(
    me: NodeId, wanted: tuple[NodeId, ...], holders: set[NodeId], ring: Ring, *, is_leaving: bool
) -> Sequence[NodeId]:
    """Return the peers that lack a block, if it is this peer's turn to send it."""
    lacking = [node for node in wanted if node not in holders]
    senders = holders - {me} if is_leaving else holders
    if not lacking or not _is_sender(me, wanted, senders):
        return ()
    return ring.apart(lacking, sorted(holders))


def _is_surplus(me: NodeId, wanted: Sequence[NodeId], holders: set[NodeId], replicas: int) -> bool:
    """Return whether a block belongs on enough other peers, and all of them have it."""
    return len(wanted) >= replicas and me not in wanted and holders.issuperset(wanted)


def _is_sender(me: NodeId, block_places: Sequence[NodeId], holders: Collection[NodeId]) -> bool:
    """The first place that holds a block sends it, or else the holder with the lowest id.

    A leaving peer is not among the `holders`, and sends only what no other peer can send.
    """
    holding_places = (node for node in block_places if node in holders)
    return next(holding_places, min(holders, default=me)) == me


def _blocks(bits: int) -> Iterator[int]:
    while bits:
        low = bits & -bits
        yield low.bit_length() - 1
        bits ^= low
