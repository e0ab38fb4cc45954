"""Judges the first rows of a CSV file: whether the first is its header, and whether spaces follow delimiters.

A wrong guess would lose a row, or make a header one, without a word. So what can be read in two ways is
refused with the option for each. Most files are cleared by one search, before any further line is parsed.

Pure.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from itertools import pairwise, takewhile

from mapreduce.records.readers.dates import looks_like_date
from mapreduce.records.readers.field_samples import looks_like_number
from mapreduce.records.readers.field_types import GAPS

Row = Sequence[str]

_YEAR = re.compile(r"(1[6-9]|2[01])\d\d")
_COMMENT = ("#", "//", "```")
# People write these for a gap too, so they are no names of columns.
_GAP_WORDS = {word.casefold() for word in GAPS} | {"unknown", "missing", "n.a.", "nd", "nil", "tbd", "nat"}


def is_value(field: str) -> bool:
    """Whether a field is a number, a date, a time or a truth value."""
    return bool(_kind(field))


def _kind(field: str) -> str:
    text = field.strip()
    if text.lower() in ("true", "false"):
        return "bool"
    if text.isalpha() or not any(map(str.isdigit, text)):
        return ""
    return "number" if looks_like_number(text) else "date" if looks_like_date(text) else ""


def _is_gap(field: str, nulls: Collection[str]) -> bool:
    text = field.strip()
    return text in nulls or text.casefold() in _GAP_WORDS or not any(map(str.isalnum, text))


def _kinds(rows: Sequence[Row], nulls: Collection[str]) -> dict[int, str]:
    """Return the kind of each column whose fields are all of one, apart from gaps."""
    found = {}
    for at, column in enumerate(zip(*rows, strict=True)):
        kinds = (_kind(field) for field in column if not _is_gap(field, nulls))
        if (first := next(kinds, "")) and all(kind == first for kind in kinds):
            found[at] = first
    return found


def is_data(names: Row, rows: Sequence[Row], nulls: Collection[str]) -> bool:
    """Whether the name of each column of numbers or dates would fit among its fields.

    Consecutive years are names all the same, and so are the 0, 1, 2 of pandas.
    """
    names = [name.strip() for name in names]
    years = [int(name) if _YEAR.fullmatch(name) else 0 for name in names]
    if any(abs(one - other) == 1 for one, other in pairwise(years)):
        return False
    if len(names) > 2 and names == list(map(str, range(len(names)))):
        return False
    if not rows:
        return any(is_value(name) and not year for name, year in zip(names, years, strict=True))
    if not names[0] and [row[0] for row in rows] == list(map(str, range(len(rows)))):  # an index of pandas
        return False
    fits = [
        _kind(names[at]) == kind for at, kind in _kinds(rows, nulls).items() if not _is_gap(names[at], nulls)
    ]
    return bool(fits) and all(fits)


def word_above_values(rows: Sequence[Row], nulls: Collection[str]) -> str:
    """Return a field of the first row if that is a header: the only word of each column of values."""
    first, *rest = rows
    if not all(name.strip() for name in first[1:]) or any(map(is_value, first)):
        return ""
    words = [first[at] for at in _kinds(rest, nulls) if first[at] or at]
    return "" if any(_is_gap(word, nulls) for word in words) else next(iter(words), "")


def comment_lines(lines: Sequence[str], delimiter: str) -> int:
    """Return how many of some first lines are comments or a fence; 0 if the first may be the header.

    Many headers begin with "#", as do colours and tags. But a header is not narrower than its rows.
    """
    comments = list(takewhile(lambda line: line.startswith(_COMMENT) or not line.strip(), lines))
    if not comments or len(comments) == len(lines):
        return 0
    is_narrow = delimiter not in lines[0] and delimiter in lines[len(comments)]
    is_prose = sum(line.startswith(("# ", "##", "#\n", "// ")) for line in comments) > 1
    return len(comments) if is_narrow or is_prose or lines[0].startswith("```") else 0


def is_spaced(rows: Sequence[Row]) -> bool:
    """Whether all fields behind the first column begin with a space, or are empty."""
    filled = [field for row in rows for field in row[1:] if field]
    return bool(filled) and all(field[0] == " " for field in filled)
