"""How a column of undeclared text is compared, judged by its sample.

As text, "9" is greater than "100", and "30 Apr 2026" than "2 Nov 2026". So:

=========================================================  ===========
most of its fields are                                     its order
=========================================================  ===========
words                                                      none needed
codes of one width, or dates in one of ISO's forms         `AsText`
numbers that a code such as 09 keeps text, in CSV          `ByValue`
dates or times that exactly one reading fits               `ByValue`
other numbers or dates, or they have words among them      `Refused`
gaps, or numbers of JSON, and the sample is not all rows   `Unseen`
=========================================================  ===========

Tasks hold every field to that order, because a later row may contradict the sample.

Shell: builds on the order of keys, which follows the version of Python.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import chain, islice

from mapreduce.records.readers.dates import Moment, has_year_first, lacks_year, looks_like_date, moment_of
from mapreduce.records.readers.field_samples import FieldSample, looks_like_number, shape_of
from mapreduce.records.readers.field_types import plain_number
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.key_bytes import order_bytes

# Of a column, so many shapes and different fields travel to the tasks.
MAX_EXAMPLES = 256

_PLAIN_NUMBER = re.compile(r"[+-]?((\d+\.?\d*|\.\d+)(e[+-]?\d{1,4})?|inf|infinity)", re.ASCII | re.IGNORECASE)
_OFFSET = re.compile(r":\d\d(?:[.,]\d+)?( ?[A-Za-z+-].*)")
_PARSE = "convert it in a map with datetime.strptime"


@dataclass(frozen=True, slots=True)
class Numbers:
    """Reads numbers with these separators."""

    decimal: str
    thousands: str

    def key(self, text: str) -> str | None:
        """Return a string that sorts as the number does; None if the text is no number."""
        plain = plain_number(text.strip(), self.decimal, self.thousands)
        has_stray_point = self.decimal != "." and plain == text.strip() and "." in text
        is_number = _PLAIN_NUMBER.fullmatch(plain) and not has_stray_point
        return order_bytes(Decimal(plain)).hex() if is_number else None


@dataclass(frozen=True, slots=True)
class Dates:
    """Reads dates or times. For `day_first`, see `moment_of`. `kinds` are those that a `Moment` may have."""

    day_first: bool | None
    kinds: tuple[str, ...]

    def key(self, text: str) -> str | None:
        """Return a string that sorts as the instant does; None if the text is no such date."""
        moment = moment_of(text, self.day_first)
        return f"{moment.nanoseconds:021}" if moment and moment.kind in self.kinds else None


@dataclass(frozen=True, slots=True)
class AsText:
    """The order of text is right for fields that match `pattern`, which `re` and Arrow both read.

    With `is_full`, the sample has no gaps that a function could fill with a word.
    """

    example: str
    pattern: str
    are_dates: bool
    is_full: bool = False


@dataclass(frozen=True, slots=True)
class ByValue:
    """Fields are compared by what they mean."""

    example: str
    reading: Numbers | Dates


@dataclass(frozen=True, slots=True)
class Refused:
    """No order is sure to be right.

    Attributes:
        problem: It says what the column holds.
        remedy: It says how to get its values. `{column}` stands for its name.
        shapes: A field of one of these has not been converted.
        option: This option of the reader declares the column.
    """

    problem: str
    remedy: str
    shapes: tuple[str, ...]
    option: str = "types"

    def advice(self, column: str) -> str:
        """Say what is wrong, and how to get the values."""
        return f"column {column!r} {self.problem}; {self.remedy.replace('{column}', repr(column))}"

    def message(self, column: str) -> str:
        """Return the error's text for a comparison."""
        return f"{self.advice(column)}; to compare it as text, pass {self.option}={{{column!r}: str}}"


@dataclass(frozen=True, slots=True)
class Unseen:
    """The sample has no text. With `has_numbers`, it has numbers of JSON."""

    has_numbers: bool


Order = AsText | ByValue | Refused | Unseen


def order_of(samples: Sequence[FieldSample], *, is_summed: bool = False) -> Order | None:
    """Return the order of a column that has the fields of these samples. None: any text is in order.

    With `is_summed`, numbers are refused with their cause even if they have one width.
    """
    shapes: Counter[str] = Counter()
    for sample in samples:
        shapes.update(sample.shapes)
    gaps = [word for sample in samples if not sample.nulls_gaps for word in sample.gaps]
    number_count = sum(sample.number_count for sample in samples)
    is_whole = all(sample.is_whole for sample in samples)
    if not shapes and not (gaps and number_count):
        return None if is_whole else Unseen(bool(number_count))
    total = shapes.total() + number_count
    if not number_count and any(sample.begins_with_dates for sample in samples):
        date_count = sum(count for shape, count in shapes.items() if looks_like_date(shape))
        if 2 * date_count >= total:
            return _order_of_dates(samples, list(shapes), has_gaps=bool(gaps), is_whole=is_whole)
    if 2 * (number_count + sum(count for shape, count in shapes.items() if looks_like_number(shape))) < total:
        return None
    if number_count:
        example = next(chain(_fields(samples), gaps))
        remedy = "pass types={{column}: float}, and name the words for a gap in nulls="
        return Refused(
            f"has text such as {short_repr(example)} among its numbers", remedy, _some([*gaps, *shapes])
        )
    return _order_of_numbers(samples, list(shapes), gaps, may_be_text=not (gaps or is_summed))


def _fields(samples: Sequence[FieldSample]) -> Iterable[str]:
    return chain.from_iterable(sample.filled() for sample in samples)


def _some(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(islice(dict.fromkeys(texts), MAX_EXAMPLES))


def _remedy_for_word(word: str) -> str:
    return f"if that marks a gap, pass nulls=[{short_repr(word)}]; else convert the column in a map"


def examples_of(sample: FieldSample, order: ByValue | Refused) -> tuple[str, ...]:
    """Return fields by which tasks know a column that a function has renamed. Each shape is among them."""
    fields = [text for text in dict.fromkeys(sample.filled()) if not has_year_first(text)]
    if isinstance(order, Refused):
        fields = [text for text in fields if shape_of(text) in order.shapes]
    return _some([*{shape_of(text): text for text in reversed(fields)}.values(), *fields])


# -- numbers ---------------------------------------------------------------------------------------------


def _order_of_numbers(
    samples: Sequence[FieldSample], shapes: list[str], gaps: list[str], *, may_be_text: bool
) -> Order:
    example = next(iter(_fields(samples)))
    if may_be_text and (pattern := _pattern_of_codes(shapes)):
        return AsText(example, pattern, are_dates=False)
    reading = Numbers(samples[0].decimal, samples[0].thousands)
    others = {shape for shape in shapes if reading.key(shape) is None}
    # In JSON, quotes may say that "3.10" is a version.
    if not others and (len(shapes) == 1 or not any(sample.is_json for sample in samples)):
        return ByValue(example, reading)
    # What a function has padded is in order.
    padded = max((shape for shape in shapes if shape.isdigit()), key=len, default=None)
    unconverted = tuple(sorted(_some(shape for shape in (*others, *gaps, *shapes) if shape != padded)))
    if not others:
        remedy = "pass types={{column}: float} or int"
        return Refused(f"holds numbers in quotes, such as {short_repr(example)}", remedy, unconverted)
    cause, remedy = _cause_of_text(samples, others)
    return Refused(f"holds numbers, but is text because of {short_repr(cause)}", remedy, unconverted)


def _pattern_of_codes(shapes: Sequence[str]) -> str:
    """Return a pattern of fields of one width, whose text is in order; "" if these are not such fields."""
    if len(shapes) == 1 and not re.search(r"[-\u2212(]|1[eE]", shapes[0]):  # no sign or exponent
        return _pattern_of(shapes[0])
    are_codes = all(shape.isascii() and shape.isalnum() and "1" in shape for shape in shapes)
    if are_codes and len(set(map(len, shapes))) == 1:  # such as ISBNs, which may end in X
        return f"[0-9A-Za-z]{{{len(shapes[0])}}}"
    return ""


def _cause_of_text(samples: Sequence[FieldSample], shapes: set[str]) -> tuple[str, str]:
    """Return a field with one of these shapes, which are no plain numbers, and the remedy for it."""
    words = {shape for shape in shapes if not looks_like_number(shape)}
    cause = next(text for text in _fields(samples) if shape_of(text) in (words or shapes))
    if words:
        return cause, _remedy_for_word(cause)
    if re.fullmatch(r"[-+\d.,'\u2019\s]+\d", cause) and not samples[0].is_json:
        return cause, "name the separators of its numbers in decimal= and thousands="
    return cause, "convert it in a map"


def _pattern_of(shape: str) -> str:
    escaped = (f"\\{one}" if one in r"\.^$*+?()[]{}|" else one for one in shape)
    return "".join(escaped).replace("1", "[0-9]")


def two_spellings(sample: FieldSample) -> tuple[str, str] | None:
    """Return two fields that are one float but may be two things, as 3.1 and 3.10. Not so 10 and 10.0."""
    seen: dict[float, tuple[str, str]] = {}
    if sample.decimal != "." or sample.thousands or not sample.has(r".*(\.\d*[1-9]0+\s*$|\d[eE]|\d{16})"):
        return None
    for text in dict.fromkeys(map(str.strip, sample.filled())):
        number = float(text)
        digits = re.sub(r"\.0*$", "", text).lstrip("+-0")
        earlier_digits, earlier = seen.setdefault(number, (digits, text))
        if number and digits != earlier_digits:
            return earlier, text
    return None


# -- dates -----------------------------------------------------------------------------------------------


def _order_of_dates(
    samples: Sequence[FieldSample], shapes: list[str], *, has_gaps: bool, is_whole: bool
) -> Order:
    fields = list(dict.fromkeys(_fields(samples)))
    if not has_gaps and (pattern := _pattern_in_order(fields, shapes, is_whole=is_whole)):
        return AsText(fields[0], pattern, are_dates=True, is_full=all(sample.is_full for sample in samples))
    unconverted = _some(shape for shape in shapes if not has_year_first(shape)) or _some(shapes[1:])
    if words := {shape for shape in shapes if not looks_like_date(shape)}:
        word = next(text for text in fields if shape_of(text) in words)
        return Refused(f"has {short_repr(word)} among its dates", _remedy_for_word(word), unconverted)
    try:
        return ByValue(fields[0], _only_reading(fields, shapes, is_whole=is_whole))
    except _Unclear as problem:
        return Refused(str(problem), _PARSE, unconverted)


class _Unclear(Exception):
    """Some dates have no reading, or several. The message continues "the column …"."""


def _only_reading(fields: Sequence[str], shapes: Sequence[str], *, is_whole: bool) -> Dates:
    """Return the one way to read all these dates, or raise `_Unclear`."""
    doubtful = {shape for shape in shapes if moment_of(shape, True) and not moment_of(shape, None)}
    fitting = _fitting_moments(fields, (True, False) if doubtful else (None,))
    day_first, moments = next(iter(fitting.items()))
    _check_one_kind(fields, shapes, moments)
    # Where people write points, the day stands first.
    is_open = len(fitting) == 2 and not all(re.search(r"1\. ?11?\.", shape) for shape in doubtful)
    if is_open and not (is_whole and _ranks(fitting[True]) == _ranks(fitting[False])):
        example = next(text for text in fields if shape_of(text) in doubtful)
        raise _Unclear(f"holds dates such as {short_repr(example)}, whose day and month cannot be told apart")
    return Dates(day_first, (moments[0].kind,))


def _fitting_moments(fields: Sequence[str], ways: Sequence[bool | None]) -> dict[bool | None, list[Moment]]:
    """Return what the fields mean, for each value of `day_first` that fits them all."""
    fitting = {}
    furthest = 0
    for day_first in ways:
        moments = [moment_of(text, day_first) for text in fields]
        if None in moments:
            furthest = max(furthest, moments.index(None))
        else:
            fitting[day_first] = list(filter(None, moments))
    if fitting:
        return fitting
    misfit = short_repr(fields[furthest])
    if lacks_year(fields[furthest]):
        raise _Unclear(f"seems to hold dates without a year of four digits, such as {misfit}")
    raise _Unclear(f"holds dates, but {misfit} is none, or fits no way to read them all")


def _check_one_kind(fields: Sequence[str], shapes: Sequence[str], moments: Sequence[Moment]) -> None:
    may_be_durations = not any("m" in shape.lower() for shape in shapes)  # none has AM or PM
    examples = {}
    for text, moment in zip(fields, moments, strict=True):
        # As a duration, 59:30 is less than 1:02:03.
        colons = text.count(":") if moment.kind == "time" and may_be_durations else 0
        examples[moment.kind, colons] = short_repr(text)
    if len(examples) > 1:
        one, other, *_ = examples.values()
        raise _Unclear(f"holds dates or times as unlike as {one} and {other}")


def _ranks(moments: Sequence[tuple[str, int]]) -> list[int]:
    return sorted(range(len(moments)), key=moments.__getitem__)


def _pattern_in_order(fields: Sequence[str], shapes: Sequence[str], *, is_whole: bool) -> str:
    """Return a pattern of these dates under which text has the order of time; "" if there is none."""
    longest = max(shapes, key=len)
    if not all(has_year_first(shape) and looks_like_date(shape) for shape in shapes):
        return ""
    if zone := _OFFSET.search(longest):
        ending = fields[0][zone.start(1) :]
        is_one_zone = len(shapes) == 1 and all(text.endswith(ending) for text in fields)
        # Later rows may be in summer time, or have fractions of a second.
        may_change = not is_whole and moment_of(longest, None) is not None
        if not is_one_zone or (may_change and ending.strip() not in ("Z", "UTC")):
            return ""
        return _pattern_of(longest[: zone.start(1)]) + re.sub(r"([+()])", r"\\\1", ending)
    if not all(map(longest.startswith, shapes)):
        return ""
    seconds = r"(:[0-9]{2}([.,][0-9]+)?)?"
    if longest.startswith("11:"):
        return "[0-9]{2}:[0-9]{2}" + (r"\.[0-9]+" if "." in longest[:6] else seconds)
    clock = f"({longest[10:11] or '[T ]'}[0-9]{{2}}:[0-9]{{2}}{seconds})?"
    return f"{_pattern_of(longest[:7])}({_pattern_of(longest[4])}[0-9]{{2}}{clock})?"
