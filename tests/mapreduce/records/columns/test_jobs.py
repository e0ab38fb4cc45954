"""Mappers, combiners and reducers marked `@batch("arrow")`."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

import polars as pl
import pyarrow as pa
import pytest

from mapreduce import Csv, Job, JobError, Table, TotalOrder, batch, identity
from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.records.columns.blocks import write_block
from mapreduce.records.shuffle.run_format import DamagedRun, RunWriter, read_blocks
from tests.mapreduce.records.columns.tables import little_memory, parts, rows, unchanged

LINES = ["word,n", *(f"w{n * n % 23},{n}" for n in range(100))]
READER = Csv(types={"n": int}, multiline=False)


def pair(row: dict[str, Any]) -> Any:
    yield row["word"], row["n"]


def add(word: str, numbers: Any) -> Any:
    yield word, sum(numbers)


@batch("arrow")
def add_columns(table: Table) -> Any:
    return pl.DataFrame(table).group_by("word").agg(pl.col("n").sum())


@pytest.mark.slow
@pytest.mark.parametrize("partitioner", [None, TotalOrder(), lambda word, count: len(word) % count])
@pytest.mark.parametrize(
    "functions",
    [
        {"reducer": add_columns},
        {"mapper": unchanged, "combiner": add_columns, "reducer": add_columns},
        {"mapper": unchanged, "combiner": add, "reducer": add},
        {"mapper": lambda row: row, "reducer": add_columns},
        {"mapper": batch(lambda some: pl.DataFrame(list(map(dict, some)))), "reducer": add_columns},
    ],
)
def test_tables_give_the_parts_that_pairs_give(functions: dict[str, Any], partitioner: Any) -> None:
    shared = {"reader": READER, "partitions": 3, "partitioner": partitioner}
    expected = parts(Job(pair, add, **shared), lines=LINES)
    job = Job(**functions, key="word", **shared)
    assert parts(job, lines=LINES) == expected
    with little_memory():
        assert parts(job, lines=LINES, split_bytes=300) == expected


def test_a_reducer_gets_the_same_tables_of_whole_groups_in_any_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.records.columns.reduction.CALL_BYTES", 500)
    calls: list[Any] = []
    job = Job(
        reducer=batch("arrow")(lambda table: calls.append(table.to_pylist())), key="word", reader=READER
    )
    rows(job, lines=LINES)
    expected, calls[:] = calls[:], []
    with little_memory(), job.run(lines=LINES, split_bytes=300, inline=True) as result:
        assert result.report()["spilled_bytes"]
    assert calls == expected
    assert len(calls) > 3
    seen = [(row["word"], row["n"]) for call in calls for row in call]
    assert seen == sorted(seen)
    assert sum(len({row["word"] for row in call}) for call in calls) == len(dict(seen))


def test_steps_on_tables_and_on_pairs_follow_each_other() -> None:
    swapped = Job(lambda word, n: [(n, word)])
    job = (
        Job(reducer=add_columns, key="word", reader=READER)
        .then(swapped)
        .then(Job(reducer=identity, key="key"))
    )
    assert rows(job, lines="word,n\na,2\nb,1\na,3") == [{"key": 1, "value": "b"}, {"key": 5, "value": "a"}]


def giving(*given: Any) -> dict[str, Any]:
    """Return a job and an input whose line i becomes table i."""
    mapper = batch("arrow")(lambda table: [given[int(line)] for line in table.to_pydict()["line"]])
    return {"job": Job(mapper, identity, key="k", partitions=4), "lines": list(map(str, range(len(given))))}


def test_all_partitions_get_the_common_schema_of_all_splits() -> None:
    case = giving(
        pa.record_batch({"k": [None], "v": [None]}),
        pa.table({"k": pa.array([1], pa.int8()), "v": [1]}),
        pl.DataFrame({"s": pl.Series(["x"], dtype=pl.Categorical), "k": [2], "v": [2.5]}),
    )
    found = parts(**case)
    assert parts(**case, split_bytes=2) == found
    lines = sorted(b"".join(found.values()).splitlines())
    assert lines == [b"1\t[1.0, null]", b'2\t[2.5, "x"]', b"null\t[null, null]"]


@pytest.mark.slow
@pytest.mark.parametrize("split_bytes", [2, 100])
@pytest.mark.parametrize("other", [{"k": [b"1"]}, {"k": ["1"]}, {"k": [2], "v": [b"x"]}])
def test_types_that_do_not_mix_are_refused_for_any_split_size(other: Any, split_bytes: int) -> None:
    with pytest.raises(BadValue, match="give it one type"):
        parts(**giving(pa.table({"k": [1], "v": ["x"]}), pa.table(other)), split_bytes=split_bytes)


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (lambda: pa.table({"kk": [1]}), "did you mean 'kk'"),
        (lambda: pa.table({"k": [float("nan")]}), "NaN cannot be a key"),
        (lambda: pa.table({"k": [[1]]}), "has no order"),
        (lambda: pa.table([[1], [2]], names=["k", "k"]), "two columns named 'k'"),
        (lambda: pa.table({"k": pa.array([1], pa.duration("ns"))}), "no Python equivalent"),
        (lambda: pa.array([1]), "expected a table"),
        (lambda: {"k": [1]}, "must return a table"),
        (lambda: pl.LazyFrame({"k": [1]}), "collect"),
        (lambda: Table(pa.table({})).group_by, r"pyarrow\.table\(table\)"),
    ],
)
def test_a_wrong_result_is_explained(result: Any, message: str) -> None:
    with pytest.raises(JobError, match=message):
        parts(Job(batch("arrow")(lambda _: result()), identity, key="k"), lines="x")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"reducer": unchanged}, "key="),
        ({"reducer": unchanged, "key": 1}, "expected a column name"),
        ({"reducer": unchanged, "key": "k", "combiner": add}, "both combiner and reducer"),
        ({"reducer": unchanged, "key": "k", "sort_values": True}, "sort_values"),
        ({"reducer": batch("arrow")(lambda key, table: table), "key": "k"}, r"\(table\)"),
    ],
)
def test_a_wrong_job_is_refused_when_it_is_made(options: dict[str, Any], message: str) -> None:
    with pytest.raises(JobDefinitionError, match=message):
        Job(unchanged, **options)


@pytest.mark.parametrize("lines", [[], ["word,n"]])
def test_functions_are_not_called_without_rows(lines: list[str]) -> None:
    fails = batch("arrow")(lambda _: 1 / 0)
    for mapper in (fails, None):
        assert rows(Job(mapper, fails, combiner=fails, key="word", reader=READER), lines=lines) == []


def test_each_key_can_have_a_file(tmp_path: Path) -> None:
    job = Job(reducer=identity, key="word", reader=READER)
    job.run(lines="word,n\na,1\nb,2", output=tmp_path / "out", by_key=True, inline=True)
    assert (tmp_path / "out" / "b").read_text() == "b\t2\n"


def test_a_damaged_block_does_not_reach_arrow() -> None:
    file = io.BytesIO()
    writer = RunWriter(file)
    write_block(writer, pa.table({"v": [1], "k": ["intact"]}), ("k",))
    length = writer.finish()
    assert list(read_blocks(file, 0, length)) == [(["intact"], None, [1])]
    with pytest.raises(DamagedRun):
        list(read_blocks(io.BytesIO(file.getvalue().replace(b"intact", b"broken")), 0, length))
