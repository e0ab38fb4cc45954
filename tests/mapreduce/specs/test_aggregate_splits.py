"""An aggregate on columns gets few large splits, and Parquet smaller last ones, where that is free."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from mapreduce import Csv, Job, Parquet, batch, steps
from mapreduce.inputs.planning import Source
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.specs.step_inputs import splits_of

MIB = 1 << 20
SUM = steps.sum("n", "key", reader=Csv(multiline=False))


def files(folder: Path, count: int, size_bytes: int) -> list[Source]:
    """Return files of holes, which take no room."""
    for number in range(count):
        with open(folder / f"{number}", "wb") as file:
            file.truncate(size_bytes)
    return [
        Source(path=f"{folder}/{n}", name=f"{n}", size_bytes=size_bytes, splittable=True)
        for n in range(count)
    ]


def tasks(job: Job, sources: list[Source], split_bytes: int = DEFAULT_SPLIT_BYTES) -> int:
    splits = splits_of(job, job.steps[job.last_step], sources, split_bytes)
    assert sum(split.size_bytes for split in splits) == sum(source.size_bytes for source in sources)
    return len(splits)


@pytest.mark.parametrize(
    ("count", "size_mib", "expected"), [(1, 128, 4), (1, 1024, 8), (64, 16, 8), (1, 8192, 32)]
)
def test_a_large_input_has_8_tasks_of_up_to_256_mib(
    tmp_path: Path, count: int, size_mib: int, expected: int
) -> None:
    assert tasks(SUM, files(tmp_path, count, size_mib * MIB)) == expected


@pytest.mark.parametrize(
    "job",
    [
        steps.sum("n", "key", reader=Csv(multiline=False), plain=True),
        steps.sum("n", "key", reader=Parquet(), mapper=batch("arrow")(lambda table: table)),
        steps.distinct("key", reader=Csv(multiline=False)),
        Job(steps=SUM.steps, task_timeout_s=1),
        Job(lambda row: [(row["key"], 1)], reader=Parquet()),
    ],
    ids=["plain", "mapper", "distinct", "timeout", "pairs"],
)
def test_other_steps_keep_the_default(tmp_path: Path, job: Job) -> None:
    assert tasks(job, files(tmp_path, 1, 2048 * MIB)) == 64


def test_a_chosen_split_size_stays(tmp_path: Path) -> None:
    assert tasks(SUM, files(tmp_path, 1, 2048 * MIB), 16 * MIB) == 128


def test_a_file_of_which_only_the_beginning_is_here_keeps_the_default(tmp_path: Path) -> None:
    (head,) = files(tmp_path, 1, 100)
    assert tasks(SUM, [replace(head, size_bytes=2048 * MIB)]) == 64


@pytest.mark.parametrize(
    ("size_mib", "expected_mib"),
    [(30, [30]), (128, [32, 32, 16, 16, 16, 16]), (104, [32, 32, 16, 16, 8]), (4096, [256] * 14 + [128] * 4)],
)
def test_the_last_two_splits_of_parquet_are_halved_if_they_are_large(
    tmp_path: Path, size_mib: int, expected_mib: list[int]
) -> None:
    job = steps.sum("n", "key", reader=Parquet())
    splits = splits_of(job, job.steps[job.last_step], files(tmp_path, 1, size_mib * MIB), DEFAULT_SPLIT_BYTES)
    assert [(split.end - split.start) / MIB for split in splits] == expected_mib
    assert all(one.end == following.start for one, following in pairwise(splits))


def test_whole_parquet_files_and_those_on_the_ring_are_not_halved(tmp_path: Path) -> None:
    job = steps.sum("n", "key", reader=Parquet())
    assert tasks(job, files(tmp_path, 2, 30 * MIB)) == 2
    (head,) = files(tmp_path, 1, 100)
    assert tasks(job, [replace(head, size_bytes=128 * MIB)]) == 4
