"""Drafts, at a URL or in a directory, end as the bytes that two jobs write."""

from __future__ import annotations

import gzip
import random
from collections.abc import Callable, Iterator
from datetime import date
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr

from mapreduce.errors import BadValue, TaskFailed
from mapreduce.interfaces.datasets.running import csv_layouts
from mapreduce.interfaces.datasets.running.csv_layouts import takes_drafts
from mapreduce.interfaces.sessions.session import current_session
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.part_writing import write_part
from mapreduce.records.outputs.styles import Dialect, Style
from tests.mapreduce.interfaces.datasets.test_slices import on_slots
from tests.seeds import seeds

URL = "memory://drafts"
NAMES = ["a", "b", "", 'c,"\n', "=d", 7, "é;"]
VALUES = [None, None, "", 1, -2.5, True, "x", 'a"b', "1,2;3", "l\n\nm\r", "=1", "→", b"\xff", (1, "2")]
VALUES += [{"k": [None]}, date(2020, 1, 2), Decimal("1.50"), float("nan"), {2, 1}]


@pytest.fixture(autouse=True)
def inline() -> Iterator[None]:
    with rr.session(inline=True, on_message=str):
        yield
    fsspec.filesystem("memory").store.clear()


def files_at(output: str) -> dict[str, bytes]:
    system, path = fsspec.core.url_to_fs(output)
    return {name.removeprefix(f"{path}/"): system.cat_file(name) for name in system.find(path)}


def assert_same(write: Callable[[str], object], tmp_path: Path) -> None:
    write(URL)
    with patch.object(csv_layouts, "takes_drafts", return_value=False):
        write(str(tmp_path / "stored"))
    with patch.object(current_session(), "slots_for_slices", return_value=16):  # slices have drafts too
        write(str(tmp_path / "out"))
    assert files_at(URL) == files_at(str(tmp_path / "out")) == files_at(str(tmp_path / "stored"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(40))
def test_any_rows_get_the_same_bytes(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    names = rng.sample(NAMES, seed % 4)

    def row() -> dict[Any, Any]:
        return {name: rng.choice(VALUES) for name in rng.sample(names, rng.randint(0, len(names)))}

    tasks = [[row()] * rng.choice([0, 0, 600]) + [row() for _ in range(rng.randrange(4))] for _ in range(3)]
    rows = rr.items(tasks).flat_map(list)
    compress = rng.choice([None, "gzip", "zstd"])
    options: Any = {"delimiter": rng.choice(",;→"), "escape_formulas": rng.random() < 0.7}
    if rng.random() < 0.3:
        assert_same(lambda path: rows.write(path, out_format="csv", compress=compress), tmp_path)
    else:
        assert_same(lambda path: rows.write_csv(path, compress=compress, **options), tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(20))
def test_slices_with_different_columns_make_the_part_of_their_split(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    names = rng.sample(NAMES, seed % 4)
    results = [
        [{name: rng.choice(VALUES) for name in rng.sample(names, rng.randint(0, len(names)))}]
        * rng.randrange(3)
        for _ in range(8)
    ]
    for name in "ab":
        lines = b"".join(b"%d\n" % rng.randrange(8) for _ in range(4))
        (tmp_path / f"{name}.gz").write_bytes(gzip.compress(lines))  # plain text would get splits instead
    rows = rr.read(tmp_path / "*.gz").flat_map(lambda line: results[int(line)], divisible=True)
    out_format = rng.choice(["csv", "csv-header", ""])

    def write(path: str) -> None:
        rows.write(path, out_format=out_format) if out_format else rows.write_csv(path, delimiter=";")

    assert_same(write, tmp_path)
    with on_slots(16) as session:
        write(str(tmp_path / "again"))
    [report] = session.reports
    assert (report["map_tasks"], report["reduce_tasks"]) == (8, 0)
    assert len(list((tmp_path / "again").glob("part-*"))) <= 2


def ragged(table: Any) -> Iterator[Any]:
    table = pa.table(table)
    first = table["n"][0].as_py()
    if first:
        yield table.select(["s"]).slice(0, first % 3)
    if first > 2:
        yield table


PLANS: dict[str, Callable[[Any], Any]] = {
    "tables": lambda rows: rows,
    "one column": lambda rows: rows.select("s"),
    "no rows": lambda rows: rows.filter(lambda row: False),
    "ragged tables": lambda rows: rows.map_tables(ragged),
    "sorted": lambda rows: rows.map(dict).sort("n"),
    "spread": lambda rows: rows.map(dict).repartition(9),
    "behind a shuffle": lambda rows: rows.map(dict).repartition(3).map(lambda row: {row["n"]: 1}),
    "pairs": lambda rows: rows.map(lambda row: (row["n"] % 2, 1)).group(lambda key, _: [(key, 1), {"x": 2}]),
    "summary": lambda rows: rows.map(dict).aggregate({"total": ("sum", "n")}, by="s"),
    "limited": lambda rows: rows.limit(4).limit(3),
    "looked up": lambda rows: rows.join(rr.items([{"n": 1, "t": 2}]), on="n", broadcast=True),
    "union": lambda rows: rows.union(rows.map(lambda row: row["n"])),
    "behind a keep": lambda rows: rows.map(dict).repartition(2).keep().map(dict),
}


@pytest.mark.slow
@pytest.mark.parametrize("delimiter", ",\t")
@pytest.mark.parametrize("plan", PLANS)
def test_any_plan_gets_the_same_parts(plan: str, delimiter: str, tmp_path: Path) -> None:
    rows = [{"n": n, "s": text} for n, text in enumerate(["a", None, "", "b,\t", "=c"])]
    rr.items(rows).map(dict).write_parquet(tmp_path / "in")
    with rr.session(inline=True, split_bytes=900, on_message=str):
        tables = rr.read_parquet(tmp_path / "in")
        assert_same(lambda path: PLANS[plan](tables).write_csv(path, delimiter=delimiter), tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("columns", "options"), [("ns", {"delimiter": "\t"}), ("ns", {"escape_formulas": False}), ("s", {})]
)
def test_a_table_beyond_a_split_gets_the_same_parts(columns: str, options: Any, tmp_path: Path) -> None:
    pq.write_table(pa.table({"n": range(30), "s": ["x" * 50_000] * 30}), tmp_path / "in")
    with rr.session(inline=True, split_bytes=200_000):
        tables = rr.read_parquet(tmp_path / "in").select(*columns)
        assert_same(lambda path: tables.write_csv(path, **options), tmp_path)
    assert "part-00001" in files_at(URL)


@pytest.mark.slow
def test_one_column_that_only_the_job_learns_gets_the_same_parts(tmp_path: Path) -> None:
    pq.write_table(pa.table({"n": range(30), "s": ["x" * 50_000] * 30}), tmp_path / "in")
    with rr.session(inline=True, split_bytes=200_000):
        tables = rr.read_parquet(tmp_path / "in").map_tables(lambda table: [pa.table(table).select(["s"])])
        assert_same(tables.write_csv, tmp_path)
    assert "part-00001" in files_at(URL)


def test_selecting_several_columns_behind_a_function_needs_one_job(tmp_path: Path) -> None:
    pq.write_table(pa.table({"n": [1], "s": ["x"]}), tmp_path / "in")
    with rr.session(inline=True) as session:
        rr.read_parquet(tmp_path / "in").map_tables(lambda table: [table]).select("n", "s").write_csv(URL)
        assert len(session.reports) == 1


def test_rows_that_another_engine_keeps_here_are_announced(tmp_path: Path) -> None:
    pq.write_table(pa.table({"n": [1], "s": ["x"]}), tmp_path / "in")
    tables = rr.read_parquet(tmp_path / "in")
    told: list[str] = []
    engine = SimpleNamespace(is_local=False, outlives_client=False)
    session: Any = SimpleNamespace(engine=engine, tell=told.append, pickled=False, options={}, optimizes=True)
    tabs = Dialect(True, True, True, "\t")
    assert takes_drafts(session, tables._node, "s3://b/out", tabs._replace(delimiter=","))
    assert takes_drafts(session, tables.map(dict)._node, "s3://b/out", tabs)
    assert not takes_drafts(session, tables._node, "s3://b/out", tabs)
    [warning] = told
    assert "s3://b/out pass through this machine" in warning


def test_python_rows_need_one_job_with_any_delimiter() -> None:
    with rr.session(inline=True) as session:
        rr.items([1]).map(lambda n: {"n": n}).write_csv(URL, delimiter="\t")
        assert len(session.reports) == 1


def test_user_code_sees_each_row_once_and_no_job_stores_them() -> None:
    seen: list[int] = []
    with rr.session(inline=True) as session:
        rr.items([1, 2]).map(lambda n: seen.append(n) or {f"c{n}": n}).write_csv(URL)
        assert (seen, len(session.reports)) == ([1, 2], 1)
    assert files_at(URL)["part-00001"] == b"c1,c2\n,2\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("row", "pickled", "error"),
    [
        ({1: 1, "1": 2}, True, BadValue),
        ({"a": object()}, True, TaskFailed),
        ({"a": object()}, False, BadValue),
        ({"a": {1: 1, "1": 2}}, False, TaskFailed),
    ],
)
def test_an_unwritable_row_fails_as_in_a_directory_and_leaves_nothing(
    row: Any, pickled: bool, error: type[Exception], tmp_path: Path
) -> None:
    for output in (tmp_path / "out", URL):
        with rr.session(inline=True, pickled=pickled), pytest.raises(error):
            rr.items([0]).map(lambda _: row).write_csv(output)
    assert files_at(URL) == {}


@pytest.mark.parametrize("slots", [1, 16])
def test_too_many_keys_are_refused_however_the_rows_are_cut(
    slots: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mapreduce.records.columns.plain_rows.MAX_OPTIONAL_COLUMNS", 4)
    (tmp_path / "in").write_text("a\nb\n")
    rows = rr.read(tmp_path / "in").flat_map(lambda line: [{line * n: 1} for n in (1, 2, 3)], divisible=True)
    with on_slots(slots), pytest.raises(BadValue, match="4 different keys"):
        rows.write_csv(tmp_path / "out")


def test_the_error_shows_the_unwritable_row(tmp_path: Path) -> None:
    with pytest.raises(TaskFailed, match=r"the row {'c': 1j, 'n': 1} cannot be written as CSV"):
        rr.items([0]).flat_map(lambda _: [{"n": 0}, {"n": 1, "c": 1j}, {"n": 2}]).write_csv(tmp_path / "out")


@pytest.mark.parametrize("has_header", [True, False])
@pytest.mark.parametrize("row", [{}, {"a": None}, {"a": 1, "b": 2}])
def test_a_final_part_that_is_published_again_stays(row: Any, has_header: bool, tmp_path: Path) -> None:
    style = Style(str(Dialect(has_header, True, True, ",")))

    def published(write: Callable[[Any], object]) -> bytes:
        place = destination_of(tmp_path / "out", style, overwrite=True)
        place.prepare()
        with open(place.attempt_path(0, 1), "wb") as file:
            write(file)
        place.commit(0, 1)
        place.finish()
        return (tmp_path / "out/part-00000").read_bytes()

    final = published(lambda file: write_part(str(style), file, [(None, row)] * 2))
    assert published(lambda file: file.write(final)) == final
