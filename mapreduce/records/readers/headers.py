"""Finds the header and the first row of data in a CSV file, for the `Csv` reader.

Every split of a file comes to the same answer, as it depends on the first lines alone.  Where these can be
read in two ways, such as a title that looks like a header, the file is refused with the argument for each of
them: a wrong guess would be a wrong result without a word.

    sep=;                Excel's line for the delimiter
    Sales by region,     lines above the header (skip_lines)
                         rows without any field are left out
    region,amount        the header
    North,10             data
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mapreduce.records.readers.tables import Csv

Row = list[str]

DELIMITERS = ";\t|,^~\x01"  # the last is Hive's
# Comes before any advice that takes the first line for a header or a title: that would drop a row of data.
NO_HEADER = "if the file has no header, name its columns with Csv(header=(…))"
# So many lines behind the header are looked at.
LINES_BEHIND = 2
_SEPARATOR = re.compile(r'"?sep=([^\w\s"]|\t)"?(?:\1|\s)*', re.IGNORECASE)
_NUMBER = re.compile(r"[-+]?[\d.,]*\d[\d.,]*%?")
_QUOTED_BEHIND_BLANKS = re.compile(r" +\".*\"", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Beginning:
    """What is known of a table when its first lines have been seen.

    Attributes:
        lines: This many lines precede the first row of data.
        empty_rows: This many of those lines are rows without any field.
        columns: It is None if rows are read as lists.
        unnamed: This many columns at the end have no name in the file.
        header: It holds the header's fields as they were given, before any column is renamed.
        is_spaced: A space follows every delimiter, and the reader's settings make it part of the field.
    """

    lines: int
    empty_rows: int
    delimiter: str
    columns: tuple[str, ...] | None
    unnamed: int = 0
    header: Row | None = None
    is_spaced: bool = False


class HeaderError(Exception):
    """The first lines are no beginning of a table; `line` is the number of the wrong one, from 0."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


def names_separator(head: bytes) -> bool:
    """Tell whether a file begins with Excel's line for the delimiter."""
    line = re.split(rb"[\r\n]", head.removeprefix(b"\xef\xbb\xbf")[:100], maxsplit=1)[0]
    return _SEPARATOR.fullmatch(line.decode("latin-1")) is not None


def strict_rows(dialect: Csv, lines: Iterable[str], delimiter: str) -> Iterator[Row]:
    """Parse lines with a file's own delimiter; the iterator raises `csv.Error`."""
    if dialect.escape_only_in_quotes and dialect.quotechar and dialect.escapechar:
        from mapreduce.records.readers.quoted_escapes import with_literal_escapes_doubled

        lines = with_literal_escapes_doubled(
            lines, delimiter, dialect.quotechar, dialect.escapechar, skips_spaces=dialect.skipinitialspace
        )
    return csv.reader(
        lines,
        delimiter=delimiter,
        quotechar=dialect.quotechar,
        quoting=csv.QUOTE_NONE if dialect.quotechar is None else csv.QUOTE_MINIMAL,
        escapechar=dialect.escapechar,
        skipinitialspace=dialect.skipinitialspace,
        strict=True,
    )


def beginning_of(dialect: Csv, lines: Sequence[str], at_end: bool) -> Beginning | None:
    """Read the beginning of a table.

    Args:
        lines: These are the file's first lines, each ended by a newline character.
        at_end: The file has no further lines.

    Returns:
        What was found; None if more lines are needed.

    Raises:
        HeaderError: no header is there, or it can be read in two ways.
    """
    if not lines and not at_end:
        return None
    at = dialect.skip_lines
    delimiter = dialect.delimiter
    header = dialect.header
    if lines and (separator := _SEPARATOR.fullmatch(lines[0].removesuffix("\n"))):
        delimiter, at = separator[1], max(1, at)
    if header is not True:
        return Beginning(at, 0, delimiter, header or None, header=list(header) if header else None)
    empty_rows = 0
    while True:
        if at >= len(lines):
            return Beginning(at, empty_rows, delimiter, ()) if at_end else None
        rows = strict_rows(dialect, lines[at:] if dialect.multiline else lines[at : at + 1], delimiter)
        try:
            row = next(rows)
            used = rows.line_num  # type: ignore[attr-defined]
        except csv.Error as error:
            if not at_end and dialect.multiline and "unexpected end" in str(error):
                return None
            behind = [line for line in lines[at + 1 :] if line.strip()][:1]
            _check_delimiter(lines[at].rstrip("\n"), at, behind, delimiter)  # as in "a";"b"
            raise HeaderError(at, f"no header: {_explained(error)}") from None
        if any(field.strip() for field in row):
            break
        empty_rows, at = empty_rows + 1, at + used
    behind = [line for line in lines[at + used :] if line.strip()][:LINES_BEHIND]
    if len(behind) < LINES_BEHIND and not at_end:
        return None
    is_spaced = _check(row, at, "".join(lines[at : at + used]), behind, delimiter, dialect)
    columns = _named(row, at, dialect.number_repeated)
    unnamed = next(number for number, name in enumerate(reversed(row)) if name)
    return Beginning(at + used, empty_rows, delimiter, columns, unnamed, row, is_spaced)


def _explained(error: csv.Error) -> str:
    if "unexpected end" in str(error):
        return "a quoted field begins here and is never closed"
    return f"{error}; if the file does not use quoting, read with Csv(quotechar=None)"


def _named(row: Row, at: int, number_repeated: bool) -> tuple[str, ...]:
    """Return a name for each column: repeated ones, and all but the first without one, with a number."""
    names: dict[str, None] = {}
    taken = set(row)
    for name in row:
        if name in names and name and not number_repeated:
            raise HeaderError(
                at,
                f"the header names column {name!r} twice; {NO_HEADER}; if this line is the header, "
                f"Csv(number_repeated=True) calls the second one {name + '_2'!r}",
            )
        number = 1
        given = name
        while given in names or (number > 1 and given in taken):
            number += 1
            given = f"{name}_{number}"
        names[given] = None
    return tuple(names)


def _check(row: Row, at: int, written: str, behind: Sequence[str], delimiter: str, dialect: Csv) -> bool:
    """Refuse a header that is likely none, or of another form than the reader was told.

    Args:
        row: It holds the header's fields, from the line with the index `at`.
        written: It is the header's text in the file.
        behind: These lines follow the header.

    Returns:
        Whether a blank stands behind every delimiter.
    """
    if len(row) == 1:
        _check_delimiter(row[0], at, behind, delimiter)
    if "" not in row and ' "' not in "".join(behind) and not any(name[:1].isspace() for name in row):
        return False  # as most tables; parsing a line costs as much as all of this
    try:
        rows = [next(strict_rows(dialect, [line], delimiter), []) for line in behind]
    except csv.Error:
        rows = []
    texts = [written, *behind]
    # A field that holds such a text by right has its quotes doubled in the file.
    if any(
        _QUOTED_BEHIND_BLANKS.fullmatch(field) and field in text
        for one, text in zip((row, *rows), texts, strict=False)
        for field in one
    ):
        problem = "fields have spaces before their opening quotes; read with Csv(skipinitialspace=True)"
        raise HeaderError(at, problem)
    if rows and _is_title(row, rows[0]):
        names = ", ".join(repr(name) for name in row if name.strip())
        raise HeaderError(
            at,
            f"this line names {names} and leaves other columns without a name; {NO_HEADER}; if this line "
            f"is a title, read with Csv(skip_lines={at + 1}); if it is the header, name all columns, as in "
            f"Csv(skip_lines={at + 1}, header=('id', 'name'))",
        )
    fields = [field for one in (row, *rows) for field in one[1:]]
    return bool(rows) and len(row) > 1 and all(field.startswith(" ") for field in fields)


def _is_title(row: Row, behind: Row) -> bool:
    """Tell whether a line with columns that have no name may be a title, or names of groups of columns.

    Spreadsheets leave the first name out above numbered rows, and the last ones behind trailing delimiters.
    """
    named = [number for number, name in enumerate(row) if name.strip()]
    if len(row) < 2 or len(named) == len(row) or len(behind) < 2:
        return False
    if len(named) == 1 and len(row) > 2:
        return True
    is_header = all(name.strip() and not _NUMBER.fullmatch(name.strip()) for name in behind)
    gaps = named[-1] - named[0] + 1 > len(named)
    return is_header and (gaps or named == [0])


def _check_delimiter(name: str, at: int, behind: Sequence[str], delimiter: str) -> None:
    if name.lstrip().lower().startswith(("<!doctype html", "<html")):
        raise HeaderError(at, "this is a web page, not a table; the download may have failed")
    for other in DELIMITERS:
        found = name.count(other)
        if found and other != delimiter and behind and all(line.count(other) >= found for line in behind):
            raise HeaderError(
                at,
                f"the header is one column, {name!r}; if {other!r} separates the fields, read with "
                f"Csv(delimiter={other!r}); {NO_HEADER}; if this line names the only column, read with "
                f"Csv(skip_lines={at + 1}, header=({name!r},))",
            )
