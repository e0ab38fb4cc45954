"""A peer says what its ring lacks, and every display repeats it."""

from __future__ import annotations

import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.reports.report.progress import Progress, line
from membership.bounds import NodeId
from membership.swim.config import LAN
from membership.view import Member, View
from p2p.blocks import DIGEST_BYTES
from p2p.client.host_names import names_of
from p2p.client.shortfall import FORGET_ADVICE, job_warnings, ring_warnings, shortfall_fields, summary
from p2p.files.absences import REPAIR_AFTER_META
from p2p.files.catalogue import Catalogue
from p2p.files.holdings import Holdings
from p2p.files.roster import Roster
from p2p.files.shortfall import FileCounter
from p2p.messages.entries import Entry
from p2p.messages.files import AskFiles, ForgetAbsent
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.shortfall import FileCounts, PeerRow, Shortfall
from p2p.metrics.families import Samples
from p2p.reasons import Condition
from tests.p2p.files.test_reboots import start
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.peer.test_draining import Operator, ask
from tests.p2p.ring_puts import BLOCK, content, put

LASTING = ((REPAIR_AFTER_META, "300"),)
B = Member(NodeId("b"), "10.0.0.2:7700", meta=LASTING)
WORST = Shortfall(
    absent=(PeerRow(node=B.id, address=B.address, host="m2"),),
    lacks_majority=True,
    files=FileCounts(total=9, under_replicated=5, unreadable=2, examples=("x", "y")),
)


@pytest.fixture
def swarm(ring: MemorySwarm) -> MemorySwarm:
    ring.meta.update(LASTING)
    ring.start(*"abcde")
    assert put(ring, "x", content(40 * BLOCK)).reason == ""
    ring.run(2)
    return ring


def report(swarm: MemorySwarm, name: str = "a") -> MembersAre:
    return Asker(swarm).ask(swarm.nodes[name], AskMembers(number=1, counts_files=True))


def absent(swarm: MemorySwarm, name: str = "a") -> dict[str, str]:
    return {peer.node: peer.address for peer in report(swarm, name).shortfall.absent}


def awaited_by_old_jobs(swarm: MemorySwarm) -> set[NodeId]:
    return set(swarm.nodes["a"].engine.parts.ring_files.blocks.absences.returning.gone_after(0.0, 0.0))


def power_cut(swarm: MemorySwarm, returning: str) -> None:
    for name in list(swarm.nodes):
        swarm.crash(name)
    for name in returning:
        start(swarm, name)
    swarm.run(5)


@pytest.mark.slow
def test_absent_peers_are_named_and_awaited_across_restarts_until_forgotten(swarm: MemorySwarm) -> None:
    assert ring_warnings(report(swarm)) == []
    addresses = {name: swarm.nodes[name].end.address for name in "de"}
    for _ in range(2):  # the second time, they are no longer voters
        power_cut(swarm, "abc")
        assert absent(swarm) == addresses
        assert awaited_by_old_jobs(swarm) == {"d", "e"}
        assert not report(swarm).shortfall.lacks_majority
    assert Operator(swarm).ask(swarm.nodes["b"], ForgetAbsent(number=1)).nodes == ("d", "e")
    swarm.run(1)
    power_cut(swarm, "abc")
    assert [absent(swarm, name) for name in "abc"] == [{}] * 3
    assert not awaited_by_old_jobs(swarm)


@pytest.mark.slow
def test_a_minority_counts_unreadable_files_and_the_advice_gives_it_a_majority(swarm: MemorySwarm) -> None:
    power_cut(swarm, "a")
    assert summary(report(swarm).shortfall) == "absent: b, c, d, e; no majority; 1 unreadable file"
    assert FORGET_ADVICE in ring_warnings(report(swarm))
    Operator(swarm).ask(swarm.nodes["a"], ForgetAbsent(number=1))
    assert summary(report(swarm).shortfall) == "1 unreadable file"


@pytest.mark.slow
def test_a_returned_or_drained_peer_is_not_missed(swarm: MemorySwarm) -> None:
    power_cut(swarm, "abcde")
    Operator(swarm).ask(swarm.nodes["a"], ask("d"))
    assert swarm.run(20, lambda: swarm.nodes["d"].peer.has_left)
    swarm.crash("d")
    swarm.run(2)
    assert ring_warnings(report(swarm)) == []


@pytest.mark.slow
def test_a_listing_counts_no_copy_on_a_silent_peer(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.p2p.memory_swarm.LOCAL", LAN)  # there a peer is silent before it is dead
    first, _ = ring.start(*"ab")
    assert put(ring, "x", content(BLOCK)).reason == ""
    ring.run(1)
    paused = ring.nodes.pop("b")
    assert ring.run(20, lambda: bool(first.peer.swim.view.silent))
    (row,) = Asker(ring).ask(first, AskFiles(number=1, prefix="", after="", may_be_stale=True)).rows
    assert (row.answering_copies, row.copies, list(absent(ring))) == (1, 2, ["b"])
    ring.nodes["b"] = paused


def test_a_count_in_pages_agrees_with_a_listing_and_is_reused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.files.shortfall.PAGE_FILES", 50)
    rng = random.Random(1)
    files = [
        Entry(
            name=f"{rng.choice('.xy')}{n}",
            version=1,
            file=f"{n:040}",
            replicas=2,
            size_bytes=n % 4,
            block_bytes=1,
            digests=bytes(n % 4 * DIGEST_BYTES),
        )
        for n in range(200)
    ]
    holdings = Holdings()
    nodes = list(map(NodeId, "abcd"))
    for node in nodes:
        holdings.set(node, [(one.file, rng.getrandbits(one.blocks)) for one in files], is_all=True)
    listed = [holdings.copies(one, nodes[1:]) for one in files if one.name[0] != "."]
    counter = FileCounter(Catalogue(files), holdings)
    counter.advance((), now=0.0)  # nobody finishes this count
    for is_counting in (True, True, True, True, False, False):
        counter.advance(nodes[1:], now=100.0)
        assert counter.is_counting == is_counting
    counts = counter.counts
    assert counts is not None
    assert (counts.unreadable, counts.under_replicated) == (listed.count(0), sum(one < 2 for one in listed))


def test_a_peer_that_asks_for_no_wait_is_not_remembered() -> None:
    roster = Roster(None)
    roster.follow(View.of([Member(B.id, B.address, meta=((REPAIR_AFTER_META, "0"),))]))
    assert roster.peers == {}


def test_a_peer_at_the_same_address_replaces_an_absent_one() -> None:
    roster = Roster(None)
    roster.follow(View.of([B]))
    roster.follow(View.of([Member(NodeId("new"), B.address, meta=LASTING)]))
    assert list(roster.peers) == ["new"]


def test_an_absent_peer_stays_listed_when_a_known_one_moves_to_its_address() -> None:
    roster = Roster(None)
    roster.follow(View.of([B, Member(NodeId("c"), "c:1", meta=LASTING)]))
    for _ in range(2):
        roster.follow(View.of([Member(NodeId("c"), B.address, meta=LASTING)]))
    assert roster.peers[B.id].address == ""


@pytest.mark.parametrize("stored", [b"", b"\xff", b"[]", b'{"format": 2, "peers": [["b"]]}'])
def test_a_roster_that_is_not_understood_is_ignored(tmp_path: Path, stored: bytes) -> None:
    (tmp_path / "roster.json").write_bytes(stored)
    assert Roster(str(tmp_path)).peers == {}


def test_a_peer_that_is_known_only_from_disk_is_called_by_its_host() -> None:
    assert names_of([], WORST.absent) == {"b": "m2"}


@pytest.mark.parametrize("condition", [Condition.STALLED, Condition.QUORUM_LOST])
def test_a_job_advises_forgetting_only_where_that_ends_its_wait(condition: Condition) -> None:
    lines = job_warnings(SimpleNamespace(shortfall=WORST, condition=condition))
    assert lines[0] == "1 absent peer: b (10.0.0.2:7700)"
    assert (FORGET_ADVICE in lines) == (condition is Condition.STALLED)


def test_the_progress_line_json_and_metrics_show_the_report() -> None:
    progress = Progress(stage="map", step="s", done=1, total=2, shortfall=summary(WORST))
    assert line(progress, 1).endswith("; no majority; 2 unreadable files")
    assert shortfall_fields(WORST)["absent"] == [{"id": "b", "address": B.address, "host": "m2"}]
    samples = Samples()
    samples.add_shortfall(WORST)
    for sample in ('host="m2",peer="b"} 1.0', "majority_missing 1.0", "files_unavailable 2.0"):
        assert sample in samples.text().decode()


def test_a_stall_beside_an_absent_peer_is_no_reason_to_forget_it() -> None:
    view = SimpleNamespace(shortfall=Shortfall(absent=WORST.absent), condition=Condition.STALLED)
    assert job_warnings(view) == ["1 absent peer: b (10.0.0.2:7700)"]
