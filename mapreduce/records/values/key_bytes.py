"""Python's equality and order as bytes, which the shuffle can group and sort.

The shuffle's own keys are of few types (`mapreduce.records.values.keys`). The verbs of a dataset also take
lists, dicts, sets and dataclasses, so they shuffle by an encoding that gives keys the same meaning:

* Two values have equal bytes exactly if they are equal. All NaNs count as equal.
* If Python can compare two values, their bytes compare alike. Otherwise their types decide, None first.
* No encoding begins with another one. So they can follow each other, and inverting them reverses the order.

A class is encoded only if it takes its comparison from a class that is known here. Where Python's equality is
not transitive, no encoding can follow it: an `OrderedDict` and a `Counter` compare as with their own class,
and times with a zone as instants.

A number is its nearest float, then whether it is below, at or above that, and unless it is at, its digits.

Shell: compares paths as this version of Python does.
"""

from __future__ import annotations

import struct
import sys
from collections import Counter, OrderedDict
from collections.abc import Callable, Mapping, Set
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from math import inf
from typing import Any

from mapreduce.errors import BadKey
from mapreduce.records import compiled
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.kinds import microseconds_of
from mapreduce.system.sharing.translation import as_on_client

NAN_HAS_NO_ORDER = "NaN has no place in an order; filter it out, or replace it in the key"
_END = b"\x00"
_INVERTED = bytes(range(255, -1, -1))
_AS_DIGITS = bytes.maketrans(bytes(range(10)), b"0123456789")
_FLOAT = struct.Struct(">d").pack
_EXACT_NUMBER = struct.Struct(">cdc").pack
_EXACT_INTEGERS = 1 << 53  # up to here, each is a float
# The classes of `_ORDERED` that were met, for which `_other` need not search again.
_ENCODERS_OF_TYPES: dict[type, Callable[[Any, bool], bytes]] = {}


def equality_bytes(value: Any) -> bytes:
    """Return bytes that are equal for equal values, or raise `BadKey`."""
    return (compiled.core and compiled.core.key_bytes(value, False)) or _encoded(value, False)


def order_bytes(value: Any, *, reverse: bool = False) -> bytes:
    """Return bytes that sort as the value does, or raise `BadKey`."""
    if compiled.core and (data := compiled.core.key_bytes(value, reverse)):
        return data
    data = _encoded(value, True)
    return data.translate(_INVERTED) if reverse else data


def encoder_of(*, is_ordered: bool, reverse: bool = False) -> Callable[[Any], bytes]:
    """Return `order_bytes` or `equality_bytes` as a function that is faster for many usual keys."""
    if core := compiled.core:
        other = partial(order_bytes, reverse=reverse) if is_ordered else equality_bytes
        return lambda value: core.key_bytes(value, reverse) or other(value)

    def encode(value: Any) -> bytes:
        kind = type(value)
        if kind is str and "\0" not in value:
            return f"s{value}\0\0".encode("utf-8", "surrogatepass")
        if kind is int and 0 <= value <= _EXACT_INTEGERS:
            return _EXACT_NUMBER(b"n", value, b"=")
        return _encoded(value, is_ordered)

    return (lambda value: encode(value).translate(_INVERTED)) if reverse else encode


def _encoded(value: Any, is_ordered: bool) -> bytes:
    if compiled.core and (data := compiled.core.key_bytes(value, False)):
        return data
    kind = type(value)
    if kind is str:
        return b"s" + _text(value.encode("utf-8", "surrogatepass"))
    if kind is int or kind is float or kind is bool:
        return _number(value, is_ordered)
    if kind is tuple or kind is list:
        return b"".join(
            [b"t" if kind is tuple else b"l", *[_encoded(one, is_ordered) for one in value], _END]
        )
    if value is None:
        return b"\x01"
    if kind is dict and not is_ordered:  # whole rows are common keys, and `_other` is slow
        return _mapping(value, is_ordered)
    return _ENCODERS_OF_TYPES.get(kind, _other)(value, is_ordered)


def _text(data: bytes) -> bytes:
    return data.replace(b"\x00", b"\x00\xff") + b"\x00\x00"


def _number(value: int | float | Decimal, is_ordered: bool) -> bytes:
    try:
        near = float(value)
    except OverflowError:
        near = inf if value > 0 else -inf
    if near != near:
        if is_ordered:
            raise BadKey(NAN_HAS_NO_ORDER)
        return b"N"
    data = _FLOAT(abs(near))
    head = b"m" + data.translate(_INVERTED) if near < 0 else b"n" + data
    if near == value:
        return head + b"="
    sign, digits, exponent = Decimal(value).as_tuple()
    tail = (len(digits) + int(exponent) + (1 << 63)).to_bytes(8)
    tail += bytes(digits).translate(_AS_DIGITS).rstrip(b"0") + _END
    return head + (b"<" if value < near else b">") + (tail.translate(_INVERTED) if sign else tail)


def _other(value: Any, is_ordered: bool) -> bytes:
    kind = type(value)
    bases = {base.__name__: base for base in kind.__mro__}
    if kind.__module__ == "numpy" and "generic" in bases:
        # For times, `item` gives a date or an integer, as the unit happens to be.
        plain = (value.astype(f"{value.dtype.kind}8[us]") if value.dtype.kind in "mM" else value).item()
        if type(plain) is kind:  # a long double has no Python type
            plain = float(plain)
        if value.dtype.kind in "mMf" and plain == plain and kind(plain) != value:  # also NaT
            raise _refusal(value, is_ordered)
        return _encoded(plain, is_ordered)
    for known, encode in (_ORDERED if is_ordered else _EQUATED).items():
        if (base := bases.get(known, known)) in kind.__mro__ and _compares_as(kind, base, is_ordered):
            if kind is base and known in _ORDERED:
                _ENCODERS_OF_TYPES[kind] = encode
            return encode(value, is_ordered)
    # A dataclass compares the fields of the class that has generated the methods.
    maker = next(base for base in kind.__mro__ if "__eq__" in vars(base))
    if is_dataclass(maker) and _compares_as(kind, maker, is_ordered) and _is_generated(maker, is_ordered):
        held = [getattr(value, field.name) for field in fields(maker) if field.compare]
        return b"o" + _encoded([kind.__module__, kind.__qualname__, *held], is_ordered)
    raise _refusal(value, is_ordered)


def _methods(kind: Any, is_ordered: bool) -> list[Any]:
    """Return what compares a class. Sorting tuples asks for the equality of their items too."""
    return [kind.__eq__, kind.__lt__] if is_ordered else [kind.__eq__]


def _compares_as(kind: type, base: Any, is_ordered: bool) -> bool:
    """Whether a subclass has left the comparison alone. Those of pandas only add nanoseconds."""
    is_pandas = kind.__name__ in ("Timestamp", "Timedelta") and kind.__module__.startswith("pandas")
    return is_pandas or _methods(kind, is_ordered) == _methods(base, is_ordered)


def _is_generated(kind: type, is_ordered: bool) -> bool:
    codes = (getattr(method, "__code__", None) for method in _methods(kind, is_ordered))
    return all(code is not None and code.co_filename == "<string>" for code in codes)


def _path(path: Any, _: bool) -> bytes:
    """Since Python 3.12, the root of a path sorts as an empty name."""
    path = as_on_client(path)
    parts = path.parts if sys.version_info < (3, 12) else str(path).split(str(type(path)("a", "a"))[1])
    is_windows = type(path)("A") == type(path)("a")
    return b"p" + _encoded([is_windows, *(map(str.lower, parts) if is_windows else parts)], True)


def _member(member: Enum, _: bool) -> bytes:
    """Members are equal if they are the same. A combination of flags may have no name."""
    kind = type(member)
    return b"e" + equality_bytes([kind.__module__, kind.__qualname__, member.name or member.value])


def _mapping(value: Mapping[Any, Any], _: bool) -> bytes:
    return b"".join([b"M", *sorted(map(equality_bytes, value.items())), _END])


def _counter(value: Counter[Any], _: bool) -> bytes:
    return _mapping({key: count for key, count in value.items() if count != 0}, False)


def _ordered_dict(value: OrderedDict[Any, Any], _: bool) -> bytes:
    if len(value) < 2:
        return _mapping(value, False)
    return b"O" + equality_bytes(list(value.items()))


def _set(value: Set[Any], _: bool) -> bytes:
    return b"".join([b"S", *sorted(map(equality_bytes, value)), _END])


def _refusal(value: Any, is_ordered: bool) -> BadKey:
    return BadKey(
        f"the {type(value).__name__} {short_repr(value)} cannot be {'sorted' if is_ordered else 'compared'} "
        "across tasks; give a key of numbers, strings, bytes, dates or tuples of these"
    )


def _moment(value: datetime, _: bool) -> bytes:
    offset = value.utcoffset()
    since = datetime.combine(value.date(), value.time()) - datetime(1970, 1, 1) - (offset or timedelta(0))
    return (b"T" if offset is None else b"Z") + _nanoseconds(since, getattr(value, "nanosecond", 0))


def _time(value: time, _: bool) -> bytes:
    since = timedelta(0, 3600 * value.hour + 60 * value.minute + value.second, value.microsecond)
    offset = value.utcoffset()
    return b"h" + _nanoseconds(since, 0) if offset is None else b"H" + _nanoseconds(since - offset, 0)


def _nanoseconds(span: timedelta, more: int) -> bytes:
    return (microseconds_of(span) * 1000 + more + (1 << 79)).to_bytes(10)


# By the class that defines the comparison; by its name where importing it would take time.
_ORDERED: Mapping[Any, Callable[[Any, bool], bytes]] = {
    str: lambda value, is_ordered: _encoded(str.__str__(value), is_ordered),
    bytes: lambda value, _: b"b" + _text(bytes(value)),
    bytearray: lambda value, _: b"b" + _text(bytes(value)),
    int: lambda value, is_ordered: _number(int.__int__(value), is_ordered),
    float: lambda value, is_ordered: _number(float.__float__(value), is_ordered),
    Decimal: _number,
    tuple: lambda value, is_ordered: _encoded(tuple(value), is_ordered),
    list: lambda value, is_ordered: _encoded(list(value), is_ordered),
    datetime: _moment,
    date: lambda value, _: b"d" + value.toordinal().to_bytes(4),
    time: _time,
    timedelta: lambda value, _: b"D" + _nanoseconds(value, getattr(value, "nanoseconds", 0)),
    "PurePath": _path,
    "UUID": lambda value, _: b"u" + bytes(value.bytes),
}
_EQUATED = {**_ORDERED, Enum: _member, Counter: _counter, OrderedDict: _ordered_dict}
_EQUATED |= {dict: _mapping, Mapping: _mapping, set: _set, frozenset: _set, Set: _set}
