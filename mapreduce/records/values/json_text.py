"""JSON of any value that a job can have, and what stands in a line of text for it.

Python's own encoder writes nearly everything, many values in one call (`mapreduce.records.outputs.formats`).
This one is for
the rest: types that JSON does not know, and whatever the other would write as something that is not JSON, or
that loses an entry when it is read.

    NaN, Infinity              null
    Decimal                    a number with all its digits
    date, datetime, time       ISO 8601, as in "2024-05-01T12:00:00+02:00"
    timedelta                  ISO 8601, as in "P1DT2H"
    UUID                       its usual form
    bytes                      base64
    enum                       its value; its name if the value cannot be written
    tuple, namedtuple, deque   an array
    set, frozenset             an array in key order
    path                       its text
    dataclass, pydantic model  an object of its fields
    numpy                      what `tolist` gives
    names in an object         strings as they are, anything else as in a line of text; it is an error if two
                               keys have one name

In a line of text dates, times, UUIDs and enums have no quotes, and a number alone may be NaN.
"""

from __future__ import annotations

from collections.abc import Collection
from json.encoder import encode_basestring
from typing import Any

from mapreduce.errors import BadKey, BadValue
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.keys import normal_key, order_key
from mapreduce.records.values.kinds import HELD, PLAIN_KINDS, base_kind_of, plain_dict
from mapreduce.system.sharing.translation import as_on_client

_CONSTANTS = {None: "null", True: "true", False: "false"}
# The classes of dates and times that were met, which `text_of` need not look up again.
_ISO_TYPES: set[type] = set()


def json_of(value: Any) -> str:
    """Return a value's JSON.

    Raises:
        TypeError: it, or something in it, has none.
        ValueError: two keys of a dict have one name.
    """
    if type(value) not in PLAIN_KINDS and type(value) not in (list, tuple, dict):
        value = plain_of(value)
    kind = type(value)
    if kind is str:
        return str(encode_basestring(value))
    if value is None or kind is bool:
        return _CONSTANTS[value]
    if kind is int:
        return str(value)
    if kind is float:
        return repr(value) if value - value == 0 else "null"
    if kind is dict:
        return "{" + ", ".join([f"{name}: {json_of(item)}" for name, item in _named(value)]) + "}"
    if kind is list or kind is tuple:
        return "[" + ", ".join(map(json_of, value)) + "]"
    if kind is bytes:
        from base64 import b64encode

        return f'"{b64encode(value).decode()}"'
    return str(value) if value.is_finite() else "null"  # a Decimal


def text_of(value: Any) -> str:
    """Return what stands for a value in a line of text.

    Raises:
        TypeError, ValueError: as `json_of`.
    """
    if type(value) in _ISO_TYPES:
        return str(value.isoformat())
    for _ in range(2):
        if isinstance(value, str):
            return str.__str__(value)
        if isinstance(value, (bytes, bytearray, memoryview)):
            # Comes back as the same bytes when the line is encoded.
            return str(bytes(value), "utf-8", "surrogateescape")
        if type(value) in PLAIN_KINDS or isinstance(value, (list, tuple, dict)):
            break
        value = plain_of(value)
    if type(value) is float and value - value != 0:
        if value != value:
            return "NaN"
        return "Infinity" if value > 0 else "-Infinity"
    if type(value) in PLAIN_KINDS or isinstance(value, (list, tuple, dict)):
        return json_of(value)
    return str(value)  # a Decimal


def plain_of(value: Any) -> Any:
    """Return what stands for a value in an output: of a plain type, a list, a dict, or a Decimal.

    Raises:
        TypeError: nothing does.
    """
    if isinstance(value, dict):
        return plain_dict(value)
    if hasattr(type(value), "__fspath__"):
        return as_on_client(value).__fspath__()
    if hasattr(type(value), "model_dump"):
        return value.model_dump()
    try:
        kind = base_kind_of(type(value))
    except BadValue:
        raise TypeError(f"a {type(value).__qualname__} has no form in the output") from None
    match kind.name:
        case "enum":
            for base, value_of in HELD:
                if isinstance(value, base):
                    return value_of(value)
            try:
                json_of(value.value)
            except (TypeError, ValueError):
                return value.name
            return value.value if type(value.value) in PLAIN_KINDS else plain_of(value.value)
        case "namedtuple":
            return list(tuple.__iter__(value))
        case "deque":
            return list(value)
        case "set" | "frozenset":
            return _ordered(value)
        case "dataclass":
            return kind.apart(value)[2]
        case "date" | "datetime" | "time":
            _ISO_TYPES.add(type(value))
            return value.isoformat()
        case "timedelta":
            return _duration(value)
        case "UUID":
            return str(value)
        case "Decimal":
            return value
        case "numpy scalar" | "numpy array":
            return _of_numpy(value)
        case "masked array":
            return value.tolist()
    plain = kind.apart(value)
    return plain if type(plain) is not tuple else list(plain)


def _of_numpy(value: Any) -> Any:
    if value.dtype.kind in "Mm":
        value = value.astype(str)
    plain = value.tolist()
    if type(plain) is type(value):  # a long double
        return float(value)
    if isinstance(plain, complex):
        raise TypeError("a complex number has no form in the output")
    return list(plain) if isinstance(plain, tuple) else plain


def _ordered(elements: Collection[Any]) -> list[Any]:
    try:
        return sorted(elements, key=lambda element: order_key(normal_key(element)))
    except BadKey:
        return sorted(elements, key=json_of)


def _named(value: dict[Any, Any]) -> list[tuple[str, Any]]:
    """Return the items of a dict with their names in JSON."""
    named: dict[str, Any] = {}
    for key in value:
        name = json_of(key) if isinstance(key, bytes) else encode_basestring(text_of(key))
        if (other := named.setdefault(name, key)) is not key:
            raise ValueError(
                f"the keys {short_repr(other)} and {short_repr(key)} of a dict are both {name} in JSON"
            )
    return list(zip(named, value.values(), strict=True))


def _duration(delta: Any) -> str:
    """Return a timedelta as ISO 8601 writes a duration."""
    sign = "-" if delta.days < 0 else ""
    delta = abs(delta)
    minutes, seconds = divmod(delta.seconds, 60)
    hours, minutes = divmod(minutes, 60)
    nanoseconds = delta.microseconds * 1000 + getattr(delta, "nanoseconds", 0)
    fraction = f".{nanoseconds:09d}".rstrip("0") if nanoseconds else ""
    parts = [f"{count}{unit}" for count, unit in ((hours, "H"), (minutes, "M")) if count]
    if seconds or fraction:
        parts.append(f"{seconds}{fraction}S")
    days = f"{delta.days}D" if delta.days else ""
    if parts:
        return f"{sign}P{days}T{''.join(parts)}"
    return f"{sign}P{days}" if days else f"{sign}PT0S"
