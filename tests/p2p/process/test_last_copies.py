"""Whether a peer that has stopped may hold a last copy; on whole peers in memory, on a clock of their own."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce.packing.specs.spec import RingCache
from membership.bounds import NodeId
from p2p.files.catalogue import CACHES, INPUTS
from p2p.messages.results import Released
from p2p.process.runner import may_hold_last_copy
from tests.p2p.jobs.results.test_result_replicator import JOB, Ended
from tests.p2p.memory_swarm import KEYS, MemorySwarm
from tests.p2p.ring_puts import put

pytestmark = pytest.mark.usefixtures("no_syncs")


@pytest.fixture
def no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.fsync", lambda _: None)


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[MemorySwarm]:
    made = MemorySwarm(tmp_path)
    yield made
    made.close()


def keeps_folder(ring: MemorySwarm, name: str, answering: str = "") -> bool:
    """Each letter of `answering` names a peer that still answers."""
    answers = list(map(NodeId, answering))
    return may_hold_last_copy(ring.nodes[name].engine.parts, KEYS, lambda *_: answers, ring.now)


@pytest.mark.parametrize(("name", "is_kept"), [("a.txt", True), (f"{CACHES}a", True), (f"{INPUTS}a", False)])
def test_a_lone_peer_keeps_files_and_caches_but_no_uploads(
    ring: MemorySwarm, name: str, is_kept: bool
) -> None:
    ring.start("a")
    assert not keeps_folder(ring, "a")
    put(ring, name, b"data", replicas=1)
    assert keeps_folder(ring, "a") is is_kept


def test_results_of_a_cache_that_are_not_published_are_a_last_copy(ring: MemorySwarm) -> None:
    (node,) = ring.start("a")
    Path(node.engine.parts.files.spools.path(RingCache(name="paid", generation="0"))).mkdir(parents=True)
    assert keeps_folder(ring, "a")


def test_a_copy_of_a_file_counts_only_if_its_peer_answers_after_we_have_stopped(ring: MemorySwarm) -> None:
    leaving, _ = ring.start("a", "b")
    put(ring, "a.txt", b"data", replicas=2)

    def has_left() -> bool:
        leaving.peer.leave(ring.now)
        return leaving.peer.has_left

    assert ring.run(10, has_left)
    assert not keeps_folder(ring, "a", answering="b")
    assert keeps_folder(ring, "a")


@pytest.mark.slow
def test_an_unfetched_result_is_a_last_copy_unless_running_peers_have_all_our_parts(tmp_path: Path) -> None:
    ring: Any = Ended(tmp_path)
    parts = ring.nodes["a"].engine.parts
    ring.run(12)
    assert keeps_folder(ring, "a")
    parts.results.drain(ring.now)
    assert ring.run(12, parts.results.has_handed_over)
    assert not keeps_folder(ring, "a", answering="bd")
    assert keeps_folder(ring, "a", answering="c")
    parts.releases.hear(Released(job=JOB, is_spare=True), ring.now)
    assert not keeps_folder(ring, "a")
    ring.close()
