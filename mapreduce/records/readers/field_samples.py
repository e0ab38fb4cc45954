"""The sampled fields of one column, of CSV, JSON or folders.

Most questions about a column depend only on its *shapes*: its fields with a 1 for each digit. A million dates
have a few shapes. Fields are only collected here, and looked at when somebody asks, which for most columns is
never.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, islice

from mapreduce.records.readers.dates import DATE_GAPS, looks_like_date, may_be_date

# A sample of many files on a ring has no other bound. Beyond it, each batch adds one field of each shape.
MAX_CHARACTERS = 8 << 20
# So many fields show whether the others are worth a look.
FIRST_FIELDS = 20

_AS_ONES = str.maketrans("0123456789", "1" * 10)
_DIGITS = (
    r"(\d+|\d{1,3}(?P<sign>[.,'\u2019 \xa0\u202f])(\d\d,)*\d{3}((?P=sign)\d{3})*(?!(?P=sign)\d))([.,]\d*)?"
    r"|[.,]\d+"
)
_CURRENCY = r"([A-Z]{0,2}[$£¥\u20a0-\u20c0]|USD|EUR|GBP|CHF|CAD|AUD|JPY|CNY|INR|BRL|PLN|SEK|kr\.?|R[sp]\.?)"
# Also with a currency, a percent sign, a unit, or the parentheses and minus signs of reports.
_WRITTEN_NUMBER = re.compile(
    rf"\(?[+\-\u2212]?({_CURRENCY}\s?)?[\-\u2212]?(({_DIGITS})([eE][+-]?\d{{1,4}})?|(?i:inf|infinity))"
    rf"(\s?(%|{_CURRENCY})|\s[^\W\d]{{1,3}}|[kKM]|[kKMGT]i?B|[kcm][gms])?[-)]?"
)


def shape_of(text: str) -> str:
    """Return a text with a 1 for each digit."""
    return text.translate(_AS_ONES)


def looks_like_number(text: str) -> bool:
    """Whether a person would read a field as a number, however it is written."""
    return _WRITTEN_NUMBER.fullmatch(text.strip()) is not None


@dataclass(eq=False)
class FieldSample:
    """The texts of a column. Ask it only after the last `add`.

    Attributes:
        is_whole: No row was left out.
        is_json: The texts are quoted in their file.
        number_count: So many values are numbers of JSON, and not among the texts.
        has_nulls: Some rows have no text for it, because they lack it, or have null or a word of `nulls=`.
        nulls_gaps: The reader makes None of the words for a gap.
        decimal, thousands: The reader takes these signs for separators in numbers.
    """

    is_whole: bool = False
    is_json: bool = False
    number_count: int = 0
    has_nulls: bool = False
    nulls_gaps: bool = False
    decimal: str = "."
    thousands: str = ""
    _batches: list[str] = field(default_factory=list)  # a line for each field
    _size: int = 0

    def add(self, texts: Sequence[str]) -> str:
        """Take some fields, and return them as lines."""
        if not texts:
            return ""
        lines = "\n".join(texts)
        if lines.count("\n") >= len(texts):
            lines = "\n".join([text.replace("\n", "\r") for text in texts])
        kept = lines
        if self._size > MAX_CHARACTERS:
            kept = "\n".join(dict(zip(shape_of(lines).split("\n"), lines.split("\n"), strict=True)).values())
        if self._size < 2 * MAX_CHARACTERS:
            self._batches.append(kept)
            self._size += len(kept)
        return lines + "\n"

    def has(self, pattern: str) -> bool:
        """Whether a field begins with a match of a regular expression."""
        return any(map(re.compile(rf"^[^\S\n]*(?:{pattern})", re.MULTILINE).search, self._batches))

    def has_any(self, signs: Iterable[str]) -> bool:
        """Whether a field has one of these characters."""
        return any(sign in lines for sign in signs for lines in self._batches)

    def filled(self) -> Iterator[str]:
        """Yield the fields that are no gaps."""
        return (text for text in self._all() if text.strip() not in DATE_GAPS)

    def _all(self) -> Iterable[str]:
        return chain.from_iterable(lines.split("\n") for lines in self._batches)

    @cached_property
    def first(self) -> list[str]:
        """The first fields that are no gaps."""
        return list(islice(self.filled(), FIRST_FIELDS))

    @cached_property
    def _all_shapes(self) -> Counter[str]:
        return Counter(chain.from_iterable(shape_of(lines).split("\n") for lines in self._batches))

    @cached_property
    def shapes(self) -> dict[str, int]:
        """How many fields that are no gaps have each shape."""
        return {shape: count for shape, count in self._all_shapes.items() if shape.strip() not in DATE_GAPS}

    @property
    def gaps(self) -> list[str]:
        """The words for a gap that it has. An empty field of CSV is none, since it is None anyway."""
        words = (shape for shape in self._all_shapes if shape not in self.shapes)
        return [word for word in words if word or self.is_json]

    @property
    def is_full(self) -> bool:
        """Whether every row has a value."""
        return not self.has_nulls and len(self.shapes) == len(self._all_shapes)

    @property
    def begins_with_dates(self) -> bool:
        """Whether most of its first fields are real dates, unlike codes such as 1234-56."""
        real = list(filter(may_be_date, self.first))
        return bool(real) and 2 * len(real) >= sum(map(looks_like_date, self.first))

    @property
    def may_hold_values(self) -> bool:
        """Whether it begins with a number or a date, and so is worth a look."""
        return bool(self.number_count) or any(map(looks_like_number, self.first)) or self.begins_with_dates

    @cached_property
    def holds_dates(self) -> bool:
        """Whether all its values are dates, times or gaps."""
        if self.number_count or not all(map(looks_like_date, self.first)):
            return False
        return self.begins_with_dates and all(map(looks_like_date, self.shapes))
