"""A leader learns who holds how much of each split, or is about to."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from mapreduce.packing.specs.spec import InputFile, InputSplit
from membership.bounds import NodeId
from p2p.blocks import BLOB_MARK, RingPath
from p2p.files.holdings import Holdings
from p2p.files.split_holders import locate_splits
from p2p.packs import new_pack, packed_id

A, B, C = MEMBERS = [NodeId(name) for name in "abc"]
FILE = RingPath(file="a" * 40, block_bytes=100, size_bytes=350, name="x")
BLOB = RingPath(file=BLOB_MARK.ljust(40, "0"), block_bytes=100, size_bytes=350, name="x")


def held_bytes(path: RingPath, held: dict[NodeId, int], *splits: InputSplit) -> list[Any]:
    """All blocks belong on A and B, and `held` has a bit for each that a peer holds."""
    holdings = Holdings()
    for node, bits in held.items():
        holdings.set(node, [(path.file, bits)], is_all=True)
    replicator: Any = SimpleNamespace(
        holdings=holdings, targets=lambda _file, count, _copies: [(A, B)] * count
    )
    return [one and dict(one.held_bytes) for one in locate_splits(replicator, MEMBERS, splits, 2)]


def split(path: object, start: int = 0, end: int = -1, **more: Any) -> InputSplit:
    return InputSplit(path=str(path), name="x", start=start, end=end, key="k", **more)


def test_each_holder_counts_with_the_blocks_that_a_split_touches() -> None:
    splits = split(FILE, 50, 150), split(FILE, 250), split("/data/x")
    assert held_bytes(FILE, {A: 0b0011, C: 0b1110}, *splits) == [{A: 200, C: 100}, {C: 150}, None]


def test_a_blob_on_its_way_counts_at_its_places_unless_it_has_its_copies_elsewhere() -> None:
    splits = [split(BLOB, start, start + 100) for start in (0, 100, 200)]
    found = held_bytes(BLOB, {A: 0b010, B: 0b001, C: 0b001}, *splits)
    assert found == [{B: 100, C: 100}, {A: 100, B: 100}, {A: 100, B: 100}]


def test_a_packed_file_counts_in_the_copies_of_its_pack_that_have_it_or_else_where_it_is_loose() -> None:
    pack, *files = (
        RingPath(file=packed_id(new_pack("1" * 24), index), block_bytes=100, size_bytes=index, name="x")
        for index in range(3)
    )
    assert held_bytes(pack, {A: 0b111, C: 0b101}, *map(split, files)) == [{A: 1}, {A: 2, C: 2}]
    assert held_bytes(files[0], {C: 1}, split(files[0])) == [{C: 1}]


def test_a_block_that_the_files_of_a_bale_share_counts_once() -> None:
    paths = [BLOB.extent(offset, 10, "x") for offset in (0, 10)]
    files = tuple(InputFile(path=str(path), name="x") for path in paths)
    assert held_bytes(BLOB, {}, split(paths[0], files=files)) == [{A: 100, B: 100}]
