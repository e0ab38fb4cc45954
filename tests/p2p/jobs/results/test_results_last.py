"""A result outlives its job's group; on whole peers in memory, on a clock of its own."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from p2p.messages import jobs as q
from p2p.messages.restarts import RestartJob
from tests.p2p.jobs.results.test_result_replicator import GROUP, JOB, PARTS, Ended
from tests.p2p.memory_swarm import Asker

pytestmark = pytest.mark.slow

REPAIRED_S = 12.0


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ended]:
    """Five peers that have started on the votes and segments of release 0.2."""
    made = Ended(tmp_path)
    made.run(REPAIRED_S)
    yield made
    made.close()


def assert_is_served(swarm: Ended) -> None:
    for node in list(swarm.nodes.values()):
        assert swarm.result_through(node) == PARTS
        view = Asker(swarm).ask(node, q.Follow(number=1, job=JOB)).view
        assert (view.state, view.is_fresh) == (JobStatus.COMMITTED, True)
        (row,) = Asker(swarm).ask(node, q.AskJobs(number=1)).jobs
        assert (row.job, row.name, row.state) == (JOB, "job", JobStatus.COMMITTED)


def test_a_result_is_served_after_all_first_peers_have_died_one_at_a_time(swarm: Ended) -> None:
    for name in list(swarm.nodes):
        swarm.add(f"{name}2", join=[swarm.nodes[name].peer.swim.me.address])
        assert swarm.run(10, swarm.agreed)
        swarm.crash(name, wipe=True)
        swarm.run(REPAIRED_S)
    assert_is_served(swarm)


def test_the_survivor_of_two_serves_a_result_after_its_own_restart(swarm: Ended) -> None:
    for name in GROUP:
        swarm.leave(name)
    swarm.crash("d", wipe=True)
    swarm.crash("e")
    swarm.add("e")
    assert_is_served(swarm)


def test_four_of_five_may_leave_at_once(swarm: Ended) -> None:
    def have_left() -> bool:
        for name in [name for name in swarm.nodes if name != "e"]:
            swarm.nodes[name].peer.leave(swarm.now)
            if swarm.nodes[name].peer.has_left:
                swarm.crash(name, wipe=True)
        return len(swarm.nodes) == 1

    assert swarm.run(10, have_left)
    assert_is_served(swarm)


def test_a_ring_that_grows_from_one_peer_gets_copies_of_record_and_parts(swarm: Ended) -> None:
    for name in "bcde":
        swarm.leave(name)
    swarm.run(REPAIRED_S)
    swarm.add("f", join=[swarm.nodes["a"].peer.swim.me.address])
    swarm.run(REPAIRED_S)
    swarm.crash("a", wipe=True)
    assert swarm.run(10, swarm.agreed)
    assert_is_served(swarm)


def test_an_ended_job_is_not_restarted_although_its_group_is_gone(swarm: Ended) -> None:
    for name in GROUP:
        swarm.leave(name)
    for name in "de":
        swarm.crash(name)
    swarm.start("d", "e")
    answer = Asker(swarm).ask(swarm.nodes["d"], RestartJob(number=1, job=JOB))
    assert (answer.reason, "needs no restart" in answer.text) == ("ended", True)
    assert_is_served(swarm)


def test_a_released_job_leaves_nothing_on_any_peer(swarm: Ended) -> None:
    Asker(swarm).ask(swarm.nodes[GROUP[0]], q.CancelJob(number=1, job=JOB, releases=True))
    swarm.run(0.5)
    assert not any(swarm.holders(part) for part in range(len(PARTS)))
    swarm.run(REPAIRED_S)
    assert not any(node.engine.parts.lifetimes.has_jobs for node in swarm.nodes.values())


def test_a_spare_result_is_served_until_a_holder_needs_the_room(swarm: Ended) -> None:
    Asker(swarm).ask(swarm.nodes[GROUP[0]], q.CancelJob(number=1, job=JOB, releases=True, is_spare=True))
    swarm.run(REPAIRED_S)
    assert_is_served(swarm)
    holder = min(swarm.holders(0))
    swarm.nodes[holder].engine.parts.store.make_room(1 << 60)
    assert holder not in swarm.holders(0)
    swarm.run(REPAIRED_S)
    for node in swarm.nodes.values():
        assert not node.engine.parts.lifetimes.has_jobs
        assert not node.engine.parts.store.spares
