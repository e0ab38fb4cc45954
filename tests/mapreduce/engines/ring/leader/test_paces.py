"""Scarce tasks go to the workers that have been fastest, and slots are not idle while tasks wait."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.messages import Dissolve
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, step


def with_a_slow_peer(slow: int, task_s: float) -> FakeSwarm:
    swarm = FakeSwarm(3, slots=1)
    swarm.duration = lambda _order, name: task_s * (5 if name == node(slow) else 1)
    return swarm


def seconds_of(swarm: FakeSwarm, tasks: int, number: int = 0) -> float:
    """Run a job, led by each peer in turn, and pass its paces on."""
    began = swarm.now
    maps = plan_with(plan(), step(f"job {number}", tasks, map_only=True))
    swarm.commit(swarm.submit(maps, leader=number % 3, job=f"{number:032x}"))
    sent = [one.message for _, one in swarm.effects if isinstance(one, e.Send)]
    swarm.paces = [one for one in sent if isinstance(one, Dissolve)][-1].paces
    return swarm.now - began


@pytest.mark.parametrize("slow", range(3))
def test_a_slow_peer_delays_at_most_one_round_of_a_loop(slow: int) -> None:
    swarm = with_a_slow_peer(slow, 3.0)
    rounds_s = sorted(seconds_of(swarm, 2, number) for number in range(8))
    assert rounds_s[-2] < 3.3


@pytest.mark.parametrize("slow", range(3))
def test_a_slow_peer_gets_none_of_the_last_tasks_of_a_stage(slow: int) -> None:
    assert seconds_of(with_a_slow_peer(slow, 1.0), 24) < 11.3  # the fast peers run 11 each


def test_a_peer_that_was_slow_still_gets_tasks_if_there_are_enough_and_clears_its_name() -> None:
    swarm = FakeSwarm(3, slots=1)
    swarm.task_s, swarm.paces = 1.0, ((node(1), 1.6),)
    assert seconds_of(swarm, 30) < 11.3
    assert dict(swarm.paces)[node(1)] < 0.8


def test_a_task_is_not_kept_for_a_fast_peer_that_does_not_come() -> None:
    swarm = FakeSwarm(2, slots=1)
    swarm.task_s, swarm.paces = 1.0, ((node(1), -2.0),)
    swarm.peers[node(1)].is_up = False
    swarm.silence()
    swarm.submit(plan_with(plan(replicas=1), step("main", 1, map_only=True)))
    swarm.run_for(1.3)
    assert len(swarm.peers[node(0)].done) == 1


@pytest.mark.slow
@pytest.mark.parametrize("peers", [2, 8])
def test_tasks_of_a_fifth_of_a_second_keep_the_slots_busy(peers: int) -> None:
    swarm = FakeSwarm(peers, slots=4)
    swarm.task_s = 0.2
    assert seconds_of(swarm, 80 * peers) < 4.0 / 0.9
