"""A copy counts only while its disk answers: files and results on whole peers in memory."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from mapreduce.engines.ring.replicas.broken_disks import broken_disks
from mapreduce.engines.ring.replicas.placement import can_hold
from p2p.client.shortfall import ring_warnings
from p2p.files.absences import REPAIR_AFTER_META
from p2p.messages.files import AskFiles
from p2p.messages.keys import ALONE_META
from p2p.messages.questions import AskMembers
from p2p.storage.disk import REFUSALS
from p2p.storage.store import Store
from tests.p2p.jobs.results.test_result_replicator import PARTS, Ended
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.ring_puts import BLOCK, content, copies, holders, put

BLOCKS = 6


@pytest.fixture(autouse=True)
def _quick_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.storage.disk_watch.PROBE_EVERY_S", 1.0)


def unmount(swarm: MemorySwarm, name: str) -> None:
    (swarm.directory / name).rename(swarm.directory / "away")
    assert swarm.run(9, lambda: all(name in broken_disks(one.peer.swim.view) for one in swarm.nodes.values()))
    swarm.run(1)


def listed_copies(swarm: MemorySwarm) -> set[int]:
    question = AskFiles(number=1, prefix="", after="")
    return {Asker(swarm).ask(node, question).rows[0].answering_copies for node in swarm.nodes.values()}


def start_with_a_file(swarm: MemorySwarm) -> None:
    swarm.start(*"abc")
    assert put(swarm, "x", content(BLOCKS * BLOCK)).reason == ""
    swarm.run(1)


@pytest.mark.guarantee
def test_the_blocks_of_a_broken_disk_are_replaced(ring: MemorySwarm) -> None:
    start_with_a_file(ring)
    unmount(ring, "c")
    assert ring.run(10, lambda: all(holders(ring, block) >= {"a", "b"} for block in range(BLOCKS)))


def test_a_broken_disk_is_named_and_awaited_and_counts_again_when_it_returns(ring: MemorySwarm) -> None:
    ring.meta[REPAIR_AFTER_META] = "300"
    start_with_a_file(ring)
    unmount(ring, "c")
    assert listed_copies(ring) == {1}
    for node in ring.nodes.values():
        assert "peer c cannot read its disk" in ring_warnings(Asker(ring).ask(node, AskMembers(number=1)))[0]
        counts = node.engine.parts.ring_files.shortfalls.report(ring.now, counts_files=True).files
        assert counts is not None
        assert counts.under_replicated == 1
    (ring.directory / "away").rename(ring.directory / "c")
    ring.run(4)
    assert listed_copies(ring) == {2}
    assert copies(ring, BLOCKS) == [2] * BLOCKS
    assert not any(node.engine.parts.ring_files.blocks.peers.awaited for node in ring.nodes.values())


def voters_of(swarm: MemorySwarm, name: str) -> str:
    return "".join(swarm.nodes[name].engine.parts.ring_files.confirming.voters.own.nodes)


@pytest.mark.parametrize("names", ["ac", "abc"])
def test_names_are_given_without_a_broken_voter_until_its_disk_returns(ring: MemorySwarm, names: str) -> None:
    ring.start(*names)
    ring.run(3)
    unmount(ring, "c")
    assert voters_of(ring, "a") == names[:-1]
    assert put(ring, "x", content(BLOCK)).reason == ""
    for attempt in range(REFUSALS):
        with pytest.raises(FileNotFoundError):
            ring.nodes["c"].engine.parts.store.put("a" * 32, 0, 0, attempt + 1, b"x")
    (ring.directory / "away").rename(ring.directory / "c")
    assert ring.run(3, lambda: can_hold(ring.nodes["c"].peer.swim.me))
    assert ring.run(15, lambda: all(voters_of(ring, name) == names for name in names))
    ring.run(3)
    assert listed_copies(ring) == {2}


def test_one_of_two_that_was_told_to_wait_keeps_a_broken_voter(ring: MemorySwarm) -> None:
    ring.meta[ALONE_META] = "wait"
    ring.start(*"ac")
    ring.run(3)
    unmount(ring, "c")
    assert voters_of(ring, "a") == voters_of(ring, "c") == "ac"


def test_a_broken_voter_makes_no_majority_for_a_shorter_list(ring: MemorySwarm) -> None:
    ring.start(*"abc")
    ring.run(3)
    (ring.directory / "c").rename(ring.directory / "away")
    assert ring.run(5, lambda: bool(broken_disks(ring.nodes["c"].peer.swim.view)))
    ring.crash("b")
    assert ring.run(20, ring.agreed)
    ring.run(6)
    assert voters_of(ring, "a") == voters_of(ring, "c") == "abc"


def test_copies_count_on_a_disk_that_only_refuses_writes(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_with_a_file(ring)
    monkeypatch.setattr(Store, "failing", "Read-only file system")
    ring.run(4)
    assert listed_copies(ring) == {2}


def test_the_parts_of_a_result_on_a_broken_disk_are_replaced(tmp_path: Path) -> None:
    with closing(Ended(tmp_path)) as swarm:
        swarm.run(10)
        unmount(swarm, "d")
        assert swarm.run(30, lambda: all(len(swarm.holders(part) - {"d"}) == 2 for part in range(len(PARTS))))
        assert swarm.result_through(swarm.nodes["e"]) == PARTS


def test_a_broken_disk_is_still_named_once_its_peer_has_stopped(ring: MemorySwarm) -> None:
    ring.meta[REPAIR_AFTER_META] = "300"
    start_with_a_file(ring)
    unmount(ring, "c")
    ring.crash("c")
    assert ring.run(20, ring.agreed)
    ring.run(1)
    lines = ring_warnings(Asker(ring).ask(ring.nodes["a"], AskMembers(number=1)))
    assert any("peer c could not read its disk" in line for line in lines)
