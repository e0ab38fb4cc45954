"""An unfinished job of an earlier release fails, and none of its tasks runs; on a fake clock."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import error_named
from membership.features import LEVEL
from tests.mapreduce.fake_swarm import FakeSwarm, plan

EARLIER_LEVELS = [0, LEVEL - 1]


def started_tasks(swarm: FakeSwarm) -> int:
    return sum(isinstance(effect, e.RunTask) for _, effect in swarm.effects)


def upgrade(swarm: FakeSwarm, job: str, level: int) -> None:
    """Restart all peers, which then find that the job has this level."""
    swarm.plans[job] = replace(swarm.plans[job], level=level)
    for peer in swarm.peers.values():
        peer.leaders.clear()
    for number in range(len(swarm.peers)):
        swarm.restart(number)
    swarm.effects.clear()
    swarm.lead(job, 1)


@pytest.mark.parametrize("level", EARLIER_LEVELS)
def test_a_job_that_has_not_begun_fails_at_once_and_says_to_run_it_again(level: int) -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(level=level))
    record = swarm.finish(limit_s=0.01)
    swarm.run_for(5.0)
    assert (record.status, started_tasks(swarm)) == (JobStatus.FAILED, 0)
    assert "earlier release" in record.failure.message
    assert "run it again" in record.failure.message
    error = error_named(record.failure.kind, record.failure.message)
    assert (error.exit_code, error.may_retry) == (1, False)


@pytest.mark.parametrize("level", EARLIER_LEVELS)
def test_a_half_done_job_runs_no_further_task(level: int) -> None:
    swarm = FakeSwarm(3)
    job = swarm.submit(plan(40))
    swarm.run_until(lambda: swarm.done() > 0)
    upgrade(swarm, job, level)
    assert swarm.finish(limit_s=0.01).status is JobStatus.FAILED
    swarm.run_for(5.0)
    assert started_tasks(swarm) == 0


def test_a_finished_job_keeps_its_record_and_its_parts() -> None:
    swarm = FakeSwarm(3)
    job = swarm.submit(plan())
    record = swarm.commit()
    holders = swarm.holders(1, 0)
    upgrade(swarm, job, LEVEL - 1)
    swarm.run_for(5.0)
    assert (swarm.record(), swarm.holders(1, 0)) == (record, holders)
