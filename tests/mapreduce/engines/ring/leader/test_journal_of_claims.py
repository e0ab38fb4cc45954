"""What a leader's journal tells of claims and copies."""

from __future__ import annotations

from mapreduce.reports.traces.analysis import Replay
from mapreduce.reports.traces.trace import AttemptRecord, StageTrace
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan


def attempts_in(journal: bytearray) -> list[AttemptRecord]:
    replay = Replay([StageTrace(index=0, step="", kind="map"), StageTrace(index=1, step="", kind="reduce")])
    replay.read(1, journal)
    return replay.attempts(1_000.0, has_ended=False)


def test_tasks_that_a_slow_peer_leaves_to_others_still_name_it_as_their_home() -> None:
    swarm = FakeSwarm(3)
    swarm.duration = lambda _, peer: 2.0 if peer == node(2) else 0.05
    swarm.submit(plan(tasks=60))
    journal = swarm.leader().journal.data
    swarm.commit()
    maps = [one for one in attempts_in(journal) if one.kind == "map" and one.state == "committed"]
    assert {one.home for one in maps} == set(swarm.peers)
    assert any(one.home == node(2) != one.peer for one in maps)
    assert any(one.home == one.peer for one in maps)


def test_a_part_was_copied_to_the_peers_that_hold_it() -> None:
    swarm = FakeSwarm(4)
    swarm.submit(plan(tasks=4))
    journal = swarm.leader().journal.data
    swarm.commit()
    parts = [one for one in attempts_in(journal) if one.kind == "reduce"]
    assert parts
    assert [list(one.copied_to) for one in parts] == [sorted(swarm.holders(1, one.index)) for one in parts]


def test_a_task_is_copying_until_its_places_have_acknowledged() -> None:
    swarm = FakeSwarm(3)
    swarm.blocked = {node(1), node(2)}
    swarm.submit(plan(tasks=2))
    journal = swarm.leader().journal.data
    swarm.run_for(2.5)
    assert [(one.state, one.is_copying) for one in attempts_in(journal)] == [("running", True)] * 2
    assert swarm.leader().waiting_for.endswith(", which is copying its output")
    swarm.blocked = set()
    swarm.kill(2)
    swarm.kill(1)
    swarm.commit()
    assert not any(one.is_copying for one in attempts_in(journal))
