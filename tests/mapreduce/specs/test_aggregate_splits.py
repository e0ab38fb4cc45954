"""An aggregate on columns gets few large splits, unless something could notice that."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from mapreduce import Job, Parquet, batch, steps
from mapreduce.inputs.planning import Source
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.specs.step_inputs import splits_of

MIB = 1 << 20
SUM = steps.sum("n", "key", reader=Parquet())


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
        steps.sum("n", "key", reader=Parquet(), plain=True),
        steps.sum("n", "key", reader=Parquet(), mapper=batch("arrow")(lambda table: table)),
        steps.distinct("key", reader=Parquet()),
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
