"""Rows that are only passed on stay in the compiled core, which writes what Python would."""

from __future__ import annotations

from datetime import date
from random import Random

import pytest
import ringreduce as rr

from mapreduce.records import compiled
from mapreduce.records.shuffle.groups import Pile
from mapreduce.records.shuffle.map_output import MapOutput
from mapreduce.records.shuffle.partitioner import split_by_borders
from mapreduce.records.values.key_bytes import order_bytes
from mapreduce.tasks.attempts import attempt, attempt_output
from tests.mapreduce.map_task import Files
from tools.checks.core import fuzzing, stages
from tools.checks.core.data import Data

pytestmark = pytest.mark.skipif(compiled.core is None, reason=compiled.status)

PLAIN_ROWS = [
    "é\t",
    7,
    -0.5,
    None,
    ("a", 1),
    (None, "b"),
    ("c", None),
    [1, 2],
    (1, 2, 3),
    {"a": [("b", True)]},
]
OTHER_ROWS = [date(2000, 1, 1), "\udc80", 1 << 70, {1: 2}, ([1], 2), {3}]


@pytest.mark.slow
@pytest.mark.parametrize("check", [fuzzing.passing, fuzzing.dealing, stages.looping])
def test_generated_rows_give_the_same_results(check):
    for seed in range(25):
        fuzzing.compare(check, Data(Random(seed)).pairs()[:20])


def test_integers_that_are_no_float_get_the_same_keys():
    rng = Random(0)
    numbers = [
        rng.randrange(-1 << 63, 1 << 63) // step * step for step in (1, 100, 512, 10**15) for _ in range(50)
    ]
    fuzzing.compare(lambda some: list(map(order_bytes, some)), numbers)


def written(rows, folder, out_format, *, is_sorted):
    source = folder.with_suffix(".txt")
    source.write_text("".join(f"{number}\n" for number in range(3 * len(rows))))
    dataset = rr.read(source).map(lambda line: rows[int(line) % len(rows)])
    if is_sorted:
        dataset = dataset.sort(lambda row: (len(ascii(row)) % 4, 0.5), reverse=[True, False], partitions=2)
    with rr.session(inline=True):
        dataset.write(folder, out_format=out_format)
    return [path.read_bytes() for path in sorted(folder.glob("part-*"))]


@pytest.mark.parametrize("is_sorted", [False, True])
@pytest.mark.parametrize("out_format", ["lines", "jsonl"])
@pytest.mark.parametrize("others", [[], OTHER_ROWS], ids=["plain", "mixed"])
def test_only_rows_that_are_not_plain_need_python(others, out_format, is_sorted, tmp_path, monkeypatch):
    rows = PLAIN_ROWS + others
    with monkeypatch.context() as pure:
        pure.setattr(compiled, "core", None)
        expected = written(rows, tmp_path / "pure", out_format, is_sorted=is_sorted)
    monkeypatch.setattr(attempt, "CHUNK_PAIRS", 2)
    monkeypatch.setattr(attempt_output, "CHUNK_PAIRS", 2)
    if not others:
        monkeypatch.delattr(Pile, "add_pairs")
        monkeypatch.setattr("mapreduce.records.outputs.formats.encoder", lambda _: None)
    assert any(expected)
    assert written(rows, tmp_path / "compiled", out_format, is_sorted=is_sorted) == expected


@pytest.mark.parametrize("sorts_large_runs", [False, True])
def test_a_sort_spills_and_still_sorts_its_runs_for_an_older_reducer(sorts_large_runs):
    files = Files()
    output = MapOutput(
        partitions=2,
        splitter=split_by_borders([49], 2),
        grouped=False,
        combine=None,
        value_order=None,
        files=files,
        label="",
        spill_bytes=100,
        memory_is_short=lambda: False,
        chunk_pairs=10,
        sorts_large_runs=sorts_large_runs,
    )
    output.add(((number * 7 % 100, "row") for number in range(100)), lambda _: None)
    path, file = files.create()
    assert [(run.values, run.is_sorted) for run in output.finish(file, path)] == [(50, sorts_large_runs)] * 2
    assert len(output.spills.runs) > 1
