"""`partition_by` writes Hive's folders, from which pyarrow, DuckDB and we read the same rows."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal
from operator import itemgetter
from pathlib import Path
from typing import Any

import fsspec
import pytest
import ringreduce as rr

from mapreduce.errors import JobError, OutputError
from mapreduce.interfaces.datasets import partition_by
from mapreduce.records.columns import partitioned
from mapreduce.records.outputs import file_plans, sections
from tests.mapreduce.extensions.backends.test_direct_parts import files_at

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.usefixtures("inline")

NULL = "__HIVE_DEFAULT_PARTITION__"
FORMATS = ("parquet", "csv", "json")
ODD = [
    None,
    "",
    "..",
    "../../x",
    "/",
    "a=b",
    "%",
    "%41",
    "01",
    "1",
    " x ",
    "NULL",
    "é",
    "\0\n",
    "a+b&c",
    "[*?]",
]
KINDS: dict[type, tuple[list[Any], Any, str]] = {
    int: ([0, -1, 2**63 - 1], pa.int64(), "BIGINT"),
    float: ([1.0, -1.5, 1e300, 1e-7, float("inf")], pa.float64(), "DOUBLE"),
    bool: ([True, False], pa.bool_(), "BOOLEAN"),
    date: ([date(2026, 1, 2), date(1, 1, 1)], pa.date32(), "DATE"),
    datetime: ([datetime(2026, 1, 2), datetime(2026, 1, 2, 3, 4, 5, 6)], pa.timestamp("us"), "TIMESTAMP"),
    Decimal: ([Decimal("1.50"), Decimal("-0.01")], pa.decimal128(9, 2), "DECIMAL(9,2)"),
}


@pytest.fixture(params=["directory", "url"])
def out(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    yield str(tmp_path / "out") if request.param == "directory" else "memory://store/out"
    fsspec.filesystem("memory").store.clear()
    fsspec.filesystem("memory").pseudo_dirs[:] = [""]


def write(rows: Any, form: str, path: str = "out", **options: Any) -> dict[str, bytes]:
    getattr(rows, f"write_{form}")(path, **{"partition_by": "day", "overwrite": True, **options})
    return {name: data for name, data in files_at(path).items() if name != "_SUCCESS"}


def days(*values: Any) -> Any:
    return rr.items([{"day": day, "n": n} for n, day in enumerate(values)], per_task=2)


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize("seed", range(12))
def test_generated_tables_make_the_round_trip(seed: int, form: str) -> None:
    duckdb = pytest.importorskip("duckdb")
    arrow = pytest.importorskip("pyarrow.dataset")
    draw = random.Random(seed)
    kind = list(KINDS)[seed % len(KINDS)]
    values, of_arrow, of_duckdb = KINDS[kind]
    letters = [*map(chr, range(33, 65)), *"a\\^_{}|~\t\x7f\x85\u202e日😀"]
    texts = ODD + ["".join(draw.choices(letters, k=5)) for _ in range(12)]
    rows = [
        {"n": n, "text": draw.choice(["a,b", 'q"', "é"]), "k": k, "v": draw.choice([None, *values])}
        for n, k in enumerate(texts * 2)
    ]
    source = rr.items(rows, per_task=draw.randint(5, 30))
    if seed >= len(KINDS):
        source.write_parquet("tables")
        source = rr.read_parquet("tables")
    write(source, form, partition_by=["k", "v"])

    types = {"folder_types" if form == "parquet" else "types": {"k": str, "v": kind}}
    parsed = pa.string() if kind is Decimal else of_arrow  # pyarrow parses no decimals in folder names
    folders = arrow.partitioning(pa.schema({"k": pa.string(), "v": parsed}), flavor="hive")
    table = arrow.dataset("out", format=form, partitioning=folders).to_table()
    options = f"hive_types={{k: 'VARCHAR', v: '{of_duckdb}'}}"
    if form == "csv":  # DuckDB guesses the dialect from the first file, which may have no quotes
        options += """, quote='"', escape='"'"""
    query = duckdb.sql(f"FROM read_{form}('out/*/*/part-*', {options})")
    found = {
        "ours": getattr(rr, f"read_{form}")("out", **types).collect(),
        "pyarrow": table.set_column(3, "v", table["v"].cast(of_arrow)).to_pylist(),
        "DuckDB": [dict(zip(query.columns, row, strict=True)) for row in query.fetchall()],
    }
    for reader, read in found.items():
        assert sorted(read, key=itemgetter("n")) == rows, reader


@pytest.mark.slow
def test_odd_values_stay_inside_the_output_and_come_back(out: str) -> None:
    assert all(name.count("/") == 1 for name in write(days(*ODD, NULL), "parquet", out))
    read = rr.read_parquet(out, folder_types={"day": str}).collect()
    assert [row["day"] for row in sorted(read, key=itemgetter("n"))] == [*ODD, NULL]


@pytest.mark.parametrize(
    ("value", "text", "warning"),
    [
        (None, NULL, ""),
        ("\"#%'*/:=?\\{[]^\x7f\n", "%22%23%25%27%2A%2F%3A%3D%3F%5C%7B%5B%5D%5E%7F%0A", ""),
        ("É }+,", "É }+,", ""),
        (datetime(2026, 1, 2, 3), "2026-01-02 03%3A00%3A00", ""),
        (True, "true", ""),
        (float("nan"), "NaN", "replace it with None"),
        ("", "", "Spark"),
        (NULL, f"%5F{NULL[1:]}", "pyarrow"),
        ("01", "01", ""),
    ],
)
def test_names_are_those_of_hive(
    value: Any, text: str, warning: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    told: list[str] = []
    monkeypatch.setattr(partition_by, "warn", lambda text, **_: told.append(text))
    section, _ = partition_by.FolderOfRow(("k",), as_pair=True, types=(None,))({"k": value})
    assert section.partition("/")[0] == f"k={text}"
    assert warning in told[0] if warning else not told


def test_a_whole_number_beside_floats_gets_the_folder_of_a_float() -> None:
    assert {name.partition("/")[0] for name in write(days(1, 1.5, 1, 2), "parquet")} == {
        "day=1.0",
        "day=1.5",
        "day=2.0",
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "value", "columns", "message"),
    [
        ("json", "/" * 90, "day", "longer than 255"),
        ("json", [1], "day", "cannot name a folder"),
        ("json", b"\xff", "day", "cannot name a folder"),
        ("json", 1, "dya", "no column 'dya'.*'day'"),
        ("json", 1, "_day", "rename it"),
        ("json", 1, "../day", "rename it"),
        ("csv", 1, ["day", "n"], "names all columns"),
        ("parquet", 1, ["day", "n"], "names all columns"),
    ],
)
def test_a_mistake_is_named_and_leaves_nothing(form: str, value: Any, columns: Any, message: str) -> None:
    with pytest.raises(JobError, match=message):
        write(days(value), form, partition_by=columns)
    assert not list(Path().glob("*out*"))


@pytest.mark.parametrize("values", [(1, 2), (1, 1, 2)])
def test_too_many_folders_are_refused(values: tuple[int, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitioned, "MAX_FOLDERS", 1)
    with pytest.raises(JobError, match="more than 1 folders"):
        write(days(*values), "json")


def test_all_files_have_the_same_columns() -> None:
    rows = rr.items([{"day": 1}, {"day": 1, "a": 1}, {"day": 2, "b": "x\ny", "a": 0.5}], per_task=1)
    assert list(write(rows, "csv").values()) == [b"a,b\n,\n1,\n", b'a,b\n0.5,"x\ny"\n']
    assert list(write(rows.limit(2), "csv", header=False).values()) == [b'""\n1\n']
    parquet = pytest.importorskip("pyarrow.parquet")
    tables = [parquet.ParquetFile(f"out/{name}").read() for name in write(rows, "parquet")]
    assert tables[0].schema == tables[1].schema
    assert tables[0].to_pydict() == {"a": [None, 1.0], "b": [None, None]}


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMATS)
def test_the_files_do_not_depend_on_the_plan(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    rows = days(3, 1, 2, 1, 3, 1)
    expected = write(rows, form, compress="gzip")
    rows.write_parquet("tables")
    monkeypatch.setattr(sections, "SPILL_BYTES", 1)
    monkeypatch.setattr(file_plans, "BATCH_BYTES", 1)
    tables = rr.read_parquet("tables")
    for same in (rows.sort("n"), rows.keep(), tables, tables.sort("n")):
        assert write(same, form, compress="gzip") == expected


def test_a_large_folder_gets_several_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitioned.PartitionedOutput, "file_bytes", 4)
    assert write(days(1, 2, 1, 1, 2, 1), "csv") == {
        "day=1/part-00000.by-int": b"n\n0\n2\n3\n",
        "day=1/part-00001.by-int": b"n\n5\n",
        "day=2/part-00000.by-int": b"n\n1\n4\n",
    }


@pytest.mark.parametrize("form", FORMATS)
def test_an_output_is_rewritten_in_place_and_may_become_empty(form: str, out: str) -> None:
    read = getattr(rr, f"read_{form}")
    before = write(days(1, 2), form, out)
    assert write(read(out), form, out) == before
    assert write(days(1).filter(lambda _: False), form, out) == {}
    assert read(out).collect() == []


@pytest.mark.slow
def test_one_day_is_replaced_or_added_and_overwrite_removes_all(out: str) -> None:
    write(days(1, 2), "csv", out)
    for day in (2, 3):
        rr.items([{"n": 7}, {"n": 8}], per_task=1).write_csv(f"{out}/day={day}", overwrite=True)
    rows = rr.read_csv(out).collect()
    assert list(map(itemgetter("day", "n"), rows)) == [(1, 0), (2, 7), (2, 8), (3, 7), (3, 8)]
    assert list(write(days(2), "csv", out)) == ["day=2/part-00000.by-int"]
    assert len(fsspec.core.url_to_fs(out)[0].ls(out)) == 2
    assert not list(Path(out).parent.glob(".out*"))


@pytest.mark.parametrize("name", ["day=1/notes", "day=1/part-00007", "day=9/part-00000", "more/part-00000"])
def test_overwrite_removes_nothing_foreign(out: str, name: str) -> None:
    write(days(1), "json", out)
    with fsspec.open(f"{out}/{name}", "wb") as file:
        file.write(b"mine")
    before = files_at(out)
    with pytest.raises(OutputError, match="no job has written"):
        write(days(2), "json", out)
    if name != "day=1/part-00007":  # any output owns the parts directly in it
        with pytest.raises(OutputError, match="no job has written"):
            days(2).write_json(f"{out}/{os.path.dirname(name)}", overwrite=True)
    assert files_at(out) == before


def test_a_disk_that_ignores_case_merges_no_values(monkeypatch: pytest.MonkeyPatch) -> None:
    make = os.mkdir
    monkeypatch.setattr(os, "mkdir", lambda path, mode=0o777: make(str(path).replace("day=a", "day=A"), mode))
    with pytest.raises(OutputError, match="only in case"):
        write(days("a", "A"), "json")
    assert not list(Path().glob("*out*"))
