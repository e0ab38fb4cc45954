"""A dataset's CSV part as its task writes it, before the columns of the other parts are known.

A *draft* is a CSV file with the columns of the task's own rows, and usually the final part already. It always
has a header, which is blank if there are no columns. A header that the final part must not have follows the
line `_MARK`, so a final part that is published again stays as it is. A lone gap is a blank line, so that it
differs from the empty string if more columns come.

A cell's text does not depend on the other columns. So a draft gets more of them by moving its cells as bytes,
with their quotes. Only quoted cells contain quotes, and each has an even number.

Shell: reads and writes parts.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from io import BytesIO
from itertools import chain, islice, repeat
from operator import itemgetter
from tempfile import TemporaryFile
from typing import Any, BinaryIO

from mapreduce.context import task
from mapreduce.errors import BadValue, TaskFailed, UsageError
from mapreduce.records.columns.plain_rows import as_dicts, check_width
from mapreduce.records.inputs.compression import decompressed
from mapreduce.records.outputs.cells import csv_lines
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.outputs.part_writing import write_encoded, writing
from mapreduce.records.outputs.styles import Dialect, Style
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.json_text import text_of
from mapreduce.records.values.memory_sizes import chunks

CHUNK_ROWS = 512
_MARK = b'ringreduce""draft'  # no row gives this line, whatever the delimiter
_QUOTE = ord('"')  # a number is found several times faster than bytes


class Draft:
    """Writes the rows or the tables of one task. `widest` is the most keys that a row has had."""

    def __init__(self, style: Style) -> None:
        self._compress = style.compress
        self._dialect = _dialect_of(style)
        self._names: dict[str, None] = {}
        self.widest = 0

    def write_rows(self, rows: Iterable[Any], file: BinaryIO) -> int:
        """Write Python rows; return the number of bytes."""
        return self._write(chain.from_iterable(map(self._encoded_rows, chunks(iter(rows), CHUNK_ROWS))), file)

    def write_tables(self, tables: Iterator[Any], file: BinaryIO) -> None:
        """Write Arrow tables. Without any, the file stays empty, and is no part of the output."""
        pieces = chain.from_iterable(map(self._encoded_table, tables))
        first = list(islice(pieces, 1))
        if self._names:
            self._write(chain(first, pieces), file)

    def lines_of_rows(self, rows: Iterable[Any]) -> tuple[bytes, list[bytes]]:
        """Return the header of all rows so far, and a line with its columns for each of these."""
        return self._with_header(b"".join(self._encoded_rows(rows)))

    def lines_of_table(self, table: Any) -> tuple[bytes, list[bytes]]:
        """Like `lines_of_rows`, for an Arrow table."""
        if not table.num_columns:
            return self.lines_of_rows([{}] * len(table))
        return self._with_header(b"".join(self._encoded_table(table)))

    def _with_header(self, lines: bytes) -> tuple[bytes, list[bytes]]:
        return self._header(), [record + b"\n" for record in _cells(lines, b"\n")[:-1]]

    def _header(self) -> bytes:
        return b"".join(self._lines([tuple(self._names)]))[:-1]

    def _write(self, pieces: Iterable[bytes], file: BinaryIO) -> int:
        """The lines wait in a file, as the last row may bring another column."""
        with TemporaryFile(dir=task._directory or None) as waiting:
            shapes = []
            for piece in pieces:  # reads input and runs user code, whose errors are theirs
                shapes.append((len(piece), len(self._names)))
                with writing(task._directory):
                    waiting.write(piece)
            waiting.seek(0)
            body = (self._padded(waiting.read(size_bytes), width) for size_bytes, width in shapes)
            return write_encoded(chain([_head(self._dialect, self._header())], body), self._compress, file)

    def _padded(self, piece: bytes, width: int) -> bytes:
        if width == len(self._names):
            return piece
        ending = self._dialect.separator * (len(self._names) - max(width, 1)) + b"\n"
        return b"".join(record + ending for record in _rejoined(piece.split(b"\n")[:-1], b"\n"))

    def _encoded_rows(self, records: Iterable[Any]) -> Iterator[bytes]:
        rows = list(as_dicts(records))
        if not set(chain.from_iterable(rows)) <= self._names.keys():
            rows = list(map(self._with_known_names, rows))
        columns = [map(dict.get, rows, repeat(name)) for name in self._names]
        return self._lines(zip(*columns, strict=True) if columns else [()] * len(rows))

    def _with_known_names(self, row: dict[Any, Any]) -> dict[str, Any]:
        if not row.keys() <= self._names.keys():
            row = with_text_names(row)
            self._add_columns(list(row))
        return row

    def _encoded_table(self, table: Any) -> Iterator[bytes]:
        from mapreduce.records.columns.arrays import filled_up
        from mapreduce.records.columns.conversion import rows_in_chunks, with_nanoseconds_as_text
        from mapreduce.records.columns.encoding import encoded_table

        self._add_columns(table.column_names)
        table = filled_up(table, self._names)
        if self._dialect.fits_engine:
            yield from encoded_table("csv", table, ())
            return
        for rows in rows_in_chunks(with_nanoseconds_as_text(table)):
            yield from self._lines(zip(*rows.columns.values(), strict=True))

    def _add_columns(self, names: Sequence[str]) -> None:
        self._names.update(dict.fromkeys(names))
        self.widest = max(self.widest, len(names))
        check_width(len(self._names), self.widest)

    def _lines(self, rows: Iterable[tuple[Any, ...]]) -> Iterator[bytes]:
        return encoded("lines", zip(repeat(None), self._texts(list(rows))))

    def _texts(self, rows: list[tuple[Any, ...]]) -> list[str]:
        escapes, comma = self._dialect.escape_formulas, self._dialect.delimiter
        try:
            return csv_lines(rows, text_of, escape_formulas=escapes, delimiter=comma)
        except (TypeError, ValueError) as error:
            if len(rows) > 1:  # one of them fails by itself
                return [text for row in rows for text in self._texts([row])]
            row = short_repr(dict(zip(self._names, rows[0], strict=False)))
            raise TaskFailed(f"the row {row} cannot be written as CSV: {error}") from None


def _head(dialect: Dialect, header: bytes) -> bytes:
    """Return what stands before the rows of a draft."""
    return (b"" if dialect.has_header and header else _MARK + b"\n") + header + b"\n"


def align_drafts(style: Style, paths: Sequence[str]) -> int:
    """Give the uncompressed drafts of a split's slices the columns that one task would have found.

    Returns:
        How many bytes stand before the rows of each.
    """
    dialect = _dialect_of(style)._replace(quotes_lone_gaps=False)  # they stay drafts
    headers = [header_at(style, path) for path in paths]
    header = common_header(style, headers)
    head = _head(dialect, header)
    for path, own in zip(paths, headers, strict=True):
        if own != header:
            with open(path, "rb") as file, open(f"{path}.aligned", "wb") as target:
                records = _records(style, file)
                lines = _rearranged(dialect, _take_header(dialect, records), header, records)
                write_encoded(chain([head], lines), "", target)
            os.replace(target.name, path)
    return len(head)


def with_text_names(row: dict[Any, Any]) -> dict[str, Any]:
    """Return a row whose keys are the names of its columns."""
    named = {text_of(name): value for name, value in row.items()}
    if len(named) < len(row):
        raise BadValue(f"two of the dict keys {list(row)} give the same column name")
    return named


def header_of(style: Style, file: BinaryIO) -> bytes:
    """Return the header of a draft."""
    return _take_header(_dialect_of(style), _records(style, file))


def header_at(style: Style, path: str) -> bytes:
    """Like `header_of`, for a local file."""
    with open(path, "rb") as file:
        return header_of(style, file)


def _take_header(dialect: Dialect, records: Iterator[bytes]) -> bytes:
    first = next(records, b"")
    if first != _MARK and not dialect.has_header:  # a ring has held some drafts, and published the others
        raise UsageError("this result has no header, and cannot be written again; copy its output")
    return next(records) if first == _MARK else first


def final_header(style: Style, file: BinaryIO) -> bytes | None:
    """Return a draft's header; None if it must be rewritten even where the output has just these columns."""
    dialect = _dialect_of(style)
    records = _records(style, file)
    header = next(records, b"")
    if header == _MARK:
        return None
    if not dialect.has_header:  # it is final already
        return b""
    needs_quotes = dialect.quotes_lone_gaps and len(_names_in(header, dialect)) == 1 and not all(records)
    return None if needs_quotes else header


def common_header(style: Style, headers: Iterable[bytes], widest_rows: Iterable[int] = ()) -> bytes:
    """Return the header with all these columns, or raise `BadValue` if they are too many.

    Without `widest_rows`, one for each header, a draft is taken to have a row with all its columns.
    """
    dialect = _dialect_of(style)
    names: dict[bytes, None] = {}
    widest = 0
    for header, widest_row in zip(headers, chain(widest_rows, repeat(0)), strict=False):
        own = _names_in(header, dialect)
        names.update(dict.fromkeys(own))
        widest = max(widest, widest_row or len(own))
        check_width(len(names), widest)
    return dialect.separator.join(names)


def share_a_column(style: Style, header: bytes, other: bytes) -> bool:
    """Whether two headers have a name in common."""
    dialect = _dialect_of(style)
    return not set(_names_in(header, dialect)).isdisjoint(_names_in(other, dialect))


def rewrite_draft(style: Style, header: bytes, path: str, target: BinaryIO) -> None:
    """Write the draft at a path as a final part with the columns of this header."""
    with open(path, "rb") as file:
        write_encoded(_final_lines(_dialect_of(style), header, _records(style, file)), style.compress, target)


def lines_under(style: Style, header: bytes, pieces: Iterable[tuple[bytes, bytes]]) -> Iterator[bytes]:
    """Yield a final part with the columns of this header. Each piece is its own header, and its lines."""
    dialect = _dialect_of(style)
    has_several_columns = len(_names_in(header, dialect)) > 1
    if dialect.has_header:
        yield header + b"\n"
    for own, lines in pieces:
        if own == header and has_several_columns:
            yield lines
        else:
            records = _rejoined((line[:-1] for line in BytesIO(lines)), b"\n")
            yield from _rearranged(dialect, own, header, records)


def _final_lines(dialect: Dialect, header: bytes, records: Iterator[bytes]) -> Iterator[bytes]:
    own = _take_header(dialect, records)
    if header and dialect.has_header:
        yield header + b"\n"
    yield from _rearranged(dialect, own, header, records)


def _rearranged(dialect: Dialect, old: bytes, header: bytes, records: Iterable[bytes]) -> Iterator[bytes]:
    separator = dialect.separator
    own = {name: at for at, name in enumerate(_names_in(old, dialect))}
    places = [own.get(name, -1) for name in _names_in(header, dialect)]
    lone_gap = b'""' if dialect.quotes_lone_gaps and len(places) == 1 else b""
    pick = itemgetter(*places) if len(places) > 1 else lambda cells: [cells[at] for at in places]
    for record in records:
        cells = _cells(record, separator)
        cells.append(b"")  # at -1, for the columns that the draft lacks
        yield (separator.join(pick(cells)) or lone_gap) + b"\n"


def _records(style: Style, file: BinaryIO) -> Iterator[bytes]:
    lines = decompressed(file, style.compress, "a part of the output") if style.compress else file
    return _rejoined((line[:-1] for line in lines), b"\n")


def _names_in(header: bytes, dialect: Dialect) -> list[bytes]:
    return _cells(header, dialect.separator) if header else []


def _cells(record: bytes, separator: bytes) -> list[bytes]:
    pieces = record.split(separator)
    return list(_rejoined(pieces, separator)) if _QUOTE in record else pieces


def _rejoined(pieces: Iterable[bytes], separator: bytes) -> Iterator[bytes]:
    """Undo the splits that fell between quotes."""
    held: list[bytes] = []
    quotes = 0
    for piece in pieces:
        if not held and _QUOTE not in piece:
            yield piece
            continue
        held.append(piece)
        quotes += piece.count(b'"')
        if quotes % 2 == 0:
            yield separator.join(held)
            held.clear()


def _dialect_of(style: Style) -> Dialect:
    dialect = style.dialect
    assert dialect is not None, "only such a style has drafts"
    return dialect
