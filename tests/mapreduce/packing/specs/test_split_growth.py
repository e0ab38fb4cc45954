"""Default splits grow where a job would have too many tasks, and no result of a smaller job changes."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from msgspec import structs

from mapreduce import Job, Step, Text, identity, task
from mapreduce.engines.local import job_run
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import StageRecord, Winner
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.leader.openings import warnings_of
from mapreduce.errors import UsageError
from mapreduce.packing.specs.batch_splits import packed_for_batches
from mapreduce.packing.specs.spec import JobCode, JobPlan
from mapreduce.packing.specs.spec_building import spec_of
from mapreduce.packing.specs.step_inputs import sample_splits
from mapreduce.plan import DEFAULT_SPLIT_BYTES, GROWN_TASKS, MAX_TASKS, Split, joined_pieces, sampled
from mapreduce.records.inputs.split_planning import InputSource, outline_splits
from mapreduce.records.inputs.stretches import LazySplits
from p2p.messages.leader_worker import MAX_RECORD_BYTES, pack_record
from tests.mapreduce.conftest import Place
from tests.mapreduce.engines.protocol.test_record import led

MIB, GIB = 1 << 20, 1 << 30


def keyed(line: str) -> Any:
    yield line, 1


SHUFFLE = Job(keyed, identity)
TWO_SHUFFLES = Job(
    steps={
        "a": Step(mapper=keyed, reducer=identity),
        "b": Step(mapper=identity, reducer=identity, after=("a",)),
    }
)


def files(count: int, size_bytes: int, *, splittable: bool = True) -> list[InputSource]:
    names = [f"s3://bkt/{number}" for number in range(count)]
    return [InputSource(path=name, name=name, size_bytes=size_bytes, splittable=splittable) for name in names]


def plan_of(job: Job, sources: list[InputSource], **options: Any) -> JobPlan:
    return spec_of(job, JobCode(job=b"", files={}, file=None, digest=""), sources, options).plan


def finished(parts: int, part_bytes: int, split_bytes: int) -> StageRecord:
    cuts = (*range(0, part_bytes, split_bytes), part_bytes)
    winner = Winner(
        attempt=1 << 24,
        worker=0,
        digest=bytes(16),
        size_bytes=part_bytes,
        records=MIB,
        cuts=cuts,
        places=(0, 1, 2),
    )
    return StageRecord(kind=StageKind.MAP, tasks=parts, partitions=1, winners=(winner,) * parts)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "size_bytes", "splittable"),
    [(600, GIB, True), (1, 10**12, True), (8_200, 36 * MIB, True), (16_400, 20 * MIB, False)],
)
def test_a_ring_takes_an_input_with_too_many_default_splits(
    count: int, size_bytes: int, splittable: bool
) -> None:
    (step,) = plan_of(SHUFFLE, files(count, size_bytes, splittable=splittable)).steps
    assert GROWN_TASKS // 4 < len(step.splits) <= GROWN_TASKS
    assert sum(split.size_bytes for split in step.splits) == count * size_bytes


@pytest.mark.slow
def test_splits_that_fit_stay() -> None:
    plan = plan_of(SHUFFLE, files(512, GIB))
    assert (len(plan.steps[0].splits), plan.split_bytes) == (MAX_TASKS, DEFAULT_SPLIT_BYTES)


def test_a_chosen_split_size_stays() -> None:
    with pytest.raises(UsageError, match="--split-size"):
        plan_of(SHUFFLE, files(300, GIB), split_bytes=16 * MIB)


def test_splits_grow_for_many_partitions() -> None:
    assert len(plan_of(SHUFFLE, files(200, GIB), partitions=16_000).steps[0].splits) == 3_200


def test_two_inputs_of_a_join_count_together() -> None:
    steps = {
        "a": Step(mapper=keyed),
        "b": Step(mapper=keyed),
        "both": Step(mapper=identity, reducer=identity, after=("a", "b")),
    }
    assert sum(len(step.splits) for step in plan_of(Job(steps=steps), files(300, GIB)).steps) <= GROWN_TASKS


@pytest.mark.slow
def test_the_record_holds_two_steps_that_convert_a_terabyte_to_three() -> None:
    plan = plan_of(Job(keyed), files(1_024, GIB))
    splits = plan.steps[0].splits
    stage = finished(len(splits), 3 * splits[0].size_bytes, plan.split_bytes)
    assert len(pack_record(structs.replace(led(), stages=(stage, stage)))) < MAX_RECORD_BYTES


def test_the_most_parts_need_no_warning() -> None:
    assert warnings_of(plan_of(Job(keyed), files(512, GIB)), 3) == []


def test_a_ring_joins_the_pieces_of_parts_that_have_outgrown_their_input() -> None:
    plan = plan_of(TWO_SHUFFLES, files(200, GIB, splittable=False))
    record = structs.replace(led(), stages=(finished(256, 4 * GIB, plan.split_bytes),) * 2)
    graph = StageGraph(plan)
    pieces: Any = graph.inputs_of(record, graph[2])
    borders = list(pairwise(range(0, 4 * GIB + 1, 256 * MIB)))
    assert [(one.part, one.start, one.end) for one in pieces] == [
        (n, *at) for n in range(256) for at in borders
    ]


def test_pieces_are_not_joined_across_parts_or_with_a_second_reading() -> None:
    pieces = [Split(name, name, at, at + 1) for name in "aab" for at in range(3)]
    assert [(first.start, last.end) for first, last in joined_pieces(pieces, 1)] == [(0, 3)] * 3


def test_without_a_ring_splits_stay_and_a_warning_names_the_option(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = place.lines(*(f"{number:099}" for number in range(800)))
    monkeypatch.setattr(job_run, "MAX_TASKS", 4)
    monkeypatch.setattr(job_run, "DEFAULT_SPLIT_BYTES", 10_000)
    job = Job(lambda _: [(task.task_id, 1)], lambda name, ones: [(name, sum(ones))])
    told: list[str] = []
    with job.run(path, split_bytes=10_000, inline=True, on_message=told.append) as result:
        assert len(dict(result)) == 8
    [warning] = told
    assert "8 map tasks" in warning
    assert "--split-size" in warning


def test_a_sort_finds_its_samples_without_listing_all_splits() -> None:
    (step,) = SHUFFLE.steps.values()
    samples = sampled(sample_splits(SHUFFLE, step, files(1, 32 << 40)))
    assert [(one.start, one.size_bytes) for one in samples] == [(number << 40, MIB) for number in range(32)]


def test_lazy_splits_are_full_ranges_and_a_remainder() -> None:
    for size_bytes in range(130):
        starts = [0, *range(20, size_bytes - 2, 20)]
        splits = LazySplits(outline_splits(files(2, size_bytes), Text(), 20, is_stable=False))
        assert [(one.start, one.end) for one in splits] == 2 * list(pairwise([*starts, size_bytes]))
        assert splits[:] == list(splits)


def test_batches_across_files_count_each_split_of_a_stretch() -> None:
    outline = outline_splits(
        [*files(1, 20 * GIB), *files(9, 10)[1:]], Text(), DEFAULT_SPLIT_BYTES, is_stable=False
    )
    lazy, listed = (
        packed_for_batches(one, Text(), 2, is_stable=False) for one in (outline, LazySplits(outline))
    )
    assert list(LazySplits(lazy)) == listed
