"""Finds places at which a CSV file can be cut, although quoted fields may hold line breaks.

Theory of operation
-------------------
The reader *tries* a row at a line's start. If that fails, as at a stray quote, it tries at the next line. A
*border* is a line's start that no try crosses. So the rows, errors and mended lines on either side of it do
not depend on the other side. Borders are proved, never guessed, from three facts:

1. *A line is an anchor if text follows its first odd run of quotes*, as in `7,"Main St`. Within a quoted
   field that run would be a closing quote with text behind it. So every try from an earlier line fails here
   at the latest, and the reader then tries this line, whatever came before.
2. *Lines without an odd run of quotes neither open nor close a field.* They need no parser.
3. *From an anchor or a border on, the reader's own parser shows where no try is open.* That is a border.

A file with quotes has an anchor close to any place, so little of it is read. Without one, the search goes on
from the border before. It then passes over bytes without quotes at the speed of `memchr`.

On a ring
---------
The same search runs in the client, on a `DistantFile`. Its holders tell where fact 2 applies, so only the
lines near borders and odd runs travel. If those are too many, the rest of the file stays in one piece. Long
ranges begin just behind the start of a run of blocks, so each task finds its rows on one peer.

Shell: reads files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import pairwise

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.plan import DEFAULT_SPLIT_BYTES, Split
from mapreduce.records.inputs.distant_files import DistantFile, is_distant, opened_distant
from mapreduce.records.inputs.split_planning import SPLIT_SLOP
from mapreduce.records.outputs.styles import is_escaped_part
from mapreduce.records.readers import tables
from mapreduce.records.readers.border_digests import version_at
from mapreduce.records.readers.delimited import is_searchable
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, TAIL_BYTES, LineBatch, codec_name
from mapreduce.records.readers.table_rows import Parser
from mapreduce.records.readers.tables import Csv, parser_and_beginning

BATCH_BYTES = 64 << 10
DISTANT_BATCH_BYTES = 2 << 10
MAX_REMEMBERED = 256
ANCHOR_WITHIN_BYTES = 1 << 20
# Behind a row that is still open after so much text, the file stays in one piece.
LONGEST_ROW_CHARS = 4 << 20

_remembered: dict[tuple[str, str, int], list[int]] = {}  # borders, by a ring file's id, the reader and count


def cut_at_rows(reader: Csv, whole: Split, count: int) -> list[Split]:
    """Return about `count` ranges of about equal size, which have the rows of a whole file; or fewer."""
    if count < 2 or not _may_be_cut(reader, whole):
        return [whole]
    if is_distant(whole.path):
        return _ranges(whole, _distant_borders(reader, whole, count))
    borders = _borders(reader, whole, _even_places(whole.size_bytes, count), None)
    if not borders:
        return [whole]
    return [replace(one, version=version_at(whole, one.start or one.end)) for one in _ranges(whole, borders)]


def _ranges(whole: Split, borders: Sequence[int]) -> list[Split]:
    spans = pairwise([0, *borders, whole.size_bytes]) if borders else ()
    return [replace(whole, start=start, end=end, size_bytes=end - start) for start, end in spans] or [whole]


def _may_be_cut(reader: Csv, whole: Split) -> bool:
    if whole.files or whole.end >= 0 or reader.quotechar is None or reader.escapechar:
        return False
    # Under a small limit, which rows exceed it depends on where batches begin.
    if reader.max_record_bytes < MAX_RECORD_BYTES or is_escaped_part(whole.name):
        return False
    is_local = os.path.isfile(whole.path) and os.path.getsize(whole.path) == whole.size_bytes
    # A small ring file has no version, and its beginning has not been looked at.
    if not (is_local or (is_distant(whole.path) and whole.version)):
        return False
    return replace(reader, multiline=False).alignment_bytes(whole.path) > 0


def _even_places(size_bytes: int, count: int) -> list[int]:
    return [size_bytes * number // count for number in range(1, count)]


def _places_on_ring(size_bytes: int, count: int) -> Sequence[int]:
    runs = int(SPLIT_SLOP * size_bytes / count / DEFAULT_SPLIT_BYTES)  # in each range
    if not runs:
        return _even_places(size_bytes, count)
    step = runs * DEFAULT_SPLIT_BYTES
    return range(step, size_bytes - int((SPLIT_SLOP - 1) * step), step)


def _distant_borders(reader: Csv, whole: Split, count: int) -> list[int]:
    """Search a ring file, unless this process has done so: an action plans its splits several times."""
    key = whole.version, repr(reader), count
    if (borders := _remembered.get(key)) is not None:
        return borders
    places = _places_on_ring(whole.size_bytes, count)
    near = [range(place - DISTANT_BATCH_BYTES - 1, place + TAIL_BYTES) for place in places]
    try:
        with opened_distant(whole.path, _quote_bytes(reader)) as file:
            file.prefetch([range(tables.HEADER_BYTES), *near])
            borders = _borders(reader, replace(whole, path=file.path), places, file)
    except EnvironmentFailed:  # the job waits for a block's holders, or says that they are lost
        return []
    if len(_remembered) >= MAX_REMEMBERED:
        _remembered.clear()
    _remembered[key] = borders
    return borders


def _borders(reader: Csv, whole: Split, places: Sequence[int], distant: DistantFile | None) -> list[int]:
    borders = []
    with suppress(InputError):  # a task reports it, unless only the search has fetched too much
        parser, border, header_bytes = parser_and_beginning(reader, whole)
        search = _Search(parser, whole, distant)
        for place in places:
            # The first task judges the header, and needs the lines behind it for that.
            wanted = max(header_bytes, place)
            if wanted <= border:
                continue
            anchor = search.anchor_behind(wanted)
            border = search.border_behind(wanted, border if anchor is None else anchor)
            if border >= whole.size_bytes:
                break
            borders.append(border)
    return borders


def _quote_bytes(reader: Csv) -> bytes:
    """Return bytes without which a text holds no quote. All bytes have the empty ones."""
    quote = reader.quotechar or ""
    is_visible = quote.isascii() and is_searchable(codec_name(reader.encoding, reader.errors))
    return quote.encode() if is_visible else b""


class _Search:
    """Looks at one file's text as the reader decodes it. `distant` is that file, if it is on a ring."""

    def __init__(self, parser: Parser, whole: Split, distant: DistantFile | None) -> None:
        dialect = parser.dialect
        assert dialect.quotechar is not None
        self._parser = parser
        self._whole = whole
        self._distant = distant
        self._batch_bytes = BATCH_BYTES if distant is None else DISTANT_BATCH_BYTES
        self._quote = dialect.quotechar
        self._quote_bytes = _quote_bytes(dialect)
        quote, delimiter = re.escape(dialect.quotechar), re.escape(parser.beginning.delimiter)
        others = rf"[^{quote}\n]*+"
        self._anchor = re.compile(rf"(?m)^{others}(?:{quote}{quote}{others})*+{quote}[^{quote}{delimiter}\n]")

    def anchor_behind(self, wanted: int) -> int | None:
        """Return where the first anchor from this byte on begins, if that is near."""
        limit = min(wanted + ANCHOR_WITHIN_BYTES, self._whole.size_bytes)
        start = wanted
        while start < limit:
            if self._distant is not None and self._distant.even_until(start, limit) == limit:
                break
            start, end = self._next_stretch(start, limit, is_open=False)
            with closing(self._batches(start, end)) as batches:
                for batch in batches:
                    text = self._text(batch) if batch.contains(self._quote_bytes) else ""
                    if found := self._anchor.search(text):
                        return batch.offset_of(text.count("\n", 0, found.start()))
            start = end
        return None

    def border_behind(self, wanted: int, start: int) -> int:
        """Return a border soon behind a byte, or else the file's size. `start` is an anchor or a border."""
        open_row = ""
        while start < wanted:
            start, end = self._next_stretch(start, wanted, is_open=bool(open_row))
            with closing(self._batches(start, end)) as batches:
                for batch in batches:
                    if open_row or batch.contains(self._quote_bytes):
                        open_row = self._still_open(open_row, self._text(batch))
                    if len(open_row) > LONGEST_ROW_CHARS:
                        return self._whole.size_bytes
            start = end
        with closing(self._batches(start, self._whole.size_bytes)) as batches:
            for batch in batches:
                for number, line in enumerate(self._text(batch).split("\n")[:-1], 1):
                    open_row = self._still_open(open_row, line + "\n")
                    if not open_row:
                        return batch.offset_of(number)
                if len(open_row) > LONGEST_ROW_CHARS:
                    break
        return self._whole.size_bytes

    def _next_stretch(self, start: int, end: int, *, is_open: bool) -> tuple[int, int]:
        """Return the next part of a range whose lines must be read. `is_open`: a try is open at its start."""
        if self._distant is None:
            return start, end
        if not is_open:  # else the parser needs all text of the row
            start = self._last_line_between(start, self._distant.even_until(start, end))
        return start, min(end, start + 2 * self._batch_bytes)

    def _last_line_between(self, start: int, last: int) -> int:
        """Return where one of the last lines begins that do so up to byte `last`; or else `start`."""
        back_bytes = self._batch_bytes
        while last - back_bytes > start:
            with closing(self._batches(last - back_bytes, last + 1)) as batches:
                if (batch := next(batches, None)) is not None:
                    return batch.offset_of(0)
            back_bytes *= 2
        return start

    def _still_open(self, open_row: str, lines: str) -> str:
        """Return the text of the try that is open behind further lines; "" if none is."""
        if lines.count(self._quote) == 2 * lines.count(2 * self._quote):
            return open_row and open_row + lines
        text = open_row + lines
        return text.split("\n", self._parser.rows_across_lines(text, is_last=False).lines)[-1]

    def _text(self, batch: LineBatch) -> str:
        # Two quotes around an ignored byte are one run for the reader.
        return batch.text if self._parser.dialect.errors == "ignore" else batch.lenient_text

    def _batches(self, start: int, end: int) -> Generator[LineBatch, None, None]:
        """Yield the lines that begin in a range of bytes."""
        if start < end:
            split = replace(self._whole, start=start, end=min(end, self._whole.size_bytes))
            for batch in self._parser.dialect.lines().line_batches(split, self._batch_bytes):
                assert isinstance(batch, LineBatch), "the file can be entered"
                yield batch
