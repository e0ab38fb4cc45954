"""Dates and times as people and programs spell them.

They stay text in the rows. This module tells which instant a text means, so that it can be compared.

The year, the name of a month, or the sample shows where the day stands. A year of two digits shows neither
its place nor its century, days without a year may span two, and a zone such as CST is not one zone. Such a
text looks like a date, but has no value. Nor has one whose month is not in English.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date
from functools import cache, lru_cache
from typing import NamedTuple

from mapreduce.records.readers.field_types import GAPS

DATE_GAPS = frozenset(spaced for word in {*GAPS, "NaT"} for spaced in (word, f" {word}", f"{word} "))

_MONTHS = "january february march april may june july august september october november december".split()  # noqa: SIM905  # a third as long as a list
_MONTH_NUMBERS = {name[:length]: at for at, name in enumerate(_MONTHS, 1) for length in (3, None)} | {
    "sept": 9
}
_MONTH = rf"(?P<month>{'|'.join(_MONTH_NUMBERS)})\.?"
_ANY_WORD = r"[a-z\u00c0-\u052f]{3,12}"  # the name of a month in another language
_WEEKDAYS = "mon|tue|wed|thu|fri|sat|sun"
_WEEKDAY = rf"(({_WEEKDAYS})[a-z]*\.?,? +)?"
_DAY = r"(?P<day>\d\d?)(st|nd|rd|th|\.)?"
_YEAR = r"(?P<year>\d\d(\d\d)?)"
_CLOCK = (
    r"(?P<hour>\d\d?):(?P<minute>\d\d)(:(?P<second>\d\d))?([.,](?P<fraction>\d{1,9}))?"
    r"([ \u202f]?(?P<half>[ap])\.?m\.?)?"
    r"( ?(?P<utc>z|utc|gmt))?( ?(?P<sign>[+-])(?P<hours>\d\d):?(?P<minutes>\d\d)?)?"
    r"( \(?(?P<zone>[a-z]{2,5})\)?)?"
)
_TIME = rf"(([T:_]|,? +(at )?){_CLOCK})?"
_SPELLINGS = (
    rf"(?P<year>\d{{4}})(?P<between>[-/.])(?P<month>\d\d?)(?P=between)(?P<day>\d\d?){_TIME}",
    r"(?P<year>\d{4})-(?P<month>\d\d?)",
    rf"(?P<year>\d{{4}})[年년.] ?(?P<month>\d\d?)[月월.] ?(?P<day>\d\d?)[日일.]?{_TIME}",
    rf"{_WEEKDAY}(?P<first>\d\d?)(?P<between>[-/.]) ?(?P<next>\d\d?)(?P=between) ?{_YEAR}{_TIME}",
    r"(?P<month>\d\d?)/(?P<year>\d{4})",
    rf"{_WEEKDAY}{_DAY}[ /-]?{_MONTH},?[ /-]?{_YEAR}{_TIME}",
    rf"{_WEEKDAY}{_MONTH}[ /-]{_DAY},?[ /-]{_YEAR}{_TIME}",
    rf"{_WEEKDAY}{_MONTH} +{_DAY} {_CLOCK}( {_YEAR})?",  # as from `date` and syslog
    rf"(?P<year>\d{{4}})[ /-]{_MONTH}([ /-]{_DAY}{_TIME})?",
    rf"{_MONTH},?[ /-]{_YEAR}",
    rf"(?P<first>\d\d?)/(?P<next>\d\d?){_TIME}",
    rf"(?P<first>\d\d?)\.(?P<next>\d\d?)\.{_TIME}",
    rf"{_WEEKDAY}{_DAY}[ /-]?{_MONTH}{_TIME}",
    rf"{_WEEKDAY}{_MONTH}[ /-]{_DAY}{_TIME}",
    rf"{_DAY} (de )?(?P<month>{_ANY_WORD})\.? (de )?(?P<year>\d{{4}}){_TIME}",
    _CLOCK,
)
# Every spelling begins with one of these.
_BEGINNINGS = (*"0123456789", *_WEEKDAYS.split("|"), *(name[:3] for name in _MONTHS))
_YEAR_FIRST = re.compile(r"\d{4}([-/.])\d\d(\1\d\d([T _]\d\d:.*)?)?|\d\d:\d\d.*", re.ASCII)
# 09:00-17:00 and 3:16-18 are ranges. Behind a date and a space, the end may also be an offset.
_SLOT = re.compile(r"(?<!\S)\d\d?:\d\d(\s?[ap]\.?m\.?)?-\d\d\b", re.IGNORECASE)
_HALF_OF_DAY = re.compile(r"[ap]\.?m", re.IGNORECASE)


class Moment(NamedTuple):
    """What a text means. Only moments of one kind can be compared.

    Attributes:
        kind: It is "date", "zoned date", "time" or "zoned time".
        nanoseconds: They count from a day before the year 1, or before midnight, so they are never negative.
    """

    kind: str
    nanoseconds: int


def looks_like_date(text: str) -> bool:
    """Whether a field is spelt like a date, a time, or both."""
    return _parts(text) is not None


def has_year_first(text: str) -> bool:
    """Whether the parts of a date or time are padded, and go from large to small, as in ISO's form."""
    return _YEAR_FIRST.fullmatch(text) is not None and not _HALF_OF_DAY.search(text)


def lacks_year(text: str) -> bool:
    """Whether a date has no year, or one of two digits."""
    parts = _parts(text) or {}
    return _has_day(parts) and len(parts.get("year", "")) < 4


def may_be_date(text: str) -> bool:
    """Whether a field is a date or time of the calendar in some reading, unlike the code 20-45-67."""
    parts = _parts(text)
    if parts is None:
        return False
    if len(parts.get("year", "")) < 4:
        parts["year"] = "2000"
    if parts.get("month", "").isalpha():  # its language may be unknown
        parts["month"] = "1"
    for day_first in (True, False):
        with suppress(ValueError):
            _in_seconds(parts, day_first)
            return True
    return False


@lru_cache(maxsize=4096)
def moment_of(text: str, day_first: bool | None) -> Moment | None:
    """Return what a text means; None if it is no date or time, or may mean several.

    Args:
        text: It may have spaces around it.
        day_first: It says whether 01/02/2026 is in February. None if nobody knows.
    """
    parts = _parts(text)
    if parts is None or _SLOT.search(text):
        return None
    is_zoned = "utc" in parts or "sign" in parts
    if "zone" in parts and not is_zoned:
        return None
    try:
        seconds = _in_seconds(parts, day_first)
    except ValueError:
        return None
    kind = ("zoned " if is_zoned else "") + ("date" if "year" in parts else "time")
    return Moment(kind, seconds * 10**9 + int(parts.get("fraction", "").ljust(9, "0")))


@cache
def _compiled_spellings() -> list[re.Pattern[str]]:
    """Compiling them takes milliseconds, and most processes read no date."""
    return [re.compile(spelling, re.ASCII | re.IGNORECASE) for spelling in _SPELLINGS]


def _parts(text: str) -> dict[str, str] | None:
    text = text.strip()
    if not text[:3].lower().startswith(_BEGINNINGS) or _SLOT.match(text):
        return None
    for spelling in _compiled_spellings():
        if found := spelling.fullmatch(text):
            parts = {name: part for name, part in found.groupdict().items() if part}
            is_version = parts.get("between") == "." and len(parts["year"]) == 2 and len(text) < 8  # 1.2.10
            return None if is_version else parts
    return None


def _has_day(parts: dict[str, str]) -> bool:
    return "month" in parts or "first" in parts


def _in_seconds(parts: dict[str, str], day_first: bool | None) -> int:
    return 86_400 * (_day_number(parts, day_first) if _has_day(parts) else 1) + _seconds(parts)


def _day_number(parts: dict[str, str], day_first: bool | None) -> int:
    year = parts.get("year", "")
    if len(year) < 4 or ("first" in parts and day_first is None):
        raise ValueError
    if "first" not in parts:
        day, month = parts.get("day", "1"), parts["month"]
    elif day_first:
        day, month = parts["first"], parts["next"]
    else:
        day, month = parts["next"], parts["first"]
    return date(int(year), _MONTH_NUMBERS.get(month.lower()) or int(month), int(day)).toordinal()


def _seconds(parts: dict[str, str]) -> int:
    hour, minute, second, hours, minutes = (
        int(parts.get(name, 0)) for name in ("hour", "minute", "second", "hours", "minutes")
    )
    if minute > 59 or second > 60 or hours > 23 or ("half" in parts and hour > 12):
        raise ValueError
    if "half" in parts:
        hour = hour % 12 + (12 if parts["half"] in "pP" else 0)
    offset_minutes = (60 * hours + minutes) * (-1 if parts.get("sign") == "-" else 1)
    return 60 * (60 * hour + minute - offset_minutes) + second
