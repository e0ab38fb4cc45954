"""Tells a job's leader which peers hold the blocks of each split (`mapreduce.engines.ring.leader.locality`).

A job may begin before its blobs have arrived. So a blob's block also counts at its targets, unless it has its
copies elsewhere. So does a block of which no holder is known yet, as just after this peer has started.
The loose copies of a packed file count only if no pack has it (`p2p.packs`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import TYPE_CHECKING

from mapreduce.bitmaps import is_set
from mapreduce.engines.ring.leader.locality import StoredInput
from mapreduce.packing.specs.spec import InputSplit
from membership.bounds import NodeId
from p2p.blobs import is_blob
from p2p.blocks import RingPath, block_count
from p2p.packs import index_of, pack_of

if TYPE_CHECKING:
    from p2p.files.block_replicator import BlockReplicator


LEAST_BLOB_REPLICAS = 2

_Marks = dict[NodeId, bytearray]
"""By peer, a digit for each block of a file: whether it counts as held there. Bitmaps are slow to slice."""
_HELD = ord("1")


def locate_splits(
    replicator: BlockReplicator, members: Sequence[NodeId], splits: Sequence[InputSplit], replicas: int
) -> list[StoredInput | None]:
    """Return where the blocks of each split are stored; None for a split that has none."""
    of_file: dict[str, _Marks] = {}
    of_pack = cache(lambda pack: [(node, replicator.holdings.bits(node, pack)) for node in members])
    located: list[StoredInput | None] = []
    for split in splits:
        ranges = block_ranges(split)
        held_bytes: dict[NodeId, int] = {}
        for path, blocks in ranges:
            index = index_of(path.file)
            if index and (
                nodes := [node for node, bits in of_pack(pack_of(path.file)) if is_set(bits, index)]
            ):
                for node in nodes:
                    held_bytes[node] = held_bytes.get(node, 0) + path.size_bytes
                continue
            if path.file not in of_file:
                of_file[path.file] = _marks(replicator, members, path, replicas)
            beyond_end_bytes = max(0, blocks.stop * path.block_bytes - path.size_bytes)
            for node, marks in of_file[path.file].items():
                if count := marks.count(_HELD, blocks.start, blocks.stop):
                    has_last = marks[blocks.stop - 1] == _HELD
                    size_bytes = count * path.block_bytes - has_last * beyond_end_bytes
                    held_bytes[node] = held_bytes.get(node, 0) + size_bytes
        located.append(StoredInput(key=_key(ranges), held_bytes=held_bytes) if ranges else None)
    return located


def block_ranges(split: InputSplit) -> list[tuple[RingPath, range]]:
    """Return the blocks that a split reads. Those that the files of a bale share are listed once."""
    spans = [(file.path, 0, -1) for file in split.files] or [(split.path, split.start, split.end)]
    found: dict[tuple[str, range], tuple[RingPath, range]] = {}
    for text, start, end in spans:
        path = RingPath.parse(text)
        if path is not None and (blocks := path.needed_blocks(start, end)):
            found[path.file, blocks] = path, blocks
    return list(found.values())


def _marks(replicator: BlockReplicator, members: Sequence[NodeId], path: RingPath, replicas: int) -> _Marks:
    """Return the blocks of a file that each peer holds, or is about to."""
    count = block_count(path.size_bytes, path.block_bytes)
    held = {
        node: _digits(bits, count) for node in members if (bits := replicator.holdings.bits(node, path.file))
    }
    replicas = max(LEAST_BLOB_REPLICAS, replicas)
    enough = min(replicas, len(members)) if is_blob(path.file) else 1
    settled = _digits(replicator.holdings.with_copies(path.file, enough, members), count)
    if settled.count(_HELD) >= count:
        return held
    for block, targets in enumerate(replicator.targets(path.file, count, replicas)):
        if settled[block] != _HELD:
            for node in targets:
                if node not in held:
                    held[node] = _digits(0, count)
                held[node][block] = _HELD
    return held


def _digits(bits: int, count: int) -> bytearray:
    """Return at least `count` binary digits of a bitmap, the lowest first."""
    return bytearray(f"{bits:0{count}b}"[::-1], "ascii")


def _key(ranges: Sequence[tuple[RingPath, range]]) -> str:
    """Name the block in the middle of a split."""
    path, blocks = ranges[len(ranges) // 2]
    return f"{path.file}/{blocks[len(blocks) // 2]}"
