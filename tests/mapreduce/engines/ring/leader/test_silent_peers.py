"""A job does not wait for the verdict on a silent peer: others stand in, until it answers again."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.outcome import StageKind
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, step


def half_done(tasks: int = 120) -> tuple[FakeSwarm, int]:
    """Return a swarm with a running job, and a place of its outputs that does not lead it."""
    swarm = FakeSwarm(4)
    swarm.task_s = 0.3
    swarm.submit(plan(tasks=tasks, partitions=4))
    swarm.run_until(lambda: swarm.done() >= 20)
    return swarm, next(
        int(one[1:]) for target_list in swarm.record().targets(0) for one in target_list if one != node(0)
    )


def test_commits_go_on_and_all_outputs_get_two_other_holders() -> None:
    swarm, silent = half_done()
    swarm.silence(silent)
    assert swarm.leader().lacks_copies
    swarm.run_for(1.0)
    record = swarm.record()
    assert swarm.done() >= 35
    assert not swarm.leader().lacks_copies
    for task in [task for task, winner in enumerate(record.stages[0].winners) if winner is not None]:
        assert all(
            len(set(target_list) & set(swarm.holders(0, task))) == 2 for target_list in record.targets(0)
        )
    assert swarm.commit(limit_s=10.0).totals.maps_run_again == 0


def test_a_peer_that_answers_again_gets_its_places_back() -> None:
    swarm, silent = half_done()
    places = swarm.record().targets(0)
    swarm.silence(silent)
    swarm.run_for(1.0)
    assert swarm.record().targets(0) != places
    swarm.silence()
    swarm.run_for(1.0)
    assert swarm.record().targets(0) == places
    assert not swarm.leader().lacks_copies


@pytest.mark.parametrize("backups", [True, False])
def test_its_tasks_go_to_others_at_once_only_if_the_step_allows_second_attempts(backups: bool) -> None:
    swarm = FakeSwarm(3, slots=1)
    swarm.task_s = 0.5
    swarm.submit(plan_with(plan(), step("main", 3, map_only=True, backups=backups)))
    swarm.run_for(0.3)
    swarm.silence(1)
    swarm.run_for(1.5)
    assert (swarm.done() == 3) == backups


@pytest.mark.slow
def test_slots_stay_busy_while_a_silent_leader_is_replaced() -> None:
    swarm = FakeSwarm(4)
    swarm.task_s = 0.5
    job = swarm.submit(plan(tasks=400))
    swarm.run_for(5.0)
    before = len(swarm.runs(StageKind.MAP))
    swarm.peers[node(0)].leaders.clear()
    swarm.run_for(2.5)
    assert len(swarm.runs(StageKind.MAP)) - before == 4 * 2 * 5
    swarm.lead(job, 1)
    swarm.commit(limit_s=19.0)  # a calm run has 17.5 s of maps left, and one round of reduces
    assert len(swarm.runs(StageKind.MAP)) == 400
