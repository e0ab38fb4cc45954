"""A value computes the same after its way to another process, or is refused with the name of its type."""

from __future__ import annotations

import pickle
import time as clocks
from collections import Counter
from datetime import datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from mapreduce.errors import BadValue
from mapreduce.records.values import class_lookup
from mapreduce.records.values.columns import pack_column, unpack_column
from mapreduce.records.values.json_text import json_of
from mapreduce.records.values.keeping import keep
from mapreduce.records.values.pickled import pickling
from mapreduce.records.values.zones import zone_built

pd = pytest.importorskip("pandas")
tz = pytest.importorskip("dateutil.tz")
DAY = timedelta(days=1)


def arrivals(value: Any) -> list[Any]:
    """The compiled core decodes the second value of a column with what it has learnt from the first."""
    return [keep(value), *unpack_column(*pack_column([value, value, None]))[:2]]


def noon(zone: tzinfo) -> datetime:
    return datetime(2026, 3, 28, 12, tzinfo=zone)  # on the day before summer time


class Summer(tzinfo):
    def utcoffset(self, moment: datetime | None) -> timedelta:
        return timedelta(hours=2 if moment and (3, 29) <= (moment.month, moment.day) < (10, 25) else 1)

    def dst(self, _: datetime | None) -> None:
        return None

    def tzname(self, _: datetime | None) -> None:
        return None


class OwnZoneInfo(ZoneInfo):
    pass


@pytest.mark.parametrize("zone", [tz.gettz("Europe/Oslo"), OwnZoneInfo("Europe/Oslo")])
def test_a_day_later_is_the_same_instant_as_before_the_way(zone: tzinfo) -> None:
    for found in arrivals(noon(zone)):
        assert (found + DAY).isoformat() == "2026-03-29T12:00:00+02:00"
    assert type(keep(noon(tz.gettz("Europe/Oslo"))).tzinfo) is tz.tzfile


def test_a_zone_of_pytz_keeps_its_name_and_its_offset() -> None:
    oslo = pytest.importorskip("pytz").timezone("Europe/Oslo")
    for moment in (oslo.localize(datetime(2026, 3, 28, 12)) + DAY, noon(oslo)):
        assert all(found.tzinfo is moment.tzinfo and found == moment for found in arrivals(moment))


@pytest.mark.parametrize("zone", [tz.UTC, tz.gettz("UTC"), tz.tzoffset("x", 3600)])
def test_a_zone_of_one_offset_arrives_as_that_offset(zone: tzinfo) -> None:
    assert all(type(found.tzinfo) is timezone and found == noon(zone) for found in arrivals(noon(zone)))


def test_the_local_zone_travels_by_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        clocks.tzset()
        try:
            with pickling(pickle.loads), pytest.raises(BadValue, match="a tzlocal has no name"):
                keep(noon(tz.tzlocal()))
            patch.setenv("TZ", "Europe/Oslo")  # the system may lack this zone, so its rules stay
            found = keep(noon(tz.tzlocal()))
        finally:
            patch.undo()
            clocks.tzset()
    assert (found + DAY).isoformat() == "2026-03-29T12:00:00+02:00"


def test_a_zone_without_a_name_is_pickled_or_refused() -> None:
    with pytest.raises(BadValue, match="a Summer has no name"):
        keep(noon(Summer()))
    with pickling(pickle.loads):
        assert all((found + DAY).utcoffset() == timedelta(hours=2) for found in arrivals(noon(Summer())))


@pytest.mark.parametrize("name", ["Mars/Olympus", "/etc/localtime"])
def test_an_unknown_zone_fails_a_task_and_is_an_offset_in_a_result(name: str, monkeypatch: Any) -> None:
    content = [3_600_000_000, name, True, "dateutil"]
    monkeypatch.setattr(class_lookup, "in_task", False)
    assert zone_built(content) == timezone(timedelta(hours=1))
    monkeypatch.setattr(class_lookup, "in_task", True)
    with pytest.raises(BadValue, match="install the package tzdata"):
        zone_built(content)


SECOND_PASS = pd.Timestamp("2026-10-25 01:30:00.000000007", tz="UTC").tz_convert("Europe/Oslo")


@pytest.mark.parametrize(
    "value",
    [
        *(pd.Timestamp(1), pd.Timestamp(-1), pd.Timestamp.min, pd.Timestamp.max, SECOND_PASS),
        *(pd.Timedelta(1), pd.Timedelta(-1), pd.Timedelta.min, pd.Timedelta.max),
    ],
)
def test_nanoseconds_arrive(value: Any) -> None:
    for found in arrivals(value):
        assert (type(found), found.value, str(found)) == (type(value), value.value, str(value))


def test_without_nanoseconds_the_times_of_pandas_arrive_as_those_of_python() -> None:
    for value, plain in [(pd.Timestamp("2026-01-02"), datetime(2026, 1, 2)), (pd.Timedelta(days=1), DAY)]:
        assert all((type(found), found) == (type(plain), plain) for found in arrivals(value))


def test_an_output_has_the_nanoseconds() -> None:
    assert (
        json_of([pd.Timestamp(1), pd.Timedelta(-1)]) == '["1970-01-01T00:00:00.000000001", "-PT0.000000001S"]'
    )


MASKED = [
    np.ma.array([[1.0, -9999.0]], mask=[[False, True]], fill_value=-1.0, hard_mask=True),
    np.ma.array([1, 2], dtype="i1"),
    np.ma.array(["a", None], mask=[True, False], dtype=object),
    np.ma.array([(1, 2.0)], mask=[(False, True)], dtype=[("a", int), ("b", float)]),
]


@pytest.mark.parametrize("value", MASKED)
def test_a_masked_array_keeps_its_mask(value: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    for found in arrivals(value):
        assert (found.filled().tolist(), found.hardmask) == (value.filled().tolist(), value.hardmask)
        assert (type(found), found.tolist(), found.data.tolist()) == (
            type(value),
            value.tolist(),
            value.data.tolist(),
        )
        assert not np.shares_memory(found, value)
        assert json_of(found) == json_of(value.tolist())
    column = pack_column([value, np.ma.masked])
    assert unpack_column(*column)[1] is np.ma.masked
    monkeypatch.setattr(class_lookup, "in_task", False)
    monkeypatch.setattr(class_lookup, "imported", lambda _: None)
    assert unpack_column(*column) == [value.tolist(), None]


@pytest.mark.filterwarnings("ignore::PendingDeprecationWarning")
def test_a_matrix_multiplies_as_one() -> None:
    for found in arrivals(np.array([[1, 2], [3, 4]]).view(np.matrix)):
        assert (found * found).tolist() == [[7, 10], [15, 22]]


def subclass(base: type, *names: str) -> type:
    return type("Own", (base,), dict.fromkeys(names, lambda *_: NotImplemented))


@pytest.mark.parametrize(
    ("value", "lost"),
    [
        (subclass(str, "__lt__")("1.9"), "__lt__"),
        (subclass(int, "__gt__")(1), "__gt__"),
        (subclass(tuple, "__eq__")(), "__eq__"),
        (subclass(dict, "__missing__")(), "__missing__"),
        (subclass(Counter, "most_common")(), "most_common"),
        (subclass(Decimal, "__add__")(1), "__add__"),
        (subclass(datetime, "nanosecond")(2026, 1, 2), "nanosecond"),
        (np.zeros(1).view(subclass(np.ndarray, "__array_ufunc__")), "__array_ufunc__"),
    ],
)
def test_a_subclass_that_would_compute_otherwise_is_pickled_or_refused(value: Any, lost: str) -> None:
    for send in (keep, lambda one: pack_column([one])):
        with pytest.raises(BadValue, match=rf"Own cannot be sent: .* without its own {lost};"):
            send(value)
    assert json_of(value)
    with pickling(pickle.loads):
        assert all(lost in vars(type(found)) for found in arrivals(value))


@pytest.mark.parametrize(
    ("value", "base"),
    [
        (subclass(str, "shout", "__repr__", "__getnewargs__")("a"), str),
        (subclass(dict, "__getattr__", "copy")(), dict),
        (clocks.gmtime(0), tuple),
        (np.rec.array([(1,)], dtype=[("a", int)]), np.ndarray),
    ],
)
def test_a_harmless_subclass_arrives_as_its_base(value: Any, base: type) -> None:
    assert {type(found) for found in arrivals(value)} == {base}
