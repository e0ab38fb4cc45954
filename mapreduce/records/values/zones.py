"""The time zone of a datetime or a time, as content that `mapreduce.records.values.kinds` sends.

A zone is `[offset in microseconds, name, whether that is of the tz database]`. An offset alone would do for
the instant, but a day later it may be an hour off. So a zone of dateutil or pytz adds its library, and
arrives as that library's zone of the same name. Any other zone with several offsets adds itself, as a pickle.

Shell: reads the tz database, and the name of this machine's zone.
"""

from __future__ import annotations

import os
from datetime import datetime, timedelta, timezone
from typing import Any, Final

from mapreduce.errors import BadValue
from mapreduce.records.values import class_lookup, pickled

_MICROSECOND: Final = timedelta(microseconds=1)
_DATEUTIL: Final = "dateutil"
_PYTZ: Final = "pytz"
_PICKLE: Final = "pickle"


def zone_apart(value: Any) -> list[Any]:
    """Return the content of a value's zone.

    Raises:
        BadValue: no other process could build a zone with the same rules.
    """
    zone = value.tzinfo
    offset = value.utcoffset()
    offset_us = None if offset is None else offset // _MICROSECOND
    if type(zone) is timezone:
        return [offset_us, zone.tzname(None) if zone.__getinitargs__()[1:] else None, False]  # type: ignore[attr-defined]
    libraries = {base.__module__.partition(".")[0] for base in type(zone).__mro__}
    if "zoneinfo" in libraries and (key := getattr(zone, "key", None)) is not None:
        return [offset_us, key, True]
    if offset is None:
        raise BadValue(f"a time with the time zone {zone!r} cannot be sent: it has no offset without a date")
    if _PYTZ in libraries and zone.utcoffset(None) is None:
        name, *rule = zone.__reduce__()[1]  # each object of pytz stands for one of the zone's offsets
        return [offset_us, name, False, _PYTZ, *rule]
    if _DATEUTIL in libraries and zone.utcoffset(None) is None and (name := _name_in_dateutil(zone)):
        return [offset_us, name, True, _DATEUTIL]
    if _has_one_offset(value):
        return [offset_us, None, False]
    if pickled.is_pickling() and type(zone).__name__ != "tzlocal":  # that asks the machine where it is used
        return [offset_us, None, False, _PICKLE, pickled.pickle_of(zone)]
    raise BadValue(
        f"a datetime in the time zone {zone!r} cannot be sent: a {type(zone).__name__} has no name in the tz "
        'database; convert it, as with astimezone(ZoneInfo("Europe/Oslo")) or astimezone(UTC)'
    )


def _name_in_dateutil(zone: Any) -> str:
    """Return "" if it has none, or needs none. dateutil 2 remembers only the path of a zone's file."""
    path = getattr(zone, "key", None) or getattr(zone, "_filename", "")
    if type(zone).__name__ == "tzlocal":
        path = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    if path == "/etc/localtime":
        path = os.path.realpath(path)
    name = path.rpartition("/zoneinfo/")[2]
    return name if not name.startswith(("UTC", "GMT", "Etc/")) and _in_database(name) else ""


def _has_one_offset(value: Any) -> bool:
    """Whether the zone has the value's offset in each season of its year."""
    if not isinstance(value, datetime):
        return True
    seasons = (datetime(value.year, month, 15, tzinfo=value.tzinfo) for month in (1, 4, 7, 10))
    return {season.utcoffset() for season in seasons} == {value.utcoffset()}


def _in_database(name: str) -> Any:
    """Return the `ZoneInfo` of a name, or None. It refuses a path that leads out of the database."""
    from zoneinfo import ZoneInfo

    try:
        return ZoneInfo(name)
    except (OSError, ValueError, LookupError):
        return None


def zone_built(content: list[Any]) -> Any:
    """Return the zone of such content. A program that has not imported its library gets the standard one's.

    Raises:
        BadValue: a task's machine lacks the zone. A program that reads a result gets the offset instead.
    """
    offset_us, name, in_database, *more = content
    library, *rule = more or [""]
    if library == _PICKLE:
        return pickled.unpickled(*rule)
    if library == _PYTZ and (class_lookup.in_task or class_lookup.imported(_PYTZ)):
        return __import__("pytz.tzinfo").tzinfo.unpickler(name, *rule)
    if in_database and (zone := _in_database(name)) is not None:
        if library == _DATEUTIL and (class_lookup.in_task or class_lookup.imported("dateutil.tz")):
            return __import__("dateutil.tz").tz.gettz(name) or zone
        return zone
    if in_database and class_lookup.in_task:
        raise BadValue(f"this machine does not know the time zone {name!r}; install the package tzdata")
    if offset_us is None:
        return None
    offset = timedelta(microseconds=offset_us)
    return timezone(offset) if name is None else timezone(offset, name)
