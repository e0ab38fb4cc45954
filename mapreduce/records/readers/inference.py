"""Which type a CSV column has, judged by a sample of its fields.

`type_of` is the one rule. It judges the sample, and `typed_field` holds every later field to it: `int("007")`
would succeed, and turn a code into a number without a word.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import islice
from typing import TYPE_CHECKING, Any

from mapreduce.records.readers.field_types import EXACT_FLOATS, converted, plain_number
from mapreduce.records.values.columns import short_repr

if TYPE_CHECKING:
    from mapreduce.records.readers.tables import Csv

# What R, Excel, numpy and databases write for a gap. In a text column they stay: NA is also Namibia.
GAPS = frozenset({"", "NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N"})
_DATE_GAPS = GAPS | {"NaT"}

_NUMBER = re.compile(
    r"""(?P<code>     [+-]?0\d.* | \+\d{7,} | [+-]?\d{20,} )  # padded, a phone number, or a long id
      | (?P<integer>  [+-]?\d+ )
      | [+-]? ( (\d+\.?\d* | \.\d+) (e[+-]?\d+)? | inf | infinity )""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
# Most fields are like these, and need no further look.
_USUAL: dict[type, re.Pattern[str]] = {
    int: re.compile(r"-?(?:0|[1-9][0-9]{0,14})"),
    float: re.compile(r"-?(?:0|[1-9][0-9]{0,14})(?:\.[0-9]+)?"),
}
# What shows that a field is really several. Prose has spaces too, so a space must stand beside a number.
_DELIMITED = {sign: re.compile(re.escape(sign)) for sign in ";\t|"} | {" ": re.compile(r"\d | -?\d")}
_WITH_SEPARATORS = re.compile(r"[+-]?(\d+|\d{1,3}([.,' \xa0\u202f]\d{3})+)([.,]\d+)?", re.ASCII)
_WITH_DECIMAL_POINT = re.compile(r"[+-]?[1-9]\d{0,2}((?P<sign>[,' \xa0\u202f])\d{3})+(\.\d+)?", re.ASCII)
_GROUPED = re.compile(r"[+-]?[1-9]\d{0,2}\.\d{3}", re.ASCII)
_USUAL_LINES = re.compile(rf"(?:(?:{_USUAL[float].pattern})?\n)*+")
_PLAIN_NUMBER = re.compile(r"[+-]?((\d+\.?\d*|\.\d+)(e[+-]?\d{1,4})?|inf|infinity)", re.ASCII | re.IGNORECASE)
# Also with a currency, a percent sign, a unit, or the parentheses and minus signs of reports.
_WRITTEN_NUMBER = re.compile(
    rf"\(?[+\-\u2212]?([$€£¥₹]\s?)?[\-\u2212]?({_WITH_SEPARATORS.pattern}|{_PLAIN_NUMBER.pattern})"
    r"(\s?[%$€£¥₹]|\s[^\W\d]{1,3})?[-)]?"
)
# Dates that begin with their weekday, day or month, and perhaps a time.
_WEEKDAY = r"(mon|tue|wed|thu|fri|sat|sun)[a-z]*"
_MONTH = r"(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*"
_UNORDERED_DATE = re.compile(
    rf"""( \d\d?/\d\d?/\d\d(\d\d)? | \d\d?[.-]\d\d?[.-]\d{{4}}
         | \d\d?[ /-]{_MONTH}[ /-]\d\d(\d\d)? | {_MONTH}[ ]\d\d?,?[ ]\d{{4}}
         | {_WEEKDAY},?[ ]+(\d\d?[ ]{_MONTH}|{_MONTH}[ ]+\d\d?) ) ([ :T,].*)?""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
_ISO_DATE = re.compile(r"\d{4}([-/.])\d\d\1\d\d([ T]\d\d.*)?", re.ASCII)
# So many fields of a column tell whether it holds such dates.
DATE_FIELDS = 20
_AS_ZEROS = str.maketrans("123456789", "0" * 9)
# More different words than these do not all stand for gaps.
MAX_GAP_WORDS = 8


class LongInteger(int):
    """The type of a field that fits an int column, but would be rounded in a float column."""


# For each type of column, the types of the fields that it holds. The first that fits is chosen.
_HOLDS: dict[type, set[type]] = {bool: {bool}, int: {int, LongInteger}, float: {int, float}}


def type_of(text: str, reader: Csv) -> type:
    """Return the narrowest type of a field that is stripped and no gap."""
    plain = _without_separators(text, reader)
    if reader.decimal != "." and plain == text and "." in text:
        return str  # beside decimal commas, 1.234 is likely a thousand
    number = _NUMBER.fullmatch(plain)
    if number is None:
        return bool if text.lower() in ("true", "false") else str
    if number["code"]:
        return str
    if not number["integer"]:
        return float
    value = int(plain)
    if abs(value) <= EXACT_FLOATS:
        return int
    return LongInteger if -(1 << 63) <= value < 1 << 63 else str


def typed_field(text: str | None, kind: type, reader: Csv, *, is_inferred: bool) -> Any:
    """Return a field of `read_csv` as its column's type. Raises one of `NOT_CONVERTIBLE`."""
    if text is None or kind is str:
        return text
    text = text.strip()
    if text in GAPS:
        return None
    if is_inferred and type_of(text, reader) not in _HOLDS.get(kind, ()):
        raise ValueError
    return converted(_without_separators(text, reader), kind)


def typed_column(texts: Iterable[Any], kind: type, reader: Csv, *, is_inferred: bool) -> list[Any]:
    """Apply the reader's `nulls` and `typed_field` to many fields, faster than one by one."""
    nulls = frozenset(reader.nulls)
    if kind is str:
        return [None if text in nulls else text for text in texts]
    usual = _USUAL.get(kind) if reader.decimal == "." else None
    values: list[Any] = []
    for text in texts:
        if text in nulls:
            values.append(None)
        elif usual and usual.fullmatch(text):
            values.append(kind(text))
        else:
            values.append(typed_field(text, kind, reader, is_inferred=is_inferred))
    return values


def misfit(column: str, text: str, kind: type, reader: Csv) -> str:
    """Return the message for a field that does not fit the type inferred for its column."""
    needs_float = kind is int and type_of(text.strip(), reader) is float
    remedy = f"types={{{column!r}: {'float' if needs_float else 'str'}}}"
    if not any(map(str.isdigit, text)):
        remedy += f", or nulls=[{short_repr(text)}] if it marks a gap"
    return (
        f"{short_repr(text)} does not fit column {column!r}, which is {kind.__name__} in the rows that "
        f"read_csv sampled; pass {remedy}"
    )


def _without_separators(text: str, reader: Csv) -> str:
    if reader.decimal == "." and not reader.thousands:
        return text
    digits, mark, exponent = text.upper().partition("E")
    plain = plain_number(digits, reader.decimal, reader.thousands)
    return text if plain == digits else plain + mark + exponent


def looks_like_date(text: str) -> bool:
    """Whether a field is a date in a usual format, with or without a time."""
    return bool(_ISO_DATE.fullmatch(text.strip()) or _UNORDERED_DATE.fullmatch(text.strip()))


def looks_like_number(text: str) -> bool:
    """Whether a person would read a field as a number, however it is written."""
    return _WRITTEN_NUMBER.fullmatch(text.strip()) is not None


@dataclass(frozen=True, slots=True)
class NumbersInText:
    """A column that is text, although most of its fields are numbers whose order as text is another.

    Attributes:
        cause: This field is one that made the column text.
        are_plain: All fields are numbers or gaps without any conversion, and `cause` is a code like "007".
        decimal, thousands: The reader uses these separators in numbers.
    """

    cause: str
    are_plain: bool
    decimal: str = "."
    thousands: str = ""

    def number_of(self, text: str) -> Decimal | None:
        """Return the value of a field, if it is a plain number."""
        plain = plain_number(text.strip(), self.decimal, self.thousands)
        return Decimal(plain) if _PLAIN_NUMBER.fullmatch(plain) else None

    def remedy(self, column: str) -> str:
        """Say how to read the column as numbers."""
        if self.are_plain:
            return f"pass types={{{column!r}: float}} or int"
        if _WITH_SEPARATORS.fullmatch(self.cause):
            return f"pass {_signs_of(self.cause)}"
        if looks_like_number(self.cause):
            return "convert it in a map"
        return "convert it in a map, or name the words for a gap in nulls="


def _signs_of(number: str) -> str:
    """Return the options with which a number that has separators may be meant."""
    if grouped := _WITH_DECIMAL_POINT.fullmatch(number):
        is_ambiguous = number.count(",") == 1 and "." not in number
        return f"thousands={grouped['sign']!r}" + (" or decimal=','" if is_ambiguous else "")
    sign = next((one for one in number if one in "' \xa0\u202f"), ".")
    return f"decimal=',' and thousands={sign!r}"


@dataclass(slots=True)
class GapsAmongDates:
    """Finds words such as NA in a column of dates. That column is text, so they stay, and win `max`."""

    _date_count: int = 0
    _others: Counter[str] = field(default_factory=Counter)  # the first `MAX_GAP_WORDS` + 1

    def add(self, texts: Iterable[str], nulls: Container[str] = ()) -> None:
        """Take some fields into account."""
        if len(self._others) > MAX_GAP_WORDS:
            return
        for text, count in Counter(texts).items():
            if not text or text in nulls:
                continue
            if looks_like_date(text):
                self._date_count += count
                continue
            self._others[text] += count
            if len(self._others) > MAX_GAP_WORDS:
                return

    def doubt(self, column: str, nulls: Sequence[str]) -> str | None:
        """Say which words seem to stand for missing dates, and what to do."""
        others = {text: count for text, count in self._others.items() if text not in nulls}
        unknown_count = sum(count for text, count in others.items() if text.strip() not in _DATE_GAPS)
        words = [text for text in others if not any(map(str.isdigit, text))]
        if not words or len(self._others) > MAX_GAP_WORDS or self._date_count <= unknown_count:
            return None
        return (
            f"column {column!r} holds dates and {short_repr(words[0])}, which is counted and compared like "
            f"any text; if that marks a gap, pass nulls={[*filter(None, nulls), *words]!r}; "
            f"if it is text, pass types={{{column!r}: str}}"
        )


@dataclass(slots=True)
class ColumnSample:
    """What the sampled fields of one column say about its type. `is_blank`: none holds any text."""

    name: str
    reader: Csv
    is_blank: bool = True
    _kinds: set[type] = field(default_factory=set)
    _number_count: int = 0
    _formatted_count: int = 0  # of numbers with separators, a currency or a percent sign
    _word_count: int = 0
    _words: dict[str, None] = field(default_factory=dict)  # the first `MAX_GAP_WORDS` + 1
    _code: str = ""
    _formatted_number: str = ""
    _shapes: set[str] = field(default_factory=set)  # of numbers, with 0 for each digit; two tell enough
    _grouped: str | None = ""  # a field such as 1.234; None once a point is surely a decimal point
    _first_fields: list[str] = field(default_factory=list)  # up to `DATE_FIELDS`, without gaps
    _delimiters: Sequence[str] = tuple(_DELIMITED)  # those that all fields hold
    _date_gaps: GapsAmongDates = field(default_factory=GapsAmongDates)

    def add(self, texts: Sequence[str]) -> None:
        """Take some fields into account."""
        self._delimiters = [sign for sign in self._delimiters if all(map(_DELIMITED[sign].search, texts))]
        filled = (text for text in filter(None, texts) if text not in GAPS and text not in self.reader.nulls)
        self._first_fields += islice(filled, DATE_FIELDS - len(self._first_fields))
        self._date_gaps.add(texts, self.reader.nulls)
        if self._is_plainly_text() or self._add_usual(texts):
            return
        for text, count in Counter(texts).items():
            if text not in self.reader.nulls:
                self._add_field(text.strip(), count)
            if self._is_plainly_text():
                return

    def _has_many_words(self) -> bool:
        return len(self._words) > MAX_GAP_WORDS

    def _is_mostly_numbers(self) -> bool:
        return self._number_count + self._formatted_count >= max(1, self._word_count)

    def _is_plainly_text(self) -> bool:
        """Whether further fields need no look."""
        return self._has_many_words() and not self._is_mostly_numbers()

    def _add_usual(self, texts: Sequence[str]) -> bool:
        """Judge fields with one search if all are plain numbers or empty, as in most columns of numbers."""
        lines = "\n".join(texts) + "\n"
        if self.reader.decimal != "." or not _USUAL_LINES.fullmatch(lines) or lines.count("\n") > len(texts):
            return False
        if any(word and f"\n{word}\n" in f"\n{lines}" for word in self.reader.nulls):
            return False
        if count := len(texts) - texts.count(""):
            self.is_blank = False
            self._kinds.add(float if "." in lines else int)
            self._number_count += count
            self._note_shapes(lines)
        return True

    def _add_field(self, text: str, count: int) -> None:
        if text:
            self.is_blank = False
        if text in GAPS:
            return
        kind = type_of(text, self.reader)
        self._kinds.add(kind)
        if kind is bool:
            return
        is_code = kind is str and _is_code(text, self.reader)
        if kind is not str or is_code:
            self._number_count += count
            self._code = self._code or (text if is_code else "")
        elif looks_like_number(text):
            self._formatted_count += count
            self._formatted_number = text
        else:
            if not self._has_many_words():
                self._words[text] = None
            self._word_count += count
            return
        self._note_shapes(f"{text}\n")

    def _note_shapes(self, lines: str) -> None:
        if len(self._shapes) < 2:
            self._shapes.update(filter(None, lines.translate(_AS_ZEROS).split("\n")))
        if self._grouped is not None and "." in lines:
            with_point = [line for line in lines.split("\n") if "." in line]
            self._grouped = with_point[0] if all(map(_GROUPED.fullmatch, with_point)) else None

    @property
    def is_empty(self) -> bool:
        """Whether it has seen only gaps."""
        return not self._kinds

    @property
    def kind(self) -> type:
        """The narrowest type that holds all fields; text if there were none."""
        if self.is_empty:
            return str
        return next((kind for kind, held in _HOLDS.items() if self._kinds <= held), str)

    @property
    def date_in_text(self) -> str:
        """A field, if the column holds dates whose order as text is not that of time; else ""."""
        return unordered_date(self._first_fields)

    def missed_delimiter(self, *, is_only_column: bool) -> str | None:
        """Return a sign that seems to divide this column into several."""
        if self.is_blank:
            return None
        for sign in self._delimiters:
            evidence = (sign in self.name, is_only_column)
            if all(evidence) or (any(evidence) and sign != " "):
                return sign
        return None

    def may_mark_thousands(self) -> str | None:
        """Return a field such as 1.234, if all points in a column of floats may mark thousands."""
        return self._grouped if self.kind is float else None

    def numbers_in_text(self) -> NumbersInText | None:
        """Say whether it is text that would be compared unlike its numbers. Codes of one width are not."""
        if self.kind is not str or not self._is_mostly_numbers():
            return None
        has_gap_words = bool(self._words) and not self._has_many_words()
        if len(self._shapes) < 2 and not has_gap_words and "-" not in "".join(self._shapes):
            return None
        cause = next(iter(self._words), self._formatted_number)
        are_plain = not cause and bool not in self._kinds
        cause = cause or self._code or ("a long integer" if are_plain else "true")
        return NumbersInText(cause, are_plain, self.reader.decimal, self.reader.thousands)

    def doubt(self) -> str | None:
        """Say why a column that seems to be meant for numbers or dates is text, and what to do."""
        if _WITH_SEPARATORS.fullmatch(self._formatted_number) and not self._words:
            cause = self._formatted_number
            remedy = f"if that is a number, name its signs, as in {_signs_of(cause)}"
        elif self._formatted_number and not self._words:
            cause = self._formatted_number
            remedy = "if that is a number, convert it in a map"
        elif 0 < len(self._words) <= MAX_GAP_WORDS and self._number_count > self._word_count:
            cause = next(iter(self._words))
            remedy = (
                f"if that marks a gap, pass nulls=[{', '.join(map(short_repr, self._words))}]; if the file "
                "has a title or totals, skip_lines= or footer_lines="
            )
        else:
            return self._date_gaps.doubt(self.name, self.reader.nulls)
        return (
            f"column {self.name!r} is read as text because of {short_repr(cause)}; {remedy}; "
            f"if it is text, pass types={{{self.name!r}: str}}"
        )


def _is_code(text: str, reader: Csv) -> bool:
    """Whether a field that `type_of` makes text is a plain number all the same."""
    plain = _without_separators(text, reader)
    has_stray_point = reader.decimal != "." and plain == text and "." in text
    return not has_stray_point and _PLAIN_NUMBER.fullmatch(plain) is not None


def unordered_date(texts: Sequence[str]) -> str:
    """Return the first text if all are dates whose order as text is not that of time; else ""."""
    fields = [text.strip() for text in texts]
    return fields[0] if fields and all(map(_UNORDERED_DATE.fullmatch, fields)) else ""
