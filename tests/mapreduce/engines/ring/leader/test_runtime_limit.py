"""A job that runs longer than it may is ended, whoever leads it, and says what it waited for."""

from __future__ import annotations

from math import inf

import pytest

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.leader import RuntimeLimit
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan

HOUR_S = 3600.0


def hanging(**options: float) -> FakeSwarm:
    """Three peers and a job whose second map task never ends."""
    swarm = FakeSwarm(3, slots=1)
    swarm.duration = lambda order, _: HOUR_S if order.task == 1 else 0.05
    swarm.submit(plan(tasks=4, **options))
    return swarm


def ran_s(record: JobRecord) -> float:
    return record.ended_at_s - record.began_at_s


def test_a_job_that_hangs_fails_at_its_limit_and_names_the_task() -> None:
    record = hanging(max_runtime_s=30.0).finish(limit_s=40)
    assert record.status is JobStatus.FAILED
    assert record.failure is not None
    assert record.failure.kind == "RanTooLong"
    assert record.failure.message.startswith(
        "job 'job': it ran longer than 30 s, its limit (--max-runtime): waiting for map-00001 on n"
    )
    assert 30.0 <= ran_s(record) < 30.1


def test_the_next_leader_goes_on_counting() -> None:
    swarm = hanging(max_runtime_s=30.0)
    swarm.run_for(20.0)
    swarm.kill(0)
    swarm.run_for(2.0)
    swarm.lead("0" * 32, 1)
    assert 30.0 <= ran_s(swarm.finish(limit_s=20)) < 30.1


def test_a_leader_that_does_not_know_the_ring_s_time_ends_nothing_until_it_does() -> None:
    swarm = hanging(max_runtime_s=30.0)
    swarm.run_for(20.0)
    limit = RuntimeLimit(30.0)
    assert limit.due_at == inf
    limit.go_on(swarm.record().began_at_s, 0.0)
    assert limit.due_at == swarm.record().began_at_s + 30.0
    limit.go_on(swarm.record().began_at_s, -5.0)  # a correction moves nothing any more
    assert limit.due_at == swarm.record().began_at_s + 30.0


@pytest.mark.slow
def test_a_job_that_ends_in_time_is_left_alone_and_so_is_one_without_a_limit() -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(max_runtime_s=30.0))
    swarm.commit()
    endless = hanging()
    endless.run_for(HOUR_S / 2)
    assert endless.record().status is JobStatus.RUNNING
    assert endless.leader().next_deadline() < inf
    assert node(0) in endless.peers
