"""What a field of CSV or JSON means as each type that `types=` can name.

The Arrow parsers in `mapreduce.records.columns.text_to_tables` take a batch only if they give the same
values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime
from decimal import Decimal, InvalidOperation
from typing import Any

from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.records.values.columns import short_repr

# What R, Excel, numpy and databases write for a gap. In a text column they stay: NA is also Namibia.
GAPS = frozenset({"", "NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N"})

_BOOLEANS = {"true": True, "false": False, "1": True, "0": False}

# As pandas writes the integers of a column with gaps. Three zeros may be those of a thousand.
_WHOLE_FLOAT = re.compile(r"([+-]?\d+)\.(?!000\Z)0+", re.ASCII)

# From here on, floats lack some integers.
EXACT_FLOATS = 2**53


class UndeclaredFloat(float):
    """In a task, the type of a CSV column that is read as float only because a step needs numbers."""


class Rounded(ValueError):
    """A float cannot hold an integer; the argument is its text."""


def exact_float(text: str) -> float:
    """Return a number as float. Raises `Rounded` rather than change a long integer, such as an id."""
    number = float(text)
    if abs(number) >= EXACT_FLOATS and text.strip().lstrip("+-").isdigit() and Decimal(text) != number:
        raise Rounded(text)
    return number


def rounded(column: str, text: str) -> BadValue:
    """Return the error for `Rounded`. It is the job's fault, not the record's, so it cannot be skipped."""
    return BadValue(
        f"column {column!r} has no declared type, and a float cannot hold {short_repr(text)} exactly; "
        f"read it with types={{{column!r}: int}}, or as Decimal or float"
    )


def _decimal(text: str) -> Decimal:
    try:
        number = Decimal(text)
    except InvalidOperation:
        raise ValueError from None
    # The exact sum of 1 and 1e999999999 would fill the memory.
    if not number.is_finite() or abs(number.adjusted()) > 1000:
        raise OverflowError
    return number


def _integer(value: Any) -> int:
    number = int(value)
    if not -(1 << 63) <= number < 1 << 63:
        raise OverflowError
    return number


def _integer_of_text(text: str) -> int:
    if "." not in text or not (whole := _WHOLE_FLOAT.fullmatch(text)):
        return _integer(text)
    number = int(whole[1])
    if abs(number) >= EXACT_FLOATS:  # it may have been rounded
        raise ValueError
    return number


def _datetime(text: str) -> datetime:
    found = datetime.fromisoformat(text)
    return found.astimezone(UTC).replace(tzinfo=None) if found.tzinfo else found


_PARSERS: Mapping[type, Callable[[str], Any]] = {
    str: str,
    int: _integer_of_text,
    float: float,
    bool: lambda text: _BOOLEANS[text.lower()],
    date: date.fromisoformat,
    datetime: _datetime,
    Decimal: _decimal,
    UndeclaredFloat: exact_float,
    type(None): lambda _: None,  # in a task, of a CSV column that a folder names as null
}
NOT_CONVERTIBLE = (ValueError, KeyError, OverflowError)


def converted(value: Any, kind: type) -> Any:
    """Return a field as this type. Blank text is None, except as `str`. Raises one of `NOT_CONVERTIBLE`."""
    if value is None:
        return None
    if isinstance(value, str):
        if kind is str:
            value.encode()  # refuses lone surrogates, which no column can hold
            return value
        return _PARSERS[kind](text) if (text := value.strip()) else None
    if type(value) is int and kind in (int, float, str, Decimal):
        return _integer(value) if kind is int else kind(value)
    if type(value) is float and kind is int and value.is_integer() and abs(value) < EXACT_FLOATS:
        return int(value)
    if type(value) is not kind:
        raise ValueError
    return value


def check_types(what: str, types: Any) -> None:
    """Raise `JobDefinitionError` unless an argument maps column names to types that fields can have."""
    from mapreduce.records.columns.plain_rows import names_of

    if not isinstance(types, Mapping):
        raise JobDefinitionError(f"{what}={types!r}: expected a dict, such as {{'amount': float}}")
    for name in names_of(what, list(types)):
        if not (isinstance(types[name], type) and types[name] in _PARSERS):
            known = ", ".join(kind.__name__ for kind in _PARSERS if kind not in (UndeclaredFloat, type(None)))
            raise JobDefinitionError(f"{what}: column {name!r} has type {types[name]!r}; choose from {known}")


def fits_columns(types: Mapping[str, type] | None) -> bool:
    """Whether these types have one Arrow type each. A decimal column needs a scale, which text lacks."""
    return Decimal not in (types or {}).values()


def not_convertible(column: str, value: Any, kind: type, error: Exception) -> str:
    """Return the message for a field that `converted` has refused."""
    problem = "is out of range for" if isinstance(error, OverflowError) else "is not a valid"
    type_name = "float" if kind is UndeclaredFloat else kind.__name__
    is_word = isinstance(value, str) and not any(map(str.isdigit, value))
    null = f"if it means null, give the reader nulls=[{short_repr(value)}]; else " if is_word else ""
    remedy = "choose another type in the reader's types="
    if kind in (date, datetime) and isinstance(value, str):
        example = "2026-01-05" if kind is date else "2026-01-05 08:15"
        remedy = (
            f"only ISO dates such as {example} are read, so declare the column as str, and convert it in a "
            "map with datetime.strptime"
        )
    return (
        f"{short_repr(value)} in column {column!r} {problem} {type_name}; "
        f"{null}{remedy}, or use --on-bad-record skip:N (on_bad_record=)"
    )


def plain_number(field: str, decimal: str, thousands: str) -> str:
    """Return "1234.5" for a number such as "1.234,5" with these signs; what is no number stays as it is."""
    whole, point, fraction = field.strip().partition(decimal)
    sign = whole[:1] if whole[:1] in ("-", "+") else ""
    groups = whole.removeprefix(sign).split(thousands) if thousands else [whole.removeprefix(sign)]
    is_grouped = len(groups) == 1 or (1 <= len(groups[0]) <= 3 and all(len(one) == 3 for one in groups[1:]))
    digits = "".join(groups) + fraction
    if not (is_grouped and digits.isascii() and digits.isdigit()) or (point and not fraction):
        return field
    return sign + "".join(groups) + (f".{fraction}" if point else "")
