"""Parquet files on a server stay unopened if trusted folders rule them out, and no output shows it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import fsspec
import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.columns import of_parquet
from mapreduce.interfaces.datasets.sources.ruled_out import skippable
from mapreduce.records.inputs import remote
from mapreduce.system.warning_lines import forget_warnings

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")

URL = "memory://ruled-out"
TABLES: dict[str, Callable[[int], dict[str, Any]]] = {
    "alike": lambda day: {"v": [day, 1], "tags": [["a"], []]},
    "a new column": lambda day: {"v": [day]} | ({"w": ["x"]} if day > 4 else {}),
    "a wider type": lambda day: {"v": [day + 0.5 if day > 4 else day]},
    "all store the column": lambda day: {"v": [day], "day": [2]},
    "some store the column": lambda day: {"v": [day]} | ({"day": [2]} if day in (1, 6) else {}),
}
WRITES: dict[str, Callable[[Any, Path], None]] = {
    "parquet": lambda rows, out: rows.write_parquet(out),
    "csv": lambda rows, out: rows.write_csv(out),
    "sorted": lambda rows, out: rows.sort("v").write_parquet(out),
    "mapped": lambda rows, out: rows.map(dict).write_json(out),
}


@pytest.fixture(autouse=True)
def small_sample(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(of_parquet, "SAMPLE_FILES", 3)
    with rr.session(inline=True):
        yield
    fsspec.filesystem("memory").rm(URL, recursive=True)


def write_days(kind: str) -> None:
    for day in range(7):
        with fsspec.open(f"{URL}/day={day}/a.parquet", "wb") as file:
            pq.write_table(pa.table(TABLES[kind](day)), file)


@pytest.mark.parametrize("split_bytes", [1 << 20, 300])
def test_only_the_sample_and_the_wanted_day_are_opened(
    split_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_days("alike")
    opened, open_remote = [], remote.open_remote
    monkeypatch.setattr(remote, "open_remote", lambda url, name: opened.append(url) or open_remote(url, name))
    with rr.session(inline=True, split_bytes=split_bytes):
        assert rr.read_parquet(URL, where=[("day", "==", 2)], trust_folders=True).count() == 2
    assert list(dict.fromkeys(opened)) == [f"{URL}/day={day}/a.parquet" for day in (0, 3, 6, 2)]


@pytest.mark.parametrize("kind", TABLES)
@pytest.mark.parametrize("day", [2, pytest.param(99, marks=pytest.mark.slow)])
@pytest.mark.parametrize("split_bytes", [1 << 20, pytest.param(300, marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "write", ["parquet", *(pytest.param(name, marks=pytest.mark.slow) for name in list(WRITES)[1:])]
)
def test_the_parts_are_those_of_opening_every_file(
    kind: str, day: int, split_bytes: int, write: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def parts(out: Path) -> dict[str, bytes]:
        with rr.session(inline=True, split_bytes=split_bytes):
            WRITES[write](rr.read_parquet(URL, where=[("day", "==", day)], trust_folders=True), out)
        return {part.name: part.read_bytes() for part in out.glob("part-*")}

    write_days(kind)
    found = parts(tmp_path / "some")
    monkeypatch.setattr(of_parquet, "_sampled_schemas", lambda *_: ())
    assert found == parts(tmp_path / "all")


def test_by_default_the_values_of_an_unsampled_file_go_before_its_folder() -> None:
    write_days("alike")
    with fsspec.open(f"{URL}/day=1/a.parquet", "wb") as file:
        pq.write_table(pa.table({"v": [9], "day": [2]}), file)
    assert [row["v"] for row in rr.read_parquet(URL, where=[("day", "==", 2)]).collect()] == [9, 2, 1]


def test_by_default_a_file_that_only_the_job_lists_is_opened(monkeypatch: pytest.MonkeyPatch) -> None:
    write_days("alike")
    monkeypatch.setattr(of_parquet, "SAMPLE_FILES", 7)
    with fsspec.open(f"{URL}/day=1/_late.parquet", "wb") as file:
        pq.write_table(pa.table({"v": [9], "day": [2]}), file)
    with rr.session(inline=True, hidden=True):
        assert [row["v"] for row in rr.read_parquet(URL, where=[("day", "==", 2)]).collect()] == [9, 2, 1]


@pytest.mark.parametrize(
    ("operator", "trust_folders", "warnings"), [("==", None, 1), ("!=", None, 0), ("==", False, 0)]
)
def test_opening_many_ruled_out_files_gives_one_warning(
    operator: str,
    trust_folders: bool | None,
    warnings: int,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    write_days("alike")
    forget_warnings()
    monkeypatch.setattr(of_parquet, "MANY_FILES", 4)
    for day in (2, 3):
        rr.read_parquet(URL, where=[("day", operator, day)], trust_folders=trust_folders).count()
    assert capfd.readouterr().err.count("trust_folders=True") == warnings


@pytest.mark.parametrize(("trust_folders", "skipped"), [(None, 1), (False, 0)])
def test_our_own_folders_are_trusted_unless_the_user_forbids_it(trust_folders, skipped) -> None:
    rr.items([{"day": 1, "v": 1}, {"day": 2, "v": 2}]).write_parquet(URL, partition_by="day")
    names = fsspec.filesystem("memory").glob(f"{URL}/day=*/*.parquet")
    reader = rr.Parquet(where=[("day", "==", 2)], trust_folders=trust_folders)
    assert len(skippable(reader, names)) == skipped
