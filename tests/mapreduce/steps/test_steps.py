"""What the ready-made steps answer, on columns and in plain Python."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Csv, Job, JobError, JsonLines, Parquet, batch, steps
from mapreduce.records.columns.checks import runs_on_arrow
from mapreduce.steps.aggregates import SAMPLED_FROM_ROWS
from tests.mapreduce.records.columns.tables import rows

both_forms = pytest.mark.parametrize("plain", [False, True])
SALES = ["city,amount", "b,9", "a,1", "b,10", "c,", "a,1"]


def pairs(job: Job, inputs: Any = (), **options: Any) -> list[Any]:
    with job.run(inputs, inline=True, **options) as result:
        return list(result)


@both_forms
@pytest.mark.parametrize(
    ("step", "arguments", "expected", "of_nothing"),
    [
        (steps.count, (), [(None, 5)], [(None, 0)]),
        (steps.count, ("city",), [("a", 2), ("b", 2), ("c", 1)], []),
        (steps.sum, ("amount", "city"), [("a", 2.0), ("b", 19.0), ("c", None)], []),
        (steps.min, ("amount", "city"), [("a", 1.0), ("b", 9.0), ("c", None)], []),
        (steps.max, ("amount",), [(None, 10.0)], [(None, None)]),
        (steps.mean, ("amount",), [(None, 5.25)], [(None, None)]),
        (steps.distinct, ("city",), [("a", None), ("b", None), ("c", None)], []),
        (steps.top, (2, "amount"), [("b", 10.0), ("b", 9.0)], []),
    ],
)
def test_answers(plain: bool, step: Any, arguments: Any, expected: Any, of_nothing: Any) -> None:
    job = step(*arguments, reader=Csv(), plain=plain)
    assert runs_on_arrow(job, job.steps[job.last_step]) != plain
    assert repr(pairs(job, lines=SALES)) == repr(expected)
    assert pairs(job, lines=SALES[:1]) == pairs(job, lines=[]) == of_nothing


@both_forms
@pytest.mark.parametrize("how", ["inner", "left", "right", "outer"])
def test_a_join_of_parquet_and_csv_agrees_with_sql(tmp_path: Path, plain: bool, how: str) -> None:
    left, right = [(1, "a"), (1, "b"), (2, "c"), (None, "d")], [(1, "w"), (1, "x"), (3, "y"), (None, "z")]
    (tmp_path / "facts").mkdir()
    pq.write_table(pa.table(list(zip(*left, strict=True)), names=["k", "v"]), tmp_path / "facts" / "0")
    (tmp_path / "r.csv").write_text("k,v\n" + "".join(f"{k or ''},{v * 50}\n" for k, v in right))
    with closing(sqlite3.connect(":memory:")) as sql:
        sql.executescript("create table l(k, v); create table r(k, v)")
        sql.executemany("insert into l values (?, ?)", left)
        sql.executemany("insert into r values (?, ?)", [(k, v * 50) for k, v in right])
        lefts = Counter(sql.execute("select l.k, l.v, r.v from l left join r using (k)"))
        rights = Counter(sql.execute("select r.k, l.v, r.v from r left join l using (k)"))
    expected = {"inner": lefts & rights, "left": lefts, "right": rights, "outer": lefts | rights}[how]
    job = steps.join(
        "facts", "*.csv", "k", how=how, reader=Parquet(), right_reader=Csv(types={"k": int}), plain=plain
    )
    found = rows(job, tmp_path, partitions=5, split_bytes=100)
    assert Counter((row["k"], row["v"], row["v_right"]) for row in found) == expected


@pytest.mark.slow
@both_forms
def test_steps_pass_their_column_names_on(plain: bool) -> None:
    graph = {
        "rows": steps.as_step(steps.count("city", reader=Csv(), plain=plain)),
        "sums": steps.as_step(steps.sum("amount", "city", reader=Csv(), plain=plain)),
        "both": steps.as_step(steps.join("rows", "sums", "city", plain=plain), after=["rows", "sums"]),
    }
    job = Job(steps=graph).then(steps.top(1, "sum"))
    assert rows(job, lines=SALES, partitions=7) == [{"city": "b", "count": 2, "sum": 19.0}]


def test_python_values_keep_their_types() -> None:
    records = [("a", 2**70), ("a", 1), (("b", 1), 1), (("b", 1), 0.5), (1, 1), (1.0, 2)]
    expected = repr([(1, 3), ("a", 2**70 + 1), (("b", 1), 1.5)])
    assert repr(pairs(steps.sum("value", "key"), records=records)) == expected
    assert repr(pairs(Job(lambda pair: [pair]).then(steps.sum("value", "key")), records=records)) == expected


def test_a_mapper_may_reuse_its_dict() -> None:
    def words(line: str) -> Any:
        row = {}
        for row["word"] in line.split():
            yield row

    assert pairs(steps.count("word", mapper=words), lines="a b a") == [("a", 2), ("b", 1)]


@pytest.mark.slow
@both_forms
def test_only_the_final_sum_must_be_in_range(plain: bool) -> None:
    job = steps.sum("n", reader=Csv(types={"n": int}, multiline=False), plain=plain)
    most = 2**63 - 1
    assert pairs(job, lines=f"n\n{most}\n{most}\n{-most}", split_bytes=30) == [(None, most)]
    with pytest.raises(JobError, match="does not fit in 64 bits"):
        pairs(job, lines=f"n\n{most}\n1")
    job = steps.sum("n", reader=Csv(multiline=False), plain=plain)
    assert pairs(job, lines="n\n1e308\n1e308\n-1e308", split_bytes=12) == [(None, 1e308)]


@both_forms
def test_bad_rows_are_located_or_skipped(plain: bool) -> None:
    lines = [*SALES, "a,many"]
    with pytest.raises(JobError, match="line 7: 'many' in column 'amount' is not a valid float"):
        pairs(steps.sum("amount", reader=Csv(), plain=plain), lines=lines)
    job = steps.sum("amount", reader=Csv(), on_bad_record="skip:1", plain=plain)
    assert pairs(job, lines=lines) == [(None, 21.0)]


@both_forms
def test_mistakes_are_explained(tmp_path: Path, plain: bool) -> None:
    for name in "ab":
        (tmp_path / name).write_text(f"k,{name}\n1,x\n")
    options: Any = {"reader": Csv(), "plain": plain}
    for job, message in (
        (steps.count("kk", **options), "no column 'kk'"),
        (steps.count("k", plain=plain), "the columns are 'line'; to read a table, give a reader"),
        (steps.sum("line", plain=plain), "not numbers"),
        (steps.join("a", "c", "k", **options), "matches neither"),
        (steps.join("a", "b", "k", select="c", **options), "no column 'c'"),
        (steps.join("a", "b", "k", right_reader=Csv(types={"k": int}), **options), "give it one type"),
    ):
        with pytest.raises(JobError, match=message):
            pairs(job, tmp_path, partitions=3)


def test_a_join_blames_no_key_for_a_mistake_in_its_columns(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).write_text(f"k,{name}\n1,x\n")
    job = steps.join("a", "b", "k", reader=Csv(), right_reader=Csv(types={"k": int}), plain=True)
    with pytest.raises(JobError, match=r"task reduce-00000: join: .* give it one type"):
        pairs(job, tmp_path, partitions=1)


def test_a_json_field_may_be_missing_in_some_lines_but_not_in_all() -> None:
    lines = ['{"city": "a"}', '{"other": 1}']
    assert pairs(steps.count("city", reader=JsonLines()), lines=lines, split_bytes=9) == [(None, 1), ("a", 1)]
    with pytest.raises(JobError, match="did you mean 'city'"):
        pairs(steps.count("cty", reader=JsonLines()), lines=lines)


@pytest.mark.slow
def test_without_the_extra_steps_run_and_the_rest_names_it(tmp_path: Path) -> None:
    for name in ("pyarrow", "numpy"):
        (tmp_path / f"{name}.py").write_text("raise ImportError")
    script = f"""
from mapreduce import *
job = steps.sum("amount", "city", reader=Csv()).then(steps.top(1, "sum"))
result = job.run(lines={SALES}, workers=1)
print(list(result))
parquet = lambda: job.run(lines=[], output="out", out_format="parquet")
for needs in (result.to_arrow, Parquet, parquet, lambda: Job(batch("arrow")(lambda table: table))):
    try:
        needs()
    except JobError as error:
        print(str(error).rpartition(": ")[2])
"""
    environment = {**os.environ, "PYTHONPATH": f"{tmp_path}:{Path(__file__).parents[3]}"}
    printed = subprocess.check_output(
        [sys.executable, "-c", script], cwd=tmp_path, env=environment, text=True
    )
    assert printed.splitlines() == ["[('b', 19.0)]", *["pip install pyarrow numpy"] * 4]


def test_a_join_shuffles_only_the_selected_columns(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).write_text(f"k,v,note\n1,{name},{'x' * 50_000}\n")
    with steps.join("a", "b", "k", select=["k", "v_right"], reader=Csv()).run(
        tmp_path, inline=True
    ) as result:
        assert list(result) == [("1", "b")]
        assert result.report()["shuffle_bytes"] < 50_000


@both_forms
def test_a_declared_type_holds_for_another_spelling_of_its_column(plain: bool) -> None:
    job = steps.sum("unit_price", reader=Csv(types={"Unit Price": int}), plain=plain)
    assert pairs(job, lines=["Unit Price", str(2**53 + 1)]) == [(None, 2**53 + 1)]


@both_forms
@pytest.mark.parametrize("split_bytes", [2, 100])
def test_numbers_of_several_types_are_added_for_any_split_size(plain: bool, split_bytes: int) -> None:
    values = [2**60 + 1, 0.5, True, -(2**60)]
    mapper = batch("arrow")(
        lambda some: [pa.table({"v": [values[int(at)]]}) for at in some.to_pydict()["line"]]
    )
    job = steps.sum("v", mapper=mapper, plain=plain)
    assert pairs(job, lines=list("0123"), split_bytes=split_bytes) == [(None, 2.5)]


@both_forms
def test_a_join_refuses_nan_beside_a_null_key(tmp_path: Path, plain: bool) -> None:
    (tmp_path / "a").write_text("k,v\n,nan\n")
    (tmp_path / "b").write_text("k,v\n")
    with pytest.raises(JobError, match="NaN cannot be a key"):
        pairs(
            steps.join("a", "b", ["k", "v"], reader=Csv(types={"k": int, "v": float}), plain=plain), tmp_path
        )


@pytest.mark.parametrize("different", [10, SAMPLED_FROM_ROWS - 10])
def test_repeats_count_once_whether_they_are_frequent_or_rare(different: int) -> None:
    lines = [str(number % different) for number in range(SAMPLED_FROM_ROWS)]
    for job in (steps.count(distinct="line"), steps.distinct().then(steps.count())):
        assert pairs(job, lines=lines) == [(None, different)]


def test_a_step_takes_any_name_that_a_job_takes() -> None:
    job = steps.count(name="rows per city")
    assert (job.name, list(job.steps)) == ("rows per city", ["count"])
    assert list(steps.count(name="rows").steps) == ["rows"]
