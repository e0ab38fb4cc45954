"""The order among keys of types beyond msgpack's: Decimals, dates and times, UUIDs, enums.

Each type has a rank behind tuples, in the order of the table below.  Equal keys have equal positions, as in a
Python dict:

    Decimal     by value, whatever its exponent: 1.0 is 1.00
    date
    datetime    without a time zone
    datetime    with one: by instant; one that the end of summer time makes ambiguous equals only itself,
                whatever its `fold`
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

__all__ = ["place_of"]


def place_of(key: Any, order_of: Callable[[Any], Any]) -> tuple[Any, ...]:
    """Return the rank of a key and its position within that.

    Args:
        key: It comes from `mapreduce.records.values.keys.normal_key`.
        order_of: It returns the sort key for the value of an enum's member, or raises `BadKey`.
    """
    match kind_of(type(key)).name:
        case "Decimal":
            return 7, _without_zeros(key)
        case "date":
            return 8, key.toordinal()
        case "datetime":
            if key.tzinfo is None:
                return 9, key.toordinal(), _since_midnight_us(key)
            return _instant(key)
        case "time":
            offset = key.utcoffset()
            if offset is None:
                return 11, _since_midnight_us(key)
            return 12, _since_midnight_us(key) - microseconds_of(offset)
        case "timedelta":
            return 13, microseconds_of(key)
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


def _without_zeros(number: Any) -> Any:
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


def _instant(value: Any) -> tuple[Any, ...]:
    first = value.replace(fold=0)
    offset = first.utcoffset()
    instant_us = value.toordinal() * 86_400_000_000 + _since_midnight_us(value) - microseconds_of(offset)
    # Python takes a time that its zone has twice, or never, for unequal to any time of another zone.
    is_doubtful = value.replace(fold=1).utcoffset() != offset
    return 10, instant_us, str(value.tzinfo) if is_doubtful else ""
