"""The order among keys of types beyond msgpack's: Decimals, dates and times, UUIDs, enums.

Decimals stand among the other numbers.  Each other type has a rank behind tuples, in this order:

    date
    datetime    without a time zone
    datetime    with one: by instant
    time        without an offset, then those with one, by the time in UTC
    timedelta
    UUID        as a number
    enum        by class, then by value; members without a value that could be a key by name

An enum that is also a str, a number or a tuple is sorted as that, and never comes here.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mapreduce.errors import BadKey
from mapreduce.records.values.kinds import kind_of, microseconds_of


def place_of(key: Any, order_of: Callable[[Any], Any]) -> tuple[Any, ...]:
    """Return the rank of a key and its position within that.

    Args:
        key: It comes from `mapreduce.records.values.keys.normal_key`.
        order_of: It returns the sort key for the value of an enum's member, or raises `BadKey`.
    """
    match kind_of(type(key)).name:
        case "Decimal":
            return 2, key
        case "date":
            return 8, key.toordinal()
        case "datetime":
            return _moment(key) + _beyond_microseconds(key, "nanosecond")
        case "time":
            offset = key.utcoffset()
            if offset is None:
                return 11, _since_midnight_us(key)
            return 12, _since_midnight_us(key) - microseconds_of(offset)
        case "timedelta":
            return 13, microseconds_of(key), *_beyond_microseconds(key, "nanoseconds")
        case "UUID":
            return 14, key.bytes
        case "enum":
            kind = type(key)
            try:
                value = order_of(key._value_)
            except BadKey:
                value = (99, key.name)
            return 15, f"{kind.__module__}.{kind.__qualname__}", value
        case name:
            raise BadKey(f"a {name} cannot be a key")


def without_zeros(number: Any) -> Any:
    """Return a Decimal with the least number of digits that say its value exactly."""
    sign, digits, exponent = number.as_tuple()
    if not isinstance(exponent, int):  # infinity
        return number
    end = len(digits)
    while end and not digits[end - 1]:
        end -= 1
    kind = type(number)
    return kind((sign, digits[:end], exponent + len(digits) - end)) if end else kind(0)


def _since_midnight_us(value: Any) -> int:
    return int(((value.hour * 60 + value.minute) * 60 + value.second) * 1_000_000 + value.microsecond)


def _moment(value: Any) -> tuple[Any, ...]:
    offset = value.utcoffset()
    if offset is None:
        return 9, value.toordinal(), _since_midnight_us(value)
    instant_us = value.toordinal() * 86_400_000_000 + _since_midnight_us(value) - microseconds_of(offset)
    return 10, instant_us, ""  # the string is hashed: without it, these keys would change their partitions


def _beyond_microseconds(value: Any, name: str) -> tuple[int, ...]:
    """Return the nanoseconds of a value of pandas, if it has any."""
    nanoseconds = getattr(value, name, 0)
    return (nanoseconds,) if nanoseconds else ()
