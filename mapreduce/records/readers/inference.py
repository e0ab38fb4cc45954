"""Which type a CSV column has, judged by a sample of its fields.

`type_of` is the one rule. It judges the sample, and `typed_field` holds every later field to it: `int("007")`
would succeed, and turn a code into a number without a word.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from mapreduce.records.readers.dates import DATE_GAPS
from mapreduce.records.readers.field_samples import FieldSample, looks_like_number
from mapreduce.records.readers.field_types import EXACT_FLOATS, GAPS, converted, plain_number
from mapreduce.records.readers.rows import columns_like
from mapreduce.records.values.columns import short_repr

if TYPE_CHECKING:
    from mapreduce.records.readers.tables import Csv

_NUMBER = re.compile(
    r"""(?P<code>     [+-]?0\d.* | \+\d{7,} | [+-]?\d{20,} )  # padded, a phone number, or a long id
      | (?P<integer>  [+-]?\d+ )
      | [+-]? ( (\d+\.?\d* | \.\d+) (e[+-]?\d+)? | inf | infinity )""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
# What shows that a field is really several. Prose has spaces too, so a space must stand beside a number.
_DELIMITED = {sign: re.compile(re.escape(sign)) for sign in ";\t|"} | {" ": re.compile(r"\d | -?\d")}
_USUAL_LINES = re.compile(r"(?:(?:-?(?:0|[1-9][0-9]{0,14})(?:\.[0-9]+)?)?\n)*+")
# More different words than these do not all stand for gaps.
MAX_GAP_WORDS = 8
# Fields such as 007, 12a and $9 are values, so they stay text whatever marks a gap. Excel's #DIV/0! is none.
_TEXT_WITH_DIGITS = r"[+-]?0\d|(?=[^#\s])(?=.*\d).*[^-+\d.,'\u2019\seE]"


class LongInteger(int):
    """The type of a field that fits an int column, but would be rounded in a float column."""


# For each type of column, the types of the fields that it holds. The first that fits is chosen.
_HOLDS: dict[type, set[type]] = {bool: {bool}, int: {int, LongInteger}, float: {int, float}}


class Notation(NamedTuple):
    """How the fields of one column are written.

    Attributes:
        decimal, thousands: Its numbers have these separators.
        nulls: These fields are None.
        is_sampled: A sample has shown the separators, and the user has not named them.
    """

    decimal: str = "."
    thousands: str = ""
    nulls: frozenset[str] = frozenset()
    is_sampled: bool = False

    @property
    def is_plain(self) -> bool:
        """Whether Python reads its numbers as they are."""
        return self.decimal == "." and not self.thousands

    def usual_pattern(self, kind: type) -> str:
        """Return what most fields of int or float match, for `re` and Arrow. They need no further look."""
        groups = (
            f"|[1-9][0-9]{{0,2}}(?:{_literal(self.thousands)}[0-9]{{3}}){{1,4}}" if self.thousands else ""
        )
        fraction = f"(?:{_literal(self.decimal)}[0-9]+)?" if kind is float else ""
        return f"-?(?:0|[1-9][0-9]{{0,14}}{groups}){fraction}"


def _literal(sign: str) -> str:
    return re.escape(sign) if sign.isascii() and sign != " " else sign


def notations_of(reader: Csv, names: Iterable[str]) -> dict[str, Notation]:
    """Return the notation of some columns. A step may spell them unlike the header."""
    common = Notation(reader.decimal, reader.thousands, frozenset(reader.nulls))
    own = dict.fromkeys(reader.dates, common._replace(nulls=common.nulls | DATE_GAPS))
    own |= {name: Notation(*signs, common.nulls, True) for name, signs in (reader.separators or {}).items()}
    known = set(reader.all_columns if own else ())
    notations = {}
    for name in names:
        alike = () if name in known or not own else columns_like(tuple(own), name)
        notations[name] = own.get(alike[0] if alike else name, common)
    return notations


def narrowest(kinds: Set[type]) -> type:
    """Return the type of a column whose fields have these types."""
    return next((kind for kind, held in _HOLDS.items() if kinds and kinds <= held), str)


def type_of(text: str, notation: Notation) -> type:
    """Return the narrowest type of a field that is stripped and no gap."""
    plain = _without_separators(text, notation)
    if _has_stray_point(text, plain, notation):
        return str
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


def typed_field(text: str | None, kind: type, notation: Notation, *, is_inferred: bool) -> Any:
    """Return a field of `read_csv` as its column's type. Raises one of `NOT_CONVERTIBLE`."""
    if text is None or text in notation.nulls:
        return None
    if kind is str:
        return text
    text = text.strip()
    if text in GAPS:
        return None
    if is_inferred and type_of(text, notation) not in _HOLDS.get(kind, ()):
        raise ValueError
    plain = _without_separators(text, notation)
    if notation.is_sampled and _has_stray_point(text, plain, notation):
        raise ValueError
    return converted(plain, kind)


def typed_column(texts: Iterable[Any], kind: type, notation: Notation, *, is_inferred: bool) -> list[Any]:
    """Apply `typed_field` to many fields, faster than one by one."""
    decimal, thousands, nulls, _ = notation
    if kind is str:
        return [None if text in nulls else text for text in texts]
    usual = re.compile(notation.usual_pattern(kind)) if kind in (int, float) else None
    is_plain = notation.is_plain
    values: list[Any] = []
    for text in texts:
        if text in nulls:
            values.append(None)
        elif usual and usual.fullmatch(text):
            values.append(kind(text if is_plain else text.replace(thousands, "").replace(decimal, ".")))
        else:
            values.append(typed_field(text, kind, notation, is_inferred=is_inferred))
    return values


def misfit(column: str, text: str, kind: type, notation: Notation) -> str:
    """Return the message for a field that does not fit the type inferred for its column."""
    needs_float = kind is int and type_of(text.strip(), notation) is float
    remedy = f"types={{{column!r}: {'float' if needs_float else 'str'}}}"
    if not any(map(str.isdigit, text)):
        remedy += f", or nulls=[{short_repr(text)}] if it marks a gap"
    elif needs_float and notation.is_plain and re.fullmatch(r"-?[1-9]\d{0,2}\.\d{3}", text.strip()):
        remedy += ", or decimal=',' and thousands='.' if its point marks thousands"
    elif not needs_float and looks_like_number(text) and not text.strip().isalnum():
        remedy += ", or name its separators in decimal= and thousands="
    return (
        f"{short_repr(text)} does not fit column {column!r}, which is {kind.__name__} in the rows that "
        f"read_csv sampled; pass {remedy}"
    )


def _without_separators(text: str, notation: Notation) -> str:
    if notation.is_plain:
        return text
    digits, mark, exponent = text.upper().partition("E")
    plain = plain_number(digits, notation.decimal, notation.thousands)
    return text if plain == digits else plain + mark + exponent


def _has_stray_point(text: str, plain: str, notation: Notation) -> bool:
    """Beside decimal commas, 1.234 is likely a thousand."""
    return notation.decimal != "." and plain == text and "." in text


@dataclass(slots=True)
class ColumnSample:
    """What the sampled fields of one column say about its type. `is_blank`: none holds any text."""

    name: str
    reader: Csv
    is_blank: bool = True
    fields: FieldSample = field(default_factory=FieldSample)
    _kinds: set[type] = field(default_factory=set)
    _delimiters: Sequence[str] = tuple(_DELIMITED)  # those that all fields hold

    def add(self, texts: Sequence[str]) -> None:
        """Take some fields into account."""
        self._delimiters = [sign for sign in self._delimiters if all(map(_DELIMITED[sign].search, texts))]
        if any(self.reader.nulls):
            given, texts = texts, [text for text in texts if text not in self.reader.nulls]
            self.fields.has_nulls |= len(texts) < len(given)
        lines = self.fields.add(texts)
        if str in self._kinds:
            return
        if self.reader.decimal == "." and _USUAL_LINES.fullmatch(lines):  # as in most columns of numbers
            if any(texts):
                self.is_blank = False
                self._kinds.add(float if "." in lines else int)
            return
        notation = Notation(self.reader.decimal, self.reader.thousands)
        for text in map(str.strip, set(texts)):
            self.is_blank = self.is_blank and not text
            if text not in GAPS:
                self._kinds.add(type_of(text, notation))
            if str in self._kinds:
                return

    @property
    def is_empty(self) -> bool:
        """Whether it has seen only gaps."""
        return not self._kinds

    @property
    def kind(self) -> type:
        """The narrowest type that holds all fields with the reader's separators; text if there were none."""
        return narrowest(self._kinds)

    @property
    def has_commas_in_numbers(self) -> bool:
        """Whether it begins with numbers, and some field has a comma."""
        return self.fields.has_any(",") and all(map(looks_like_number, self.fields.first))

    @property
    def holds_dates(self) -> bool:
        """Whether all fields are dates, times or gaps."""
        return self.kind is str and self.fields.holds_dates

    def missed_delimiter(self, *, is_only_column: bool) -> str | None:
        """Return a sign that seems to divide this column into several."""
        if self.is_blank:
            return None
        for sign in self._delimiters:
            evidence = (sign in self.name, is_only_column)
            if all(evidence) or (any(evidence) and sign != " "):
                return sign
        return None

    def doubt(self) -> str | None:
        """Say which few words make text of a column of numbers. They may be a title's, or those of totals."""
        if self.kind is not str or not any(map(looks_like_number, self.fields.first)):
            return None
        shapes = self.fields.shapes
        word_count = sum(count for shape, count in shapes.items() if not looks_like_number(shape))
        if not 0 < 2 * word_count < sum(shapes.values()) or self.fields.has(_TEXT_WITH_DIGITS):
            return None
        words = [text.strip() for text in dict.fromkeys(self.fields.filled()) if not looks_like_number(text)]
        if len(words) > MAX_GAP_WORDS:
            return None
        return (
            f"column {self.name!r} is read as text because of {short_repr(words[0])}; if that marks a gap, "
            f"pass nulls=[{', '.join(map(short_repr, words))}]; if the file has a title or totals, "
            f"skip_lines= or footer_lines=; if it is text, pass types={{{self.name!r}: str}}"
        )
