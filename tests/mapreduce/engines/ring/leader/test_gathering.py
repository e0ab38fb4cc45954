"""Small map outputs share their pushes and votes, but nothing waits that somebody needs."""

from __future__ import annotations

from unittest.mock import MagicMock

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.ring.leader.proposals import Proposals
from tests.mapreduce.fake_swarm import FakeSwarm, plan, plan_with, step

WINDOW_S = JobsConfig().gather_window_s


def started(job_plan, window_s=WINDOW_S):
    swarm = FakeSwarm(3, slots=1, gather_window_s=window_s)
    swarm.submit(job_plan)
    return swarm


def pushes(swarm):
    return sum(isinstance(effect, e.Push) for _, effect in swarm.effects)


def test_a_short_stage_takes_one_vote_and_ends_no_later():
    gathered, prompt = (started(plan(tasks=18, partitions=1), one) for one in (WINDOW_S, 0.001))
    for swarm in (gathered, prompt):
        swarm.commit()
    assert gathered.proposals == 3 < prompt.proposals
    assert pushes(gathered) == 8 < pushes(prompt)  # each peer's maps and the part, stored twice
    assert gathered.now <= prompt.now + 0.01


def test_a_long_stage_commits_within_two_windows():
    swarm = started(plan(tasks=300))
    swarm.run_for(2 * WINDOW_S + 2 * swarm.task_s)
    assert swarm.done() > 0


def test_outputs_do_not_wait_for_a_task_that_has_failed_to_give_one():
    swarm = started(plan(tasks=18))
    swarm.run_until(lambda: len(swarm.runs(StageKind.MAP)) >= 9)
    [job] = swarm.peers["n1"].worker._jobs.values()
    assert job.next_deadline > swarm.now
    job.give_up([number for number, held in job.attempts.by_number.items() if held.output is None], swarm.now)
    assert any(isinstance(effect, e.Push) for effect in swarm.peers["n1"].worker.tick(swarm.now))


@pytest.mark.parametrize("options", [{"map_only": True}, {"map_concurrency": 3}], ids=["parts", "permits"])
def test_parts_and_permits_are_not_held_back(options):
    swarm = started(plan_with(plan(), step("main", 90, partitions=1, **options)))
    swarm.run_for(4 * swarm.task_s)
    assert pushes(swarm) > 0
    assert swarm.done() > 0 or "map_only" not in options


@pytest.mark.parametrize(
    ("winners", "tapes", "is_awaited"), [(1, 0, False), (0, 1, True), (JobsConfig().commit_batch, 0, True)]
)
def test_a_tape_or_a_full_batch_is_not_held_back(winners, tapes, is_awaited):
    proposals = Proposals("n1", "", MagicMock(), MagicMock(), MagicMock(), JobsConfig(), 0.0)
    run = MagicMock(
        is_finished=False, ready=range(winners), ready_tapes=range(tapes), pool=MagicMock(count=9)
    )
    proposals.gather(run, 0.0)
    assert (proposals.due_at < WINDOW_S) == is_awaited


def test_the_end_is_announced_once():
    swarm = started(plan())
    swarm.commit()
    swarm.run_for(swarm.config.linger_s + 1)
    assert swarm.sent["Dissolve"] == 2
