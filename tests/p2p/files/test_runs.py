"""New files have small blocks, which lie in runs that are spread evenly."""

from __future__ import annotations

from collections import Counter

import pytest

from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_types import RingPeer
from p2p.blocks import PUT_MARK, Layout, block_bytes_for, block_count, run_blocks_for, single_targets, targets
from p2p.bounds import MAX_BLOCKS

MIB = 1 << 20
GIB = 1 << 30


def ring_of(peers: int, zones: int = 0) -> Ring:
    return Ring(RingPeer(NodeId(f"n{one}"), 1.0, f"z{one % zones}" if zones else "") for one in range(peers))


def file_of(seed: int, run_blocks: int = 8, first_run: int = 0) -> str:
    return Layout(seed=f"{seed:04x}", run_blocks=run_blocks, first_run=first_run).file_id(PUT_MARK, "0" * 40)


@pytest.mark.parametrize(
    ("size_bytes", "block_mib"), [(1, 4), (64 * GIB, 4), (64 * GIB + 1, 8), (200 * GIB, 16), (512 * GIB, 32)]
)
def test_only_huge_files_have_longer_blocks(size_bytes: int, block_mib: int) -> None:
    assert block_bytes_for(size_bytes) == block_mib * MIB
    assert run_blocks_for(size_bytes) * block_mib == 32
    assert block_count(size_bytes, block_mib * MIB) <= MAX_BLOCKS


def test_an_id_states_its_layout() -> None:
    assert len(file_of(10, MAX_BLOCKS, 15)) == 40
    assert Layout.of(file_of(10, MAX_BLOCKS, 15)) == Layout(seed="000a", run_blocks=MAX_BLOCKS, first_run=15)


@pytest.mark.parametrize("file", ["a" * 40, "b10bb10b" + "3" * 32])
def test_files_of_earlier_releases_stay_where_they_are(file: str) -> None:
    assert targets(file, 50, 2, ring_of(5)) == single_targets(file, 50, 2, ring_of(5))


def test_the_blocks_of_a_run_lie_together() -> None:
    target_lists = targets(file_of(1), 30, 2, ring_of(8))
    assert [len(set(target_lists[at : at + 8])) for at in range(0, 30, 8)] == [1] * 4
    assert len({target_list[0] for target_list in target_lists}) == 4


@pytest.mark.parametrize("peers", [2, 3, 8])
@pytest.mark.parametrize("runs_per_peer", [1, 4, 40])
def test_every_peer_gets_its_share_of_first_copies_and_of_all(peers: int, runs_per_peer: int) -> None:
    for seed in range(10):
        target_lists = targets(file_of(seed, 1), peers * runs_per_peer, 2, ring_of(peers))
        assert all(len(set(target_list)) == 2 for target_list in target_lists)
        assert max(Counter(target_list[0] for target_list in target_lists).values()) <= 1.1 * runs_per_peer
        assert (
            max(Counter(node for target_list in target_lists for node in target_list).values())
            <= 2.2 * runs_per_peer + 1
        )


def test_a_peer_of_more_weight_gets_more() -> None:
    ring = Ring([RingPeer(NodeId("a"), 3.0, ""), RingPeer(NodeId("b"), 1.0, "")])
    assert Counter(target_list[0] for target_list in targets(file_of(1, 1), 8, 1, ring)) == {"a": 6, "b": 2}


def test_neither_more_blocks_nor_more_replicas_move_a_block() -> None:
    target_lists = targets(file_of(1), 100, 2, ring_of(5))
    assert [target_list[:2] for target_list in targets(file_of(1), 900, 8, ring_of(5))[:100]] == target_lists


def test_the_copies_of_a_run_lie_in_different_zones() -> None:
    ring = ring_of(7, zones=3)
    for target_list in targets(file_of(1, 1), 50, 3, ring):
        assert len({ring.peer(node).zone for node in target_list}) == 3


def test_a_join_moves_little_of_a_large_file() -> None:
    before, after = (targets(file_of(1, 1), 640, 2, ring_of(peers)) for peers in (4, 5))
    moved = sum(len(set(new) - set(old)) for old, new in zip(before, after, strict=True))
    assert moved <= 1.5 * 2 * 640 / 5
