"""A full peer is a last resort for tasks, and gives back those that it has no room for."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.effects import Stalled
from mapreduce.engines.protocol.failures import INPUT_GONE, NO_ROOM, blame_disk
from mapreduce.engines.protocol.outcome import Failure, FailureKind, JobStatus, StageKind
from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.disks import IS_FULL
from mapreduce.engines.ring.replicas.eligibility import HAS_META
from mapreduce.engines.ring.replicas.placement import FULL
from mapreduce.errors import Cause
from tests.mapreduce.fake_swarm import FakeSwarm, node, output_of, plan, plan_with, step

MARK = (FULL, "1")
GPU = (HAS_META, "gpu=1")
NEEDS_GPU = plan_with(plan(), step("main", 3, partitions=1, needs={"gpu": 1}))
INPUT_REFUSED = Failure(kind=INPUT_GONE, message=f"x cannot be fetched: {NO_ROOM}", cause=Cause.NO_ROOM)
WRITE_REFUSED = blame_disk(Failure(kind=FailureKind.ENVIRONMENT_FAILED, message="No space left on device"))

CACHE_REFUSED = Failure(kind="JobError", message="in any words", cause=Cause.NO_ROOM)


def swarm_whose_only_gpu_is_on_a_full_peer() -> FakeSwarm:
    swarm = FakeSwarm(3)
    swarm.change(2, meta=(MARK, GPU))
    return swarm


def maps_on(swarm: FakeSwarm, number: int) -> int:
    return [peer for _, peer in swarm.runs(StageKind.MAP)].count(node(number))


@pytest.mark.parametrize("mark", [MARK, (FAILING, "Input/output error")])
def test_a_peer_gets_no_tasks_until_it_has_room_again(mark: tuple[str, str]) -> None:
    swarm = FakeSwarm(3)
    swarm.change(2, meta=(mark,))
    swarm.submit(plan(tasks=80))
    swarm.run_until(lambda: swarm.done() >= 8)
    assert not maps_on(swarm, 2)
    swarm.change(2, meta=())
    swarm.commit()
    assert maps_on(swarm, 2)


def test_a_disk_that_fills_during_a_job_is_reported_once_and_no_task_runs_twice() -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(tasks=40))
    swarm.run_until(lambda: swarm.done() >= 1)
    for meta in [(MARK,), (), (MARK,)]:
        swarm.change(2, meta=meta)
    swarm.commit()
    assert len(swarm.runs(StageKind.MAP)) == 40
    assert [line for line in swarm.events if IS_FULL in line] == [f"warning {node(2)}: {IS_FULL}"]


def test_a_job_warns_when_full_disks_leave_its_outputs_short_of_copies() -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(tasks=40))
    swarm.run_until(lambda: swarm.done() >= 1)
    for number in (1, 2):
        swarm.change(number, meta=(MARK,))
    swarm.commit()
    assert any("new outputs get only 1 of 2 copies" in line for line in swarm.events)


def test_a_full_peer_runs_what_no_other_peer_may() -> None:
    swarm = swarm_whose_only_gpu_is_on_a_full_peer()
    swarm.submit(NEEDS_GPU)
    swarm.commit()
    assert maps_on(swarm, 2) == 3


def test_a_task_that_only_a_full_peer_may_run_waits_for_room_and_says_so() -> None:
    swarm = swarm_whose_only_gpu_is_on_a_full_peer()
    swarm.outcome = lambda _order, _peer: INPUT_REFUSED
    swarm.submit(NEEDS_GPU)
    swarm.run_for(100.0)
    stalls = [event.text for event in swarm.announced if isinstance(event, Stalled)]
    assert f"the disk is full on {{{node(2)}}}" in stalls[-1]
    swarm.outcome = lambda order, _peer: output_of(order)
    swarm.change(2, meta=(GPU,))
    assert swarm.commit().totals.failed_attempts == 0


@pytest.mark.parametrize("failure", [INPUT_REFUSED, WRITE_REFUSED, CACHE_REFUSED])
def test_lack_of_room_costs_no_attempt_even_before_the_mark_arrives(failure: Failure) -> None:
    swarm = FakeSwarm(3)
    swarm.outcome = lambda order, peer: failure if peer == node(2) else output_of(order)
    swarm.submit(plan(tasks=12, max_attempts=1))
    assert swarm.commit().totals.failed_attempts == 0


@pytest.mark.parametrize("failure", [INPUT_REFUSED, WRITE_REFUSED, CACHE_REFUSED])
def test_a_task_that_fits_on_no_disk_fails_with_that_reason(failure: Failure) -> None:
    swarm = FakeSwarm(3)
    swarm.outcome = lambda _order, _peer: failure
    swarm.submit(plan(tasks=1))
    swarm.run_for(150.0)
    record = swarm.record()
    assert record.status is JobStatus.FAILED
    assert failure.message[-12:] in str(record.failure)


@pytest.mark.parametrize("failure", [WRITE_REFUSED, CACHE_REFUSED])
def test_a_task_returns_to_the_only_peer_with_room_although_it_has_failed_there(failure: Failure) -> None:
    swarm = FakeSwarm(2, slots=1)
    flaky = [Failure(kind=FailureKind.USER_CODE, message="once")]
    swarm.outcome = lambda order, peer: (
        failure if peer == node(1) else (flaky and flaky.pop()) or output_of(order)
    )
    swarm.submit(plan(tasks=1, max_attempts=2))
    assert swarm.commit().totals.failed_attempts == 1


def test_another_error_on_a_full_peer_is_not_blamed_on_its_disk() -> None:
    failure = Failure(kind=FailureKind.USER_CODE, message="ZeroDivisionError")
    assert blame_disk(failure) == failure
