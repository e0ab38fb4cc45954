"""Two formats of lines for other programs: `lines`, and `csv`.

    lines    key<TAB>value as in `text`, but the value alone if the key is None, and the other way round
    csv      key,value; a cell holds what `text` writes for that key or value

*CSV.*  RFC 4180 with lines that end in a newline alone, and without a header, so that parts can be put one
behind the other.  A cell is quoted if it holds the delimiter, a quote, a line break, or white space at an
end.  None is an empty cell, and the empty string a quoted one, as PostgreSQL and DuckDB have it.

*Formulas.*  Spreadsheets run a cell that begins with =, +, - or @, quoted or not, and CSV has no sign for
text.  What all of them show as text begins with an apostrophe, so such a string gets one; also a string that
has apostrophes before such a character, so that taking one away gives every string back.  Numbers stay, in
strings too: "-5" is no formula.  A part's name records the escaping, and our reader then undoes it
(`mapreduce.records.readers.tables`).
"""

from __future__ import annotations

import re
from collections.abc import Callable
from math import isfinite
from typing import Any

from mapreduce.records import compiled

Pair = tuple[Any, Any]
_NONE = type(None)

# Most strings: neither to be quoted nor a formula.
_PLAIN = re.compile(r"""[^\s,"'=+@-]([^,"\r\n]*[^\s,"])?""")
_QUOTED = re.compile(r'["\r\n]|^\s|\s$|^$')
_FORMULA = re.compile(r"'*[=+\-@\t\r\n]")
_NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?")


def has_none(pairs: list[Pair]) -> bool:
    """Tell whether `lines` leaves anything out of these pairs."""
    return _NONE in {type(key) for key, _ in pairs} or _NONE in {type(value) for _, value in pairs}


def lines_of_bytes(pairs: list[Pair]) -> bytes:
    """Return the lines of pairs that are each a line of bytes and None; b"" of others."""
    if type(pairs[0][0]) is not bytes or {type(value) for _, value in pairs} != {_NONE}:
        return b""
    lines = [line for line, _ in pairs]
    return b"\n".join(lines) + b"\n" if set(map(type, lines)) == {bytes} else b""


def lines_of(pairs: list[Pair], text_of: Callable[[Any], str]) -> str:
    """Return pairs as `lines`.

    Args:
        text_of: It formats a key or a value for a line of text.
    """
    if {type(key) for key, _ in pairs} == {_NONE} and {type(value) for _, value in pairs} == {str}:
        return "\n".join([value for _, value in pairs]) + "\n"
    return "".join([_line(key, value, text_of) for key, value in pairs])


def _line(key: Any, value: Any, text_of: Callable[[Any], str]) -> str:
    if key is None:
        return "\n" if value is None else f"{text_of(value)}\n"
    return f"{text_of(key)}\n" if value is None else f"{text_of(key)}\t{text_of(value)}\n"


def rows_of(pairs: list[Pair], text_of: Callable[[Any], str]) -> str:
    """Return pairs as `csv`; arguments as of `lines_of`."""
    rows = [
        f"{cell_of(key, text_of)},{value if type(value) is int else cell_of(value, text_of)}\n"
        for key, value in pairs
    ]
    return "".join(rows)


def csv_lines(
    rows: list[tuple[Any, ...]],
    text_of: Callable[[Any], str],
    *,
    escape_formulas: bool = True,
    delimiter: str = ",",
) -> list[str]:
    """Return each row's cells as one line, without its end."""

    def cell(value: Any) -> str:
        return cell_of(value, text_of, escape_formulas=escape_formulas, delimiter=delimiter)

    if compiled.core and (lines := compiled.core.csv_lines(rows, delimiter, escape_formulas, cell)):
        return lines
    return [delimiter.join([cell(value) for value in row]) for row in rows]


def may_have_escapes(data: bytes, delimiter: str) -> bool:
    """Whether CSV has an escaped formula behind its first byte, or what looks like one within a cell."""
    if b"'" not in data:
        return False
    before = re.escape(delimiter.encode(errors="surrogateescape")[-1:])
    return re.search(rb"""'(?<=[%b"\n]')['=+\-@\t\r\n]""" % before, data) is not None


def _is_formula(text: str) -> bool:
    return bool(_FORMULA.match(text)) and not _NUMBER.fullmatch(text)


def cell_of(
    value: Any, text_of: Callable[[Any], str], *, escape_formulas: bool = True, delimiter: str = ","
) -> str:
    """Return one cell of `csv`."""
    if value is None:
        return ""
    if type(value) is str:
        if (value.isalnum() or _PLAIN.fullmatch(value)) and delimiter not in value:
            return value
        text = value
    elif type(value) is int or (type(value) is float and isfinite(value)):
        text = repr(value)
        return f'"{text}"' if delimiter in text else text
    else:
        text = text_of(value)
    if escape_formulas and type(value) is not float and _is_formula(text):
        text = "'" + text
    needs_quotes = delimiter in text or _QUOTED.search(text)
    return '"' + text.replace('"', '""') + '"' if needs_quotes else text
