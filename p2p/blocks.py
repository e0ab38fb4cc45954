"""How a file of the ring is cut into blocks, where they are stored, and what its splits read of them.

Theory
------
A file is cut at plain byte borders, every `block_bytes`.  Records do not end there, and readers look a
little to either side: one byte back, to see whether a record begins at the border, and on, to the end of the
last record.  So each block brings along the byte before it and the first `AFTER_BYTES` behind it.  A task
then finds all that it reads on the peer that holds its split's blocks; only a longer record, or the header
of a table, takes it to another block, which is fetched (`p2p.files.task_inputs`).

Blocks are small, so that a task which runs elsewhere fetches little more than it reads. They are placed in
*runs* as long as a default split, which is therefore stored on one peer. A file's id states its `Layout`, so
the id alone says where its blocks belong (`targets`)::

    mark (6 digits) | log2 of the blocks in a run (1) | first run (1) | seed (4) | unique part (28)

The ids of releases up to 0.7.0 have no layout. Each of their blocks is placed by itself (`single_targets`).

A block is a segment of the store (`p2p.storage.segments`): the "job" is the file's id, the stage
`FILE_STAGE`, the task the number of the block.  It has three entries: the block itself, what stands before
it, and what behind it. Their order in the body varies.

A job names a file by a `RingPath`, which holds its id, size and block length, so the peer that gets a task
needs to know nothing else of the file. Small inputs share one file. The path of each then names its *extent*,
a range that tasks read as if it were a whole file.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import tee

from mapreduce.engines.protocol.claims import homes
from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_types import key_position, zone_of
from p2p.bounds import MAX_BLOCKS

RING = "ring:"
RUN_BYTES = 32 << 20  # a default split
LEAST_BLOCK_BYTES = 4 << 20
BLOCK_BYTES = 32 << 20
"""The length of the longest blocks, and of all blocks up to release 0.7.0. Stored outputs rely on it."""

PUT_MARK = "f11e2b"
PART_MARK = "f11e2c"  # a file that was put where its bytes were
BLOB_MARK = "b10b2b"
UNIQUE_DIGITS = 28
# A peer may hold this much more than its share of a file. With less, a join or a loss moves more runs.
SLACK_PERCENT = 10

AFTER_BYTES = 64 << 10
DIGEST_BYTES = 16
BEFORE = 0
AFTER = 1
"""The partitions under which a block's segment holds what stands before and behind it."""

_FILE = re.compile(r"[0-9a-f]{40}")
_PATH = re.compile(
    r"ring://(?P<file>[0-9a-f]{40})(?:@(?P<start>[0-9]+)-(?P<end>[0-9]+))?"
    r"/(?P<block_bytes>[1-9][0-9]*)/(?P<size_bytes>[0-9]+)/(?P<name>.*)",
    re.DOTALL,
)


class NoRoom(Exception):
    """No target took a block, and one of them had no room for it."""


def is_file_id(job: str) -> bool:
    """Tell the id of a file from that of a job."""
    return _FILE.fullmatch(job) is not None


def block_count(size_bytes: int, block_bytes: int) -> int:
    """Return how many blocks a file has."""
    return -(-size_bytes // block_bytes)


def block_bytes_for(size_bytes: int) -> int:
    """Return the block length of a new file: the shortest with which it has at most `MAX_BLOCKS`."""
    block_bytes = LEAST_BLOCK_BYTES
    while block_bytes < BLOCK_BYTES and block_count(size_bytes, block_bytes) > MAX_BLOCKS:
        block_bytes *= 2
    return block_bytes


def run_blocks_for(size_bytes: int) -> int:
    """Return how many blocks of a new file make a run."""
    return RUN_BYTES // block_bytes_for(size_bytes)


def block_key(file: str, block: int) -> str:
    """Return a block's key on the ring."""
    return f"{file}/{block}"


def attempt_of(block: int) -> int:
    """Return the attempt under which the store finds a block; attempts begin with 1."""
    return block + 1


def block_of(attempt: int) -> int:
    """The other way round."""
    return attempt - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """What a file's id says about the targets of its blocks.

    Attributes:
        seed: These four hexadecimal digits name a sequence of runs, which is spread evenly over the ring.
        run_blocks: A run has this many blocks. It is a power of two, and at most `MAX_BLOCKS`.
        first_run: The file begins at this run of the sequence, 0 to 15. Small files can thus share a
            sequence.
    """

    seed: str
    run_blocks: int
    first_run: int = 0

    def file_id(self, mark: str, digits: str) -> str:
        """Return the id with this layout, whose unique part is the beginning of `digits`."""
        exponent = self.run_blocks.bit_length() - 1
        return f"{mark}{exponent:x}{self.first_run:x}{self.seed}{digits[:UNIQUE_DIGITS]}"

    @classmethod
    def of(cls, file: str) -> Layout | None:
        """Read an id; None if it is of an earlier release."""
        if not file.startswith((PUT_MARK, PART_MARK, BLOB_MARK)):
            return None
        return cls(seed=file[8:12], run_blocks=1 << int(file[6], 16), first_run=int(file[7], 16))


@dataclass(frozen=True, slots=True, kw_only=True)
class RingPath:
    """What a split's path says of a file of the ring.

    Attributes:
        file: It is the file's id.
        block_bytes, size_bytes: They are the sizes of one block and of the whole file.
        name: Readers take the file's extension from it.
        span: The path stands for this range of bytes, or for the whole file if it is None. Offsets of splits
            count from its start.
    """

    file: str
    block_bytes: int
    size_bytes: int
    name: str
    span: range | None = None

    def __str__(self) -> str:
        span = "" if self.span is None else f"@{self.span.start}-{self.span.stop}"
        return f"ring://{self.file}{span}/{self.block_bytes}/{self.size_bytes}/{self.name}"

    @classmethod
    def parse(cls, path: str) -> RingPath | None:
        """Read a path; None if it is none of a file of the ring."""
        match = _PATH.fullmatch(path)
        if match is None:
            return None
        size_bytes = int(match["size_bytes"])
        span = range(int(match["start"]), int(match["end"])) if match["start"] else None
        if span is not None and not span.start <= span.stop <= size_bytes:
            return None
        return cls(
            file=match["file"],
            block_bytes=int(match["block_bytes"]),
            size_bytes=size_bytes,
            name=match["name"],
            span=span,
        )

    def extent(self, offset: int, length: int, name: str) -> RingPath:
        """Return the path of a range of the whole file."""
        span = None if length == self.size_bytes else range(offset, offset + length)
        return replace(self, name=name, span=span)

    @property
    def offset(self) -> int:
        """The position in the whole file of the first byte that a task sees."""
        return 0 if self.span is None else self.span.start

    @property
    def length_bytes(self) -> int:
        """The size of the file that a task sees."""
        return self.size_bytes if self.span is None else self.span.stop - self.span.start

    def block_at(self, position: int) -> int:
        """Return the block of a byte."""
        return (self.offset + position) // self.block_bytes

    def blocks(self, start: int, end: int) -> range:
        """Return the blocks that contain a split (`end` -1: all from its start on)."""
        if end < 0 or end > self.length_bytes:
            end = self.length_bytes
        return range(self.block_at(start), block_count(self.offset + end, self.block_bytes))

    def needed_blocks(self, start: int, end: int) -> range:
        """Like `blocks`, without a last one that the split barely enters: the one before has those bytes."""
        blocks = self.blocks(start, end)
        last_bytes = self.offset + end - (blocks.stop - 1) * self.block_bytes
        is_brought = len(blocks) > 1 and end >= 0 and last_bytes < min(AFTER_BYTES, self.block_bytes // 16)
        return blocks[:-1] if is_brought else blocks


def run_key(file: str, block: int) -> str:
    """Return the key from which `targets` seeks a block's holders. The blocks of a run share it."""
    layout = Layout.of(file)
    if layout is None:
        return block_key(file, block)
    return f"{layout.seed}/{layout.first_run + block // layout.run_blocks}"


def targets(file: str, blocks: int, replicas: int, ring: Ring) -> list[tuple[NodeId, ...]]:
    """Return the intended holders of each block, the preferred one first.

    If the file has a layout, neither more blocks nor more replicas change the earlier ones' targets. Only
    new copies go there: one that is stored elsewhere counts too (`p2p.files.replication`).
    """
    layout = Layout.of(file)
    if layout is None or not len(ring):
        return single_targets(file, blocks, replicas, ring)
    runs = layout.first_run + block_count(blocks, layout.run_blocks)
    lists = _run_targets(layout.seed, runs, replicas, ring)
    return [lists[layout.first_run + block // layout.run_blocks] for block in range(blocks)]


@lru_cache(maxsize=256)
def _run_targets(seed: str, runs: int, replicas: int, ring: Ring) -> list[tuple[NodeId, ...]]:
    """Place the runs of a sequence in order, by consistent hashing with bounded loads.

    The bound grows with the runs placed so far (Mirrokni, Thorup and Zadimoghaddam, 2016), so every
    beginning of a file is spread evenly. A first copy is bounded by the peer's first copies, which are its
    tasks. A second one is bounded by its first and second copies together, and so on.
    """
    points = {peer.id: peer.points for peer in ring.peers}
    all_points = sum(points.values())
    has_zones = any(peer.zone for peer in ring.peers)
    loads = [dict.fromkeys(points, 0) for _ in range(min(replicas, len(ring)))]
    target_lists = []
    for run in range(runs):
        position = key_position(f"{seed}/{run}")
        clockwise = (peer.id for peer in ring.walk(position))
        target_list: list[NodeId] = []
        for rank, (load, nodes) in enumerate(zip(loads, tee(clockwise, len(loads)), strict=True)):
            for node in target_list:
                load[node] += 1
            copies = (run + 1) * (rank + 1)
            # Copies in one zone fail together, so zones take priority over loads.
            allowed = _in_least_used_zones(ring, target_list) if has_zones else points.keys() - target_list
            with_room = (
                node
                for node in nodes
                if node in allowed and load[node] < _capacity(copies * points[node], all_points)
            )
            chosen = next(with_room, None) or min((load[node] / points[node], node) for node in allowed)[1]
            load[chosen] += 1
            target_list.append(chosen)
        target_lists.append(tuple(target_list))
    return target_lists


def _in_least_used_zones(ring: Ring, target_list: Sequence[NodeId]) -> set[NodeId]:
    """Return the peers outside a target list whose zones have the fewest of its copies."""
    used = [zone_of(ring.peer(node)) for node in target_list]
    uses = {peer.id: used.count(zone_of(peer)) for peer in ring.peers if peer.id not in target_list}
    fewest = min(uses.values())
    return {node for node, count in uses.items() if count == fewest}


def _capacity(weighted_copies: int, all_points: int) -> int:
    """Return how many copies a peer may hold: its share, rounded up, or with the slack if that is more."""
    with_slack = weighted_copies * (100 + SLACK_PERCENT) // (100 * all_points)
    return max(-(-weighted_copies // all_points), with_slack)


def single_targets(file: str, blocks: int, replicas: int, ring: Ring) -> list[tuple[NodeId, ...]]:
    """Return the intended holders of each block by the rule of releases up to 0.7.0, which know no runs.

    The first one is found with bounded loads (`mapreduce.engines.protocol.claims.homes`); the others are the
    next owners of the block's key, in other zones where there are any.
    """
    if not len(ring):
        return [()] * blocks
    if blocks == 1:  # a load of one is within all bounds
        return [ring.owners(block_key(file, 0), replicas)]
    keys = [block_key(file, block) for block in range(blocks)]
    found: list[tuple[NodeId, ...]] = []
    for key, home in zip(keys, homes(keys, ring), strict=True):
        owners: Sequence[NodeId] = ring.owners(key, replicas)
        if home in owners:
            others = [node for node in owners if node != home]
        else:
            zone = ring.peer(home).zone
            # It takes the place of the one that stands for its zone, or else of the last.
            same = next((node for node in owners if zone and ring.peer(node).zone == zone), owners[-1])
            others = [node for node in owners if node != same]
        found.append((home, *others))
    return found
