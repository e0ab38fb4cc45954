"""Finds a last row of totals, which would double each sum.

One sign proves nothing, since Total is also a company. So the row must show two of these:

a label     such as "Total", which no other row has in that column
a blank     in a column that all other rows fill
a sum       one of its numbers is the sum of the others. If only the last rows of a large file are known,
            it is as large as all of theirs together

Pure.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from math import fsum, isclose

from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers.field_samples import looks_like_number
from mapreduce.records.readers.field_types import plain_number

Rows = Sequence[Mapping[str, str]]

JUDGED_LAST_ROWS = 200
# Without a label, fewer numbers than these add up to the last one by chance, as the ids 1, 2 and 3 do.
MIN_UNLABELLED_PARTS = 5

_LABEL = re.compile(
    r"\W*((grand|overall) )?(totals?( g[eé]n[eé]ral| geral)?|totale|totaal|totalt|sum|summe|summa|suma"
    r"|all|gesamt\w*|insgesamt|ergebnis|итого|всего|合计|总计|合計)\W*",
    re.IGNORECASE,
)
_NO_NUMBER = re.compile(r"[^-\d.,]")


class Totals:
    """Collects what the last rows of some files show."""

    def __init__(self) -> None:
        self._found = ""
        self._has_plain_file = False

    def judge(self, file_name: str, rows: Rows, *, is_whole: bool) -> None:
        """Look at a file's last rows, which with `is_whole` are all."""
        if is_part(os.path.basename(file_name)) or not rows:
            return
        if not _ends_with_totals(rows, is_whole=is_whole):
            self._has_plain_file = True
        elif not self._found:
            label = _label(rows)
            row = f"its last row, {label!r}," if label else "its last row"
            self._found = f"{shown(file_name)}: {row} seems to have the totals of the others"

    def problem(self) -> str:
        """Return the message of an error; "" if no file has totals."""
        if not self._found:
            return ""
        drop = "pass footer_lines=1"
        if self._has_plain_file:  # it would lose a row of data
            drop = "read only the files with such a row with footer_lines=1, and add the others with union"
        return f"{self._found}; to leave it out, {drop}; to keep it, pass footer_lines=0"


def may_end_with_totals(last_rows: Rows) -> bool:
    """Whether the file's other rows are worth reading."""
    return bool(_label(last_rows)) or _has_blank(last_rows)


def _ends_with_totals(rows: Rows, *, is_whole: bool) -> bool:
    if len(rows) < 3 or not may_end_with_totals(rows):
        return False
    has_label = bool(_label(rows))
    for *parts, total in _columns_of_numbers(rows):
        if has_label and _has_blank(rows):
            return True
        if not has_label and sum(map(bool, parts)) < MIN_UNLABELLED_PARTS:
            continue
        if is_whole and isclose(fsum(parts), total, rel_tol=1e-3):  # totals are often rounded
            return True
        if not is_whole and abs(total) >= fsum(map(abs, parts)) > 0:
            return True
    return False


def _label(rows: Rows) -> str:
    for name, text in rows[-1].items():
        if _LABEL.fullmatch(text) and all(row[name] != text for row in rows[:-1]):
            return text
    return ""


def _has_blank(rows: Rows) -> bool:
    blank = [name for name, text in rows[-1].items() if not text.strip()]
    return any(all(row[name].strip() for row in rows[:-1]) for name in blank)


def _columns_of_numbers(rows: Rows) -> Iterator[list[float]]:
    """Yield each column that ends with a number other than 0, in each notation that fits it."""
    for name in rows[-1]:
        for decimal, thousands in ((".", ","), (",", ".")):
            with suppress(ValueError):
                if _number(rows[-1][name], decimal, thousands):
                    yield [_number(row[name], decimal, thousands) for row in rows]


def _number(text: str, decimal: str, thousands: str) -> float:
    """Return 0 for a gap, and leave out a unit. Raises `ValueError`."""
    if not any(map(str.isdigit, text)):
        return 0.0
    digits = _NO_NUMBER.sub("", text).rstrip("-")
    plain = plain_number(digits, decimal, thousands)
    if not looks_like_number(text) or (thousands in digits and plain == digits):
        raise ValueError
    return float(plain)
