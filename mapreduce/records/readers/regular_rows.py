"""The compiled core's way from CSV text to rows, for text in which each row has a field for each column.

A first pass only counts the rows, so a task can pass over a batch quickly. The fields are split when someone
asks for records, and only those of the wanted columns. The core declines all other text, and
`mapreduce.records.readers.table_rows` then parses it with `csv.reader`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from itertools import compress
from typing import TYPE_CHECKING, Any, NamedTuple

from mapreduce.records import compiled
from mapreduce.records.readers.rows import Row

if TYPE_CHECKING:
    from mapreduce.records.readers.headers import Beginning
    from mapreduce.records.readers.line_ends import Ends
    from mapreduce.records.readers.tables import Csv


WIDE_COLUMNS = 256
FEW_ROWS = 48
FEW_UNTYPED_ROWS = 128  # without numbers to convert, the core saves less

Strings = tuple[bytes, bytes]
"""The fields of one column, as Arrow's buffers."""


class Unconverted(NamedTuple):
    """A column, and how to make its values. `convert` gets what is neither null, text, nor a usual number."""

    strings: Strings
    kind: type = str
    nulls: tuple[bytes, ...] = ()
    convert: Callable[[str], Any] = str


@dataclass(frozen=True, slots=True)
class Regular:
    """A text that begins with `count` such rows in so many `lines`. Only an open row may follow."""

    text: str
    count: int
    lines: int


class Splitter:
    """Splits the text of one file.

    Attributes:
        is_usual: The file has named columns, and no option that only `csv.reader` and Python know.
    """

    def __init__(self, dialect: Csv, beginning: Beginning) -> None:
        self._names = beginning.columns or ()
        self._header = beginning.header
        self._delimiter = beginning.delimiter
        self._quote = dialect.quotechar or ""
        self.is_usual = (
            bool(self._names)
            and (self._delimiter + self._quote).isascii()
            and self._delimiter != self._quote
            and not (dialect.escapechar or dialect.skipinitialspace or dialect.rewrites_numbers)
        )

    def split(
        self, text: str, wanted: Container[str | None], ends: Ends | None, utf8: memoryview | None = None
    ) -> tuple[Regular, dict[str, Strings]] | None:
        """Return the rows of a text and some of their columns. Without `ends`, each line must be a row."""
        if not (compiled.core and self.is_usual):
            return None
        if self._delimiter == "\t":  # a row of several lines may be none; see `Parser._doubt`
            ends = None
        is_wanted = bytes([name in wanted for name in self._names])
        quote = ord(self._quote) if self._quote else -1
        try:
            found = compiled.core.split_fields(utf8 or text, ord(self._delimiter), quote, is_wanted, ends)
        except UnicodeEncodeError:  # lone surrogates
            return None
        if found is None:
            return None
        count, lines, columns = found
        return Regular(text, count, lines), dict(zip(compress(self._names, is_wanted), columns, strict=True))

    def counted(self, text: str, ends: Ends | None) -> Regular | None:
        """Return the rows of a text, without making their fields."""
        found = None if is_wide_and_short(text, len(self._names)) else self.split(text, (), ends)
        return found and found[0]

    def fields(
        self, rows: Regular, wanted: Iterable[str | None], ends: Ends | None
    ) -> dict[str, Strings] | None:
        """Return the first column and the wanted ones; None if a row may be empty or repeat the header."""
        found = self.split(rows.text, {self._names[0], *wanted}, ends)
        if found is None:
            return None
        columns = found[1]
        firsts = texts_of(columns[self._names[0]])
        if self._header and self._header[0] in firsts:
            return None
        if "" in firsts and re.search(f"\n[{re.escape(self._delimiter + self._quote)}]*\n", "\n" + rows.text):
            return None
        return columns


def is_wide_and_short(text: str, columns: int) -> bool:
    """Whether Python reads the rows faster than a few functions are called for each column."""
    return columns >= WIDE_COLUMNS and text.count("\n") < FEW_ROWS


def texts_of(fields: Strings) -> list[str]:
    """Return a column's fields as they stand."""
    texts = compiled.core.field_values(*Unconverted(fields)) if compiled.core else None
    assert texts is not None, "the core has split them"
    return texts


def rows_of_columns(columns: dict[str, Any], count: int) -> list[Any]:
    """Return so many `Row`s. Each column is a list of values, or `Unconverted`."""
    if compiled.core and (rows := compiled.core.rows_of_fields(columns, count, Row)) is not None:
        return rows
    return [Row(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
