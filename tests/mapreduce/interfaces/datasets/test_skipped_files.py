"""Tasks skip the files in folders that `where=` rules out, and no result shows it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import fsspec
import pytest
import ringreduce as rr

from tests.mapreduce.extensions.backends.test_direct_parts import files_at
from tests.mapreduce.interfaces.datasets.nights import replace, rows_of
from tests.mapreduce.interfaces.datasets.test_partition_by import out as out  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.usefixtures("inline")

DAYS = {day: [{"n": day}, {"n": -day}] for day in range(1, 7)}
THIRD = [("day", "==", 3)]


@pytest.fixture
def read_days(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The folders of the files that tasks read."""
    found = set()
    batches_with = rr.Parquet.batches_with

    def noting(reader: Any, split: Any, *more: Any, **options: Any) -> Any:
        found.add(split.name.split("/")[-2])
        return batches_with(reader, split, *more, **options)

    monkeypatch.setattr(rr.Parquet, "batches_with", noting)
    return found


def write_days(table: str) -> None:
    replace(rows_of(DAYS), table)
    replace(rr.items([{"day": 5, "n": 0.5, "rare": "x"}, {"day": None, "n": 1.5}]), table)


def check_same_table(table: str, where: Any) -> None:
    some, every = (rr.read_parquet(table, where=where, trust_folders=trust) for trust in (None, False))
    assert some.to_arrow() == every.to_arrow()
    assert some.collect() == every.collect()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("types", "trust", "days"),
    [({}, None, "13"), (None, True, "13"), (None, None, "123456"), ({}, False, "123456")],
)
def test_recorded_and_trusted_folders_are_skipped(
    out: str, types: Any, trust: bool | None, days: str, read_days: set[str]
) -> None:
    rows_of(DAYS).write_parquet(out, partition_by="day", folder_types=types)
    if types is None:  # as other programs name their files
        system, root = fsspec.core.url_to_fs(out)
        for part in system.glob(f"{root}/*/part-*"):
            system.mv(part, part.replace(".by-int", ""))
    replace(rr.read_parquet(out, where=THIRD, trust_folders=trust), "copy")
    assert read_days == {f"day={day}" for day in days}
    assert rr.read_parquet("copy").count() == 2


@pytest.mark.slow
@pytest.mark.parametrize("where", [THIRD, [("day", "in", [])], [("day", "!=", 5), ("n", ">", 2)]])
def test_the_columns_and_types_of_other_days_stay(where: Any) -> None:
    write_days("out")
    check_same_table("out", where)


def test_a_stored_column_goes_before_a_trusted_folder() -> None:
    for day in (1, 2):
        rr.items([{"day": 3}]).write_parquet(f"out/day={day}")
    assert rr.read_parquet("out", where=THIRD, trust_folders=True).count() == 2


@pytest.mark.slow
def test_parts_and_dealt_rows_stay() -> None:
    def results(trust: bool | None) -> Any:
        rows = rr.read_parquet("out", where=THIRD, trust_folders=trust)
        kept = rows.keep()
        kept.count()
        rows.write_parquet(f"{trust}/plain")
        kept.map(dict).write_json(f"{trust}/kept")
        return files_at(str(Path(str(trust)).absolute())), rows.repartition(2).collect()

    replace(rows_of(DAYS), "out")
    assert results(None) == results(False)


def test_a_function_that_asks_for_its_task_gets_the_same_one() -> None:
    def tasks(trust: bool | None) -> list[str]:
        return (
            rr.read_parquet("out", where=THIRD, trust_folders=trust).map(lambda _: rr.task.task_id).collect()
        )

    replace(rows_of(DAYS), "out")
    assert tasks(None) == tasks(False)
