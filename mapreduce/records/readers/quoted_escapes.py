r"""Lets `csv.reader` read Spark's CSV, where a backslash escapes only inside quotes.

There, `\"` is a quote and `\\` is a backslash. Every other backslash is literal, as in the unquoted `c:\x`.
`csv.reader` would drop those, so they are doubled before it sees them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator


def with_literal_escapes_doubled(
    lines: Iterable[str], delimiter: str, quote: str, escape: str, *, skips_spaces: bool
) -> Iterator[str]:
    """Yield one line for each given line. The first must begin a row."""
    d, q, e = map(re.escape, (delimiter, quote, escape))
    opening = f"(?<![^{d}]){' *' if skips_spaces else ''}{q}"
    field_or_escape = re.compile(f"{opening}(?:[^{q}{e}]+|{e}[{q}{e}]?|{q}{q})*+(?P<closing>{q}?)|{e}")
    escapes = re.compile(f"{e}[{q}{e}]?")
    is_open = False

    def doubled(found: re.Match[str]) -> str:
        nonlocal is_open
        is_open = found["closing"] == ""
        return escapes.sub(lambda one: escape * 2 if one[0] == escape else one[0], found[0])

    for line in lines:
        if is_open:  # the field continues from the line before
            yield field_or_escape.sub(doubled, quote + line)[1:]
        elif quote in line:
            yield field_or_escape.sub(doubled, line)
        else:
            yield line.replace(escape, escape * 2)
