"""The columns of a table's folders come back with their types, and rows that do not fit it are refused."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, date, datetime, time
from decimal import Decimal
from operator import itemgetter
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.errors import JobError
from mapreduce.system.warning_lines import forget_warnings
from tests.mapreduce.extensions.backends.test_direct_parts import files_at

pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")

Said = Callable[[], str]
FORMATS = ("parquet", "csv", "json")
FIRST, SECOND = "2026-03-01", "2026-03-02"
VALUES = [FIRST, "03", False, 1.0, 2**62, date(2026, 1, 2), datetime(2026, 1, 2, 3), Decimal("1.50")]


@pytest.fixture
def said(capsys: pytest.CaptureFixture[str]) -> Said:
    forget_warnings()
    return lambda: capsys.readouterr().err


def write(*days: Any, form: str = "parquet", n: Any = 1, **options: Any) -> None:
    rows = rr.items([{"day": day, "n": n} for day in days])
    getattr(rows, f"write_{form}")("table", partition_by="day", **options)


def night(*days: Any, **options: Any) -> None:
    write(*days, replace_partitions=True, **options)


def forget_types() -> None:
    """Make the table one of 0.14."""
    for part in list(Path("table").rglob("*.by-*")):
        part.rename(part.with_name("part-00000.parquet"))
    Path("table/_SUCCESS").write_text(re.sub(r"\.by-\w+", "", Path("table/_SUCCESS").read_text()))


def days_in(form: str = "parquet", path: str = "table") -> list[Any]:
    return [row["day"] for row in getattr(rr, f"read_{form}")(path).collect()]


def assert_refused(message: str, *days: Any, **options: Any) -> None:
    before = files_at("table")
    with pytest.raises(JobError, match=message):
        night(*days, **options)
    assert files_at("table") == before


@pytest.mark.parametrize("form", FORMATS)
def test_each_type_comes_back(form: str, said: Said) -> None:
    folders = {f"k{at}": value for at, value in enumerate(VALUES)}
    rows = [{"n": 0, **folders}, {"n": 1, **dict.fromkeys(folders)}]
    getattr(rr.items(rows), f"write_{form}")("table", partition_by=list(folders), folder_types={})
    read = getattr(rr, f"read_{form}")("table")
    assert repr(sorted(read.select(*rows[0]).collect(), key=itemgetter("n"))) == repr(rows)
    sums = read.aggregate({"n": ("sum", "n")}, by=list(folders)).collect()
    assert sorted(sums, key=itemgetter("n")) == rows
    assert not said()


def test_a_glob_a_condition_and_a_job_see_the_type_and_a_readers_own_wins() -> None:
    write(FIRST, SECOND, folder_types={"day": str})
    assert days_in(path="table/day=*2/*.parquet") == [SECOND]
    assert rr.read_parquet("table", where=[("day", "==", FIRST)]).count() == 1
    job = rr.Job(mapper=lambda row: [(row["day"], 1)], reader=rr.Parquet())
    assert [day for day, _ in job.run("table", inline=True)] == [FIRST, SECOND]
    assert rr.read_parquet("table", folder_types={"day": date}).collect()[0]["day"] == date(2026, 3, 1)


@pytest.mark.parametrize("form", ["csv", "json"])
def test_a_record_adds_no_column_to_rows_that_did_not_ask_for_it(form: str) -> None:
    write(FIRST, form=form, folder_types={"day": str})
    rows = getattr(rr, f"read_{form}")("table", folder_columns=False)
    assert rows.union(rows.select("day")).collect() == [{"n": 1}, {"day": FIRST}]


def test_a_declared_type_converts_the_values() -> None:
    write("03", 3, 3.0, folder_types={"day": int})
    assert set(files_at("table")) == {"_SUCCESS", "day=3/part-00000.by-int.parquet"}


@pytest.mark.parametrize(
    ("days", "types", "message"),
    [
        ([1, "1"], {}, "both int and str"),
        ([1.5], {"day": int}, "cannot hold as int"),
        ([2**63], {}, "cannot hold as int"),
        ([1], {"dya": int}, "no column 'dya'"),
        ([1], {"day": list}, "choose from"),
    ],
)
def test_values_without_one_readable_type_are_refused(days: list[Any], types: Any, message: str) -> None:
    with pytest.raises(JobError, match=message):
        write(*days, folder_types=types)


@pytest.mark.parametrize("value", [time(3), datetime(2026, 1, 2, tzinfo=UTC)], ids=str)
def test_a_type_that_cannot_be_recorded_warns(value: Any, said: Said) -> None:
    write(value, folder_types={})
    assert "in folder_types=" in said()


def test_a_table_records_its_types_unasked_and_one_without_a_record_is_guessed(said: Said) -> None:
    write(FIRST, SECOND)
    assert days_in() == [FIRST, SECOND]
    assert not said()
    forget_types()
    assert days_in() == [date(2026, 3, 1), date(2026, 3, 2)]


def test_a_rewrite_in_place_keeps_the_record() -> None:
    write("03", folder_types={"day": str})
    rr.read_parquet("table").write_parquet("table", partition_by="day", overwrite=True)
    assert days_in() == ["03"]


@pytest.mark.parametrize("form", FORMATS)
def test_a_folder_without_a_record_takes_the_type_of_the_others(form: str) -> None:
    write(FIRST, form=form, folder_types={"day": str})
    getattr(rr.items([{"n": 1}]), f"write_{form}")(f"table/day={SECOND}")
    assert days_in(form) == [FIRST, SECOND]
    counts = getattr(rr, f"read_{form}")("table").aggregate({"n": "count"}, by="day").collect()
    assert {row["day"] for row in counts} == {FIRST, SECOND}


@pytest.mark.parametrize(
    ("folder", "rows", "by", "warning"),
    [
        ("day=01", [{"n": 1}], None, "table/day=01 and table/day=1 name one value"),
        ("day=2", [{"day": 2, "n": 1}], "day", "a second level of day= folders"),
        ("day=2", [{"day": "2", "n": 1}], None, "store column 'day' as text"),
        ("day=2", [{"n": 1}] * 8, None, "8 small parts"),
        ("day=2", [{"day": 2, "n": 1}], None, ""),
    ],
)
def test_slips_in_writing_one_folder_warn(folder: str, rows: Any, by: Any, warning: str, said: Said) -> None:
    write(1)
    rr.items(rows, per_task=1).map(dict).write_parquet(f"table/{folder}", partition_by=by)
    assert warning in said() if warning else not said()


def test_the_hint_for_mode_names_the_safe_option_first() -> None:
    with pytest.raises(TypeError, match=r"replace_partitions=True.*overwrite=True to delete"):
        write(1, mode="append")


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMATS)
def test_the_first_night_with_a_value_sets_the_type(form: str, said: Said) -> None:
    for days in ([], [None], ["03"], ["3", "x"]):
        night(*days, form=form)
    assert set(days_in(form)) == {None, "03", "3", "x"}
    assert not said()
    assert_refused("write with folder_types={'day': str}", 4, form=form)
    night(4, form=form, folder_types={"day": str})
    assert "4" in days_in(form)


@pytest.mark.slow
def test_an_older_table_gets_a_record_once_the_guess_would_be_wrong(said: Said) -> None:
    write(FIRST)
    forget_types()
    night(date(2026, 3, 2))
    assert days_in() == [date(2026, 3, 1), date(2026, 3, 2)]
    assert_refused("no valid int", 3)
    night(SECOND)
    night("unknown")
    assert days_in() == [FIRST, SECOND, "unknown"]
    assert not said()


def test_a_night_does_not_spell_a_value_in_a_second_way() -> None:
    write("01")
    forget_types()
    assert_refused("has that value in day=01", 1)
    assert_refused("has that value in day=01", "1")
    night("01")
    assert days_in() == ["01"]


def test_a_night_fits_files_that_store_their_folders_column() -> None:
    rr.items([{"day": FIRST, "n": 1}]).write_parquet(f"table/day={FIRST}")
    assert_refused("write with folder_types={'day': str}", date(2026, 3, 2))
    night(SECOND)
    assert days_in() == [FIRST, SECOND]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"), [(1, "x"), ("x", 1.5), (1.5, "x"), (2**60, 1.5), (1.5, 2**60), ([1], ["x"])]
)
def test_a_night_whose_types_do_not_mix_with_an_earlier_day_changes_nothing(old: Any, new: Any) -> None:
    night(0, n=old)
    night(*range(1, 11), n=None)
    assert_refused("column 'n'", 10, 11, n=new)
    night(*range(11), n=new)  # no day with the old type stays


@pytest.mark.parametrize(("old", "new"), [(1, None), (1.5, 2), ("x", float("nan")), ([1], [])])
def test_a_night_takes_the_tables_types(old: Any, new: Any, said: Said) -> None:
    night(1, n=old)
    night(2, n=new)
    assert len({pq.read_schema(part) for part in Path("table").rglob("*.parquet")}) == 1
    assert not said()


@pytest.mark.parametrize(
    ("old", "new", "warns"), [(1, 1.5, True), (float("nan"), "x", False), (None, 1, False)]
)
def test_a_night_may_widen_a_column(old: Any, new: Any, warns: bool, said: Said) -> None:
    night(1, n=old)
    night(2, n=new)
    assert ("int64 in the table, and double in the new rows" in said()) == warns
    assert rr.read_parquet("table").to_arrow()["n"][1].as_py() == new


@pytest.mark.parametrize("form", FORMATS)
def test_a_night_in_another_format_is_refused(form: str) -> None:
    night(1, form=form, compress="zstd")
    for other in sorted(set(FORMATS) - {form}):
        assert_refused(f"use write_{form}", 2, form=other)


def test_a_night_with_another_delimiter_is_refused() -> None:
    options = {"partition_by": "day", "replace_partitions": True}
    rr.items([{"day": 1, "a": 1, "b": 2}]).write_csv("table", **options)
    with pytest.raises(JobError, match="delimiter="):
        rr.items([{"day": 2, "a": 1, "b": 2}]).write_csv("table", delimiter=";", **options)


def test_new_folders_do_not_replace_a_column_that_was_not_read() -> None:
    night(1, form="json")
    with pytest.raises(JobError, match="would lose the column 'day'"):
        rr.read_json("table", folder_columns=False).map(dict).write_json(
            "table", partition_by="n", overwrite=True
        )
