"""Finds a last row of totals, which would double each sum. Its word alone proves nothing, so it must add up.

Pure.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import fsum, isclose

__all__ = ["label_in", "total_in"]

_LABEL = re.compile(
    r"\W*((grand|overall) )?(totals?|totale|totaal|totalt|sum|summe|summa|suma|gesamt\w*"
    r"|итого|всего|合计|合計)\W*",
    re.IGNORECASE,
)
_NO_NUMBER = re.compile(r"[^-\d.,]")


def label_in(row: Mapping[str, str]) -> str:
    """Return a field such as "Total", or ""."""
    return next(filter(_LABEL.fullmatch, row.values()), "")


def total_in(rows: Sequence[Mapping[str, str]]) -> str:
    """Return the label of a file's last row, if one of its numbers is the sum of the others; else ""."""
    if len(rows) < 3 or not (label := label_in(rows[-1])):
        return ""
    for name in rows[-1]:
        for thousands in ",.":
            texts = (_NO_NUMBER.sub("", row[name]).replace(thousands, "").replace(",", ".") for row in rows)
            with suppress(ValueError, OverflowError):
                *parts, total = (float(text.rstrip("-") or 0) for text in texts)
                if total and isclose(fsum(parts), total, rel_tol=1e-3):  # totals are often rounded
                    return label
    return ""
