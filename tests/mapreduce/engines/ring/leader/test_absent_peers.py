"""What is stored on an awaited peer is not lost (G19)."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from mapreduce.engines.protocol.effects import Stalled
from mapreduce.engines.protocol.outcome import Failure, FailureKind, JobStatus, StageKind
from mapreduce.engines.ring.leader.absent_peers import NOBODY_ABSENT, Absent
from mapreduce.errors import Cause
from mapreduce.packing.specs.spec import InputSplit
from tests.mapreduce.fake_swarm import FakeSwarm, node, output_of, plan, plan_with, step

JOB = "0" * 32
AWAY = (1, 2, 3)
AWAITED = Absent(awaited=frozenset(map(node, AWAY)))
NO_BLOCK = Failure(kind=FailureKind.ENVIRONMENT_FAILED, message="no block", cause=Cause.BLOCK_LOST)


@dataclass(frozen=True)
class BlocksOf:
    name: str

    def hold_up(self, split: InputSplit | None) -> bool:
        return split is not None and split.name == self.name


def away(split: str) -> Absent:
    return Absent(holders=frozenset([node(7)]), blocks=BlocksOf(split))


def cut_power(swarm: FakeSwarm) -> None:
    for number in AWAY:
        swarm.kill(number)
    swarm.absent = AWAITED
    swarm.run_for(20.0)


def cut_in_stage(stage: int, replicas: int = 2) -> FakeSwarm:
    swarm = FakeSwarm(4, slots=1)
    swarm.submit(plan(tasks=12, partitions=24, replicas=replicas))
    swarm.run_until(lambda: swarm.done(stage) >= 4)
    cut_power(swarm)
    return swarm


def last_stall(swarm: FakeSwarm) -> str:
    return [event.text for event in swarm.announced if isinstance(event, Stalled)][-1]


@pytest.mark.guarantee
@pytest.mark.parametrize("stage", [0, 1])
def test_no_output_is_revoked_while_its_holders_are_awaited(stage: int) -> None:
    swarm = cut_in_stage(stage)
    assert swarm.done() == 12, "the other tasks go on"
    assert all(words in last_stall(swarm) for words in (*AWAITED.awaited, "forget-absent"))
    for number in AWAY:
        swarm.restart(number)
    totals = swarm.commit().totals
    assert (totals.maps_run_again, totals.parts_run_again, totals.failed_attempts) == (0, 0, 0)


def test_outputs_are_computed_again_when_the_wait_ends() -> None:
    swarm = cut_in_stage(0)
    swarm.absent = NOBODY_ABSENT
    assert swarm.commit(limit_s=15).totals.maps_run_again


def test_one_lost_machine_costs_no_wait() -> None:
    swarm = FakeSwarm(4, slots=1)
    swarm.submit(plan(tasks=12))
    swarm.run_until(lambda: swarm.done() >= 4)
    swarm.kill(3, disk=False)
    swarm.absent = Absent(awaited=frozenset([node(3)]))
    swarm.commit(limit_s=3)


def test_a_job_with_one_replica_computes_lost_outputs_at_once() -> None:
    assert cut_in_stage(0, replicas=1).record().status is JobStatus.COMMITTED


@pytest.mark.parametrize("changes_leader", [False, True])
def test_a_job_does_not_finish_while_only_absent_peers_hold_a_part(*, changes_leader: bool) -> None:
    swarm = FakeSwarm(4, slots=1)
    swarm.submit(plan_with(plan(), step("main", 16, map_only=True)))
    swarm.run_until(lambda: swarm.done() >= 8)
    cut_power(swarm)
    if changes_leader:
        swarm.lead(JOB, 0)
        swarm.run_for(10.0)
    assert (swarm.done(), swarm.record().status) == (16, JobStatus.RUNNING)
    swarm.absent = NOBODY_ABSENT
    swarm.commit()
    assert all(swarm.holders(0, task) for task in range(16))


def test_only_the_tasks_whose_blocks_are_away_wait() -> None:
    swarm = FakeSwarm(2)
    swarm.absent = away("main/1")
    swarm.submit(plan(tasks=4))
    swarm.run_for(3.0)
    assert sorted(task for task, _ in swarm.runs(StageKind.MAP)) == [0, 2, 3]
    assert node(7) in last_stall(swarm)
    swarm.absent = NOBODY_ABSENT
    swarm.commit(limit_s=3)
    assert last_stall(swarm) == ""


def test_a_task_that_reads_beyond_its_split_uses_no_attempt_until_no_holder_may_return() -> None:
    swarm = FakeSwarm(2)
    swarm.absent = away("another")
    swarm.outcome = lambda *_: NO_BLOCK
    swarm.submit(plan(tasks=1, max_attempts=1))
    swarm.run_for(10.0)
    assert (len(swarm.runs(StageKind.MAP)), swarm.record().status) == (1, JobStatus.RUNNING)
    swarm.absent = NOBODY_ABSENT
    assert swarm.finish(limit_s=3).status is JobStatus.FAILED


def test_an_attempt_that_gives_up_just_as_the_holder_returns_does_not_count() -> None:
    swarm = FakeSwarm(1)
    swarm.task_s = 4.0
    swarm.absent = away("another")
    swarm.outcome = lambda order, _: NO_BLOCK if swarm.now < 105 else output_of(order)
    swarm.submit(plan(tasks=1, max_attempts=1))
    swarm.run_for(2.0)
    swarm.absent = NOBODY_ABSENT
    swarm.commit()


@pytest.mark.parametrize("kind", [FailureKind.INPUT_GONE, FailureKind.INPUT_NOT_HERE])
def test_tries_for_a_file_or_a_part_count_only_after_the_wait(kind: FailureKind) -> None:
    swarm = FakeSwarm(1, retry_s=0.1)
    swarm.absent = AWAITED
    swarm.outcome = lambda *_: Failure(kind=kind, message="not here")
    swarm.submit(plan(tasks=1))
    swarm.run_until(lambda: len(swarm.runs(StageKind.MAP)) > 61)
    swarm.absent = NOBODY_ABSENT
    assert swarm.finish().status is JobStatus.FAILED
