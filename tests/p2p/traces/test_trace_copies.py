"""Copies of a trace catch up with each other, and the history outlives the peers that stored it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from mapreduce.reports.traces.archive import Archive
from p2p.messages.inquiries import EndJob
from p2p.messages.traces import AskHistory, AskTrace, TracePiece
from p2p.traces import copies
from p2p.traces.copies import TraceCopy
from tests.mapreduce.reports.traces.test_archive import parts_of
from tests.p2p.jobs.results.test_result_replicator import JOB as ENDED_JOB
from tests.p2p.jobs.results.test_result_replicator import Ended
from tests.p2p.memory_swarm import WALL_S, Asker, MemorySwarm
from tests.p2p.peer.test_peer_engine import JOB as LED_JOB
from tests.p2p.peer.test_peer_engine import Leading

JOB = "a" * 32


@pytest.mark.parametrize("seed", range(5))
def test_pieces_may_come_late_twice_or_never(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copies, "PIECE_BYTES", 30)
    random = Random(seed)
    source = TraceCopy(JOB, {n: bytearray(p) for n, p in parts_of(JOB, 1, random.randbytes(200)).items()})
    copy, sent = TraceCopy(JOB), [source.piece(1, offset) for offset in range(0, 200, 7)]
    while copy.lacks(source.sizes()):
        assert not copy.has_ended
        sent.append(source.next_piece(copy.sizes_to_ask_with()))
        copy.take(random.choice(sent))
    assert copy.parts == source.parts


@pytest.mark.slow
def test_the_history_survives_when_all_peers_are_replaced_one_by_one(tmp_path: Path) -> None:
    Archive(str(tmp_path / "b" / "history")).save(parts_of(JOB, WALL_S, bytes(600_000)))
    with closing(MemorySwarm(tmp_path)) as swarm:
        swarm.start("a", "b", "c")
        for old, new in zip("abc", "def", strict=True):
            swarm.add(new, join=[swarm.nodes[old].end.address])
            assert swarm.run(30, swarm.agreed)
            swarm.crash(old, wipe=True)
            assert swarm.run(60, swarm.agreed)
            swarm.run(3)
        for node in swarm.nodes.values():
            assert dict(Asker(swarm).ask(node, AskTrace(number=1, job=JOB)).sizes)[1] == 600_000


def test_a_long_history_is_listed_in_pages(tmp_path: Path) -> None:
    archive = Archive(str(tmp_path / "a" / "history"))
    for number in range(150):
        archive.save(parts_of(f"{number:032x}", WALL_S))
    with closing(MemorySwarm(tmp_path)) as swarm:
        (node,) = swarm.start("a")
        first = Asker(swarm).ask(node, AskHistory(number=1))
        rest = Asker(swarm).ask(node, AskHistory(number=2, cursor=first.cursor))
    assert (len({*first.jobs, *rest.jobs}), rest.cursor) == (150, "")


def test_a_holder_of_a_result_outside_the_jobs_group_keeps_no_trace_that_lacks_the_journals(
    tmp_path: Path,
) -> None:
    with closing(Ended(tmp_path)) as swarm:
        stored = {}
        for name in "ad":  # only the first is of the group
            parts = swarm.nodes[name].engine.parts
            parts.finals.records.keep(swarm.record())
            parts.traces.end_job(ENDED_JOB)
            stored[name] = Asker(swarm).ask(swarm.nodes[name], AskTrace(number=1, job=ENDED_JOB)).is_current
    assert stored == {"a": True, "d": False}


def test_a_keeper_gets_the_whole_trace_from_the_leader_without_asking(tmp_path: Path) -> None:
    leader = Leading(tmp_path)
    with closing(leader.engine):
        leader.come_to_lead()
        leader.hear(EndJob(number=1, job=LED_JOB, by="a client"), "b")
        leader.advance(1.0)
        own = leader.engine.parts.traces._find(LED_JOB)
    copy = TraceCopy(LED_JOB)
    for said in leader.said:
        if isinstance(said.message, TracePiece) and said.address == "memory:b":
            copy.take(said.message)
    assert (copy.has_ended, len(copy.parts)) == (True, 2)
    assert copy.parts == own.parts
