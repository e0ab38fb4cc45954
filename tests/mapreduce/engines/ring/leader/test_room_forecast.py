"""A leader warns early of a job that may not fit, and never fails it for that."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import JobRecord, StageRecord, Winner, born
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.leader.room_forecast import RoomForecast, StoredInputs
from mapreduce.packing.specs.spec import JobPlan
from membership.view import Member, View
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan

VIEW = View.of([Member(node(number), f"host:{number}") for number in range(2)], 1, frozenset())
PLAN = plan(tasks=10)


def forecast_of(room_bytes: int, input_bytes: int = 0, job: JobPlan = PLAN) -> RoomForecast:
    forecast = RoomForecast(StageGraph(job), StoredInputs(input_bytes))
    for number in range(2):
        forecast.reported(node(number), room_bytes)
    return forecast


def mapped(tasks: int, size_bytes: int = 100) -> JobRecord:
    winners = (Winner(attempt=1, worker=0, size_bytes=size_bytes),) * tasks + (None,) * (10 - tasks)
    stage = StageRecord(kind=StageKind.MAP, tasks=10, partitions=2, winners=winners)
    return replace(born("a" * 32, "", 0.0), stage=0, stages=(stage,))


def test_the_warning_comes_once_after_the_first_tasks() -> None:
    forecast = forecast_of(900)
    assert [tasks for tasks in range(10) if forecast.warning(mapped(tasks), VIEW)] == [3]


def test_an_assumed_output_causes_no_warning_but_the_input_counts() -> None:
    assert not forecast_of(1_100).warning(mapped(3), VIEW)
    assert "4.2 KiB on each of 2 peers" in forecast_of(1_100, 1_000).warning(mapped(3), VIEW)


def test_an_input_that_cannot_fit_is_warned_of_before_any_task() -> None:
    assert "With 0 of" in forecast_of(900, 1_000).warning(mapped(0), VIEW)


def test_large_first_splits_cause_no_warning() -> None:
    (step,) = PLAN.steps
    splits = (*[replace(split, size_bytes=10_000) for split in step.splits[:3]], *step.splits[3:])
    job = replace(PLAN, steps=(replace(step, splits=splits),))
    assert not forecast_of(400, job=job).warning(mapped(3), VIEW)


def test_refused_outputs_show_the_size_if_no_task_is_committed() -> None:
    assert "result of 10.0 MiB" in forecast_of(900).need(mapped(0), VIEW, 2 << 20)


def test_a_failure_that_the_sizes_do_not_explain_says_so() -> None:
    assert "even spread" in forecast_of(10_000).need(mapped(3), VIEW, 100)
    assert "even spread" not in forecast_of(900).need(mapped(3), VIEW, 100)


@pytest.mark.parametrize(("room_bytes", "warnings"), [(100, 1), (10_000, 0)])
def test_a_job_that_is_warned_still_finishes(room_bytes: int, warnings: int) -> None:
    swarm = FakeSwarm(3)
    swarm.duration = lambda _order, _peer: 1.0
    swarm.submit(plan(tasks=30))
    swarm.run_for(0.5)
    for peer in swarm.peers.values():
        peer.worker.on_free_bytes(room_bytes)
    assert sum("may not fit" in event.text for event in swarm.commit().events) == warnings
