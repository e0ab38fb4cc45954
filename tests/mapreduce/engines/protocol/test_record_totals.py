"""What a record counts, and what is left of one that is near its limit when its job ends."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.change_kinds import (
    AddEvents,
    Cancel,
    Change,
    Commit,
    CommitTasks,
    Fail,
    Finish,
    Lost,
    LostTask,
    MoveTargets,
    OpenStage,
)
from mapreduce.engines.protocol.messages import AttemptResult
from mapreduce.engines.protocol.outcome import EventRecord, Failure, JobStatus, StageKind
from tests.mapreduce.engines.protocol.test_record import REDUCES, A, B, C, led, maps, then


def commit(task: int, stage: int = 0, *, is_result: bool = False) -> CommitTasks:
    """A task wins whose every number is another one."""
    one = Commit(
        task=task,
        attempt=100 + task,
        worker=A,
        replica_bytes=4,
        result=AttemptResult(
            size_bytes=1, records=2, spilled_bytes=8, bad_records=16, cpu_ms=32, retried_calls=5
        ),
    )
    return CommitTasks(
        stage=stage,
        commits=(one,),
        is_result=is_result,
        attempts=64,
        failed_attempts=128,
        speculated=256,
        peers_lost=512,
    )


def test_numbers_of_winners_and_of_leaders_add_up() -> None:
    totals = then(led(maps(tasks=2)), commit(0), commit(1), commit(1)).totals
    assert (totals.replica_bytes, totals.spilled_bytes, totals.bad_records, totals.cpu_ms) == (8, 16, 32, 64)
    assert totals.retried_calls == 10
    leaders = (totals.attempts, totals.failed_attempts, totals.speculated, totals.peers_lost)
    assert leaders == (3 * 64, 3 * 128, 3 * 256, 3 * 512)


def test_what_maps_give_is_shuffled_and_what_the_last_stage_gives_is_the_output() -> None:
    record = then(led(maps(tasks=1)), commit(0), REDUCES, commit(0, 1), commit(1, 1, is_result=True))
    totals = record.totals
    assert (totals.shuffle_bytes, totals.output_bytes, totals.output_records) == (1, 1, 2)
    assert (totals.map_tasks, totals.reduce_tasks) == (1, 2)
    map_only = then(led(maps(tasks=1)), commit(0, is_result=True)).totals
    assert (map_only.shuffle_bytes, map_only.output_bytes) == (0, 1)


def test_what_runs_again_is_counted_by_its_kind() -> None:
    record = then(led(maps(tasks=1)), commit(0), REDUCES, commit(0, 1))
    for stage in (0, 1):
        record = then(record, Lost(stage=stage, tasks=(LostTask(task=0, attempt=100),)))
    assert (record.totals.maps_run_again, record.totals.parts_run_again) == (1, 1)
    assert record.stage == 0


def test_a_job_begins_to_run_with_its_first_stage() -> None:
    opened = [OpenStage(stage=n, kind=StageKind.MAP, tasks=0, partitions=0, at_s=5.0 + n) for n in (0, 1)]
    assert led().began_at_s == 0.0
    assert led(*opened).began_at_s == 5.0


@pytest.mark.parametrize(
    "change",
    [
        MoveTargets(stage=1, lists=((0, (C,)),)),
        MoveTargets(stage=0, lists=((2, (A,)),)),
        Lost(stage=1, tasks=(LostTask(task=0, attempt=100),)),
        Lost(stage=0, tasks=(LostTask(task=3, attempt=100), LostTask(task=-1, attempt=100))),
        Finish(stages=1, at_s=1.0),
        OpenStage(stage=2, kind=StageKind.MAP, tasks=1, partitions=1),
        OpenStage(stage=0, kind=StageKind.MAP, tasks=1, partitions=1),
    ],
    ids=["no stage", "no list", "no stage lost", "no task", "not complete", "too early", "open already"],
)
def test_a_change_that_fits_nothing_changes_nothing(change: Change) -> None:
    record = then(led(maps()), commit(0))
    assert then(record, change).stages == record.stages
    assert then(record, change).status is JobStatus.RUNNING


@pytest.mark.parametrize(
    "end",
    [
        Fail(failure=Failure(kind="Error", message="x"), at_s=9.0, is_bare=True),
        Cancel(by="b", at_s=9.0, is_bare=True),
    ],
)
def test_a_bare_end_keeps_the_reason_and_the_totals_alone(end: Fail | Cancel) -> None:
    event = EventRecord(at_s=1.0, kind="came", node=B, text="is here")
    record = then(led(maps()), commit(0), AddEvents(events=(event,)), end)
    assert (record.stages, record.nodes, record.counters, record.events, record.left_out) == (
        (),
        (),
        {},
        (),
        (),
    )
    assert record.failure is not None
    assert record.ended_at_s == 9.0
    assert record.totals.attempts == 64
