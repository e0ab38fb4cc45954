"""Dates stay as they are typed, and compare by value or not at all. Words for a gap among them are None."""

from __future__ import annotations

import json
import random
from datetime import UTC, date, datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.readers.field_samples import FieldSample
from mapreduce.records.readers.text_order import AsText, ByValue, Order, Refused, order_of

DAYS = ("31/01/2026", "05/12/2026", "01/02/2025")


def days(form: str, *fields: str | None, **options: Any) -> rr.Dataset[Any]:
    rows = [{"id": at, "day": field} for at, field in enumerate(fields)]
    if form == "csv":
        Path("a.csv").write_text("id,day\n" + "".join(f'{row["id"]},"{row["day"] or ""}"\n' for row in rows))
        return rr.read_csv("a.csv", **options)
    Path(f"a.{form}").write_text(json.dumps(rows) if form == "json" else "\n".join(map(json.dumps, rows)))
    return rr.read_json(f"a.{form}", **options)


def order(*fields: str, is_whole: bool = True) -> Order | None:
    sample = FieldSample(is_whole=is_whole)
    sample.add(fields)
    return order_of([sample])


@pytest.mark.parametrize(
    "spelling",
    [
        *(
            "%Y-%m-%d",
            "%Y/%m/%d %H:%M",
            "%Y-%-m-%-d",
            "%Y-%m-%d %-H:%M",
            "%Y-%m-%d %I:%M %p",
            "%Y-%m",
            "%m/%Y",
            "%Y年%-m月%-d日",
            "%Y. %-m. %-d.",
        ),
        *("%d/%m/%Y", "%-m/%-d/%Y %-I:%M:%S %p", "%d.%m.%Y %H:%M", "%d-%m-%Y", "%-d %b %Y", "%B %-d, %Y"),
        *("%d-%b-%Y", "%b %Y", "%a %b %e %H:%M:%S %Y", "%a, %d %b %Y %H:%M:%S %z", "%d/%b/%Y:%H:%M:%S %z"),
        *("%a %b %d %H:%M:%S %z %Y", "%Y-%m-%dT%H:%M:%S.%f%z", "%-H:%M", "%H:%M:%S", "%-I:%M %p"),
    ],
)
def test_a_spelling_that_leaves_no_doubt_has_the_order_of_strptime(spelling: str) -> None:
    draw = random.Random(spelling)
    start = datetime(2025, 1, 1, tzinfo=UTC)
    moments = (start + timedelta(seconds=draw.uniform(0, 5e7)) for _ in range(40))
    zoned = (one.astimezone(timezone(timedelta(minutes=draw.choice([-480, 0, 330])))) for one in moments)
    fields = [one.strftime(spelling) for one in zoned]
    parsed = spelling.replace("%-", "%").replace("%e", "%d")
    found = order(*fields)
    assert isinstance(found, ByValue | AsText)
    key: Any = found.reading.key if isinstance(found, ByValue) else str
    assert sorted(fields, key=key) == sorted(fields, key=lambda text: datetime.strptime(text, parsed))


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        (("01/02/2026", "02/01/2026"), "day and month cannot be told apart"),
        (("31/01/2026", "01/31/2026"), "fits no way"),
        (("31/01/26", "05/12/25"), "without a year of four digits"),
        (("6/21", "7/9", "7/10"), "without a year of four digits"),
        (("21.6.", "9.7."), "without a year of four digits"),
        (("Jun 2", "Aug 9"), "without a year of four digits"),
        (("21-Jun", "9-Aug"), "without a year of four digits"),
        (("5 Jan 2026 08:00 CST", "6 Jan 2026 08:00 CST"), "fits no way"),
        (("2026-01-05T08:00Z", "2026-01-05T09:00"), "as unlike as"),
        (("3. März 2026", "20. Dezember 2026"), "fits no way"),
        (("3 de marzo de 2026", "20 de abril de 2026"), "fits no way"),
        (("59:30", "1:02:03"), "as unlike as"),
        (("2026-01-05", "2026-01-06", "-"), "'-' among its dates"),
    ],
)
def test_dates_that_may_mean_several_things_are_refused(fields: tuple[str, ...], problem: str) -> None:
    found = order(*fields)
    assert isinstance(found, Refused)
    assert problem in found.problem


def test_the_place_of_the_day_may_stay_open_only_if_no_row_can_show_it() -> None:
    months = ("01/12/2025", "01/01/2026", "01/02/2026")
    assert isinstance(order(*months), ByValue)
    assert isinstance(order(*months, is_whole=False), Refused)


def test_one_offset_in_a_sample_does_not_rule_out_summer_time() -> None:
    assert isinstance(order("2026-01-05T08:00+01:00"), AsText)
    assert isinstance(order("2026-01-05T08:00+01:00", is_whole=False), ByValue)
    assert isinstance(order("2026-01-05T08:00:00Z", "2026-01-05T08:00:00.5Z"), ByValue)


@pytest.mark.parametrize(
    "fields", [("20-45-67", "30-99-50"), ("1.2.10", "1.10.3"), ("1234-56", "7-8"), ("19/20", "20/21")]
)
def test_codes_and_versions_are_no_dates(fields: tuple[str, ...]) -> None:
    assert order(*fields) is None


def test_the_end_of_a_time_slot_is_not_taken_for_an_offset() -> None:
    slots = ("08:00-17:00", "09:00-10:00")
    assert order(*slots) is None
    assert order("09:00 AM-05:00 PM", "10:00 AM-11:00 AM") is None
    assert order("3:16-18", "5:10-23") is None
    assert isinstance(order(*(f"2026-01-05 {slot}" for slot in slots)), Refused)
    for zoned in ("2026-01-05T{}:00-0{}:00", "2026-01-05 {}:00:00-0{}:00", "{}:00:00-0{}:00"):
        assert isinstance(order(zoned.format(10, 8), zoned.format(11, 5)), ByValue)


@pytest.mark.parametrize("form", ["csv", "jsonl", "json"])
def test_words_for_a_gap_among_dates_are_none(form: str) -> None:
    fields = ("2026-03-05", "NA", "", "2026-04-01", "NaT")
    rows = days(form, *fields)
    assert [row["day"] for row in rows] == ["2026-03-05", None, None, "2026-04-01", None]
    results = {"first": ("min", "day"), "last": ("max", "day"), "days": ("count", "day")}
    assert rows.aggregate(results).collect() == [{"first": "2026-03-05", "last": "2026-04-01", "days": 2}]
    as_before: dict[str, Any] = {"types": {"day": str}} if form == "csv" else {"nulls": []}
    assert days(form, *fields, **as_before).collect()[1]["day"] == "NA"


def test_na_stays_in_other_text_and_in_the_json_of_a_job() -> None:
    assert days("csv", "NO", "NA", "2026-03-05").collect()[1]["day"] == "NA"
    rows = [{"day": "2026-03-05"}, {"day": "NA"}]
    rr.items(rows).write_json("out")
    assert rr.read_json("out").collect() == rows
    assert rr.read_json("out").max("day") == "2026-03-05"


@pytest.mark.slow
@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_every_verb_compares_dates_by_value_and_keeps_their_text(form: str) -> None:
    read = days(form, *DAYS, None)
    for rows in (read, read.map(dict)):
        assert rows.max("day") == "05/12/2026"
        assert rows.top(1, "day", smallest=True).collect() == [{"id": 2, "day": "01/02/2025"}]
        assert [row["id"] for row in rows.sort(["day", "id"], reverse=[True, False])] == [1, 0, 2, 3]


def test_dates_compare_by_value_under_any_name() -> None:
    rows = days("csv", *DAYS)
    assert rows.aggregate({"last": ("max", "day")}, by="id").max("last") == "05/12/2026"
    assert rows.map(lambda row: row["day"]).max() == "05/12/2026"
    assert [at for _, at in rows.map(lambda row: (row["day"], row["id"])).sort()] == [2, 0, 1]


def test_equal_instants_keep_their_order() -> None:
    rows = days("csv", "2026-03-05T02:00+02:00", "2026-03-05T00:00Z", "2026-03-04T23:00-02:00")
    assert [row["id"] for row in rows.sort("day")] == [0, 1, 2]


@pytest.mark.slow
def test_ambiguous_dates_fail_behind_a_function_unless_it_converts_them() -> None:
    rows = days("csv", "01/02/2026", "02/01/2026")
    with pytest.raises(rr.JobDefinitionError, match=r"strptime; .* types=\{'day': str\}"):
        rows.map(dict).max("day")
    parsed = rows.map(lambda row: {"day": datetime.strptime(row["day"], "%d/%m/%Y").date()})
    assert parsed.max("day") == date(2026, 2, 1)
    assert parsed.map(lambda row: {"day": str(row["day"])}).max("day") == "2026-02-01"


@pytest.mark.slow
@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_peers_sample_the_dates_of_files_on_the_ring(shared_ring: Any, form: str) -> None:
    days(form, *DAYS, "NA")
    shared_ring.put(f"a.{form}", f"days.{form}")
    with rr.session(on=shared_ring):
        rows = (rr.read_csv if form == "csv" else rr.read_json)(f"ring:days.{form}")
        assert [row["day"] for row in rows.sort("day")] == [None, DAYS[2], DAYS[0], DAYS[1]]
