"""Text whose records end with a delimiter of the user's choice.

Theory of operation
-------------------
The records are those of `text.split(delimiter)`, without an empty last one. That scan goes from left to
right. If a delimiter can overlap itself, as "\\n\\n" does in "\\n\\n\\n", not every occurrence ends a
record, and a task in the middle of a file cannot tell which do. But an occurrence that no earlier one
overlaps always does. Call its end a *border*.

With f(x) = the first border >= x, and f(0) = 0, the split [a, b) covers the bytes [f(a), f(b)). Neighbours
compute the same f(b) from the bytes around b, so no record is lost or doubled. A run of overlapping
delimiters has one border, and belongs to the split that contains this border. No task reads backwards through
it.

If the delimiter has a line end, all this holds for the text in which each "\\r\\n" is "\\n".

Bytes can be searched in UTF-8 and in encodings of one byte for each character. In others, such as Shift JIS,
the delimiter's bytes may be part of another character. Those files are decoded from their start by one task.

Shell: reads files.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from itertools import accumulate, repeat
from operator import add
from typing import Any, AnyStr, BinaryIO

from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.plan import Split
from mapreduce.records.inputs.input_errors import read_from, reading
from mapreduce.records.inputs.names import is_remote, shown
from mapreduce.records.inputs.streams import can_be_entered, open_source, open_text
from mapreduce.records.inputs.unmarked import CONTEXT_BYTES, LineEndCheck
from mapreduce.records.readers import Text
from mapreduce.records.readers.batches import Batch, place
from mapreduce.records.readers.decoded_lines import BAD_MARK, MarkingDecoder
from mapreduce.records.readers.lines import MARK, TAIL_BYTES, check_whole, codec_name, not_decodable


def is_searchable(codec: str) -> bool:
    """Whether the bytes of a text occur only where the text does."""
    return codec in ("utf-8", "ascii") or codec.startswith(("iso8859-", "cp125"))


def check_delimiter(delimiter: object, codec: str) -> None:
    """Raise `JobDefinitionError` unless files in this codec can hold the delimiter."""
    if not isinstance(delimiter, str) or not delimiter:
        raise JobDefinitionError(
            f"Text(delimiter={delimiter!r}): expected text that ends each record, such as '\\n\\n'"
        )
    try:
        delimiter.encode(codec)
    except UnicodeEncodeError:
        raise JobDefinitionError(f"Text(delimiter={delimiter!r}): it cannot be written in {codec}") from None


def delimited_batches(reader: Text, split: Split, batch_bytes: int) -> Generator[Batch, None, None]:
    """Yield a split's records; see `Text.batches`."""
    codec = codec_name(reader.encoding, reader.errors)
    if split.start > 0:
        if is_remote(split.path) and not can_be_entered(split.path, codec):
            return  # the first split has all of it
        with open_source(split.path, split.name) as file:
            yield from _Cutter(reader, file, split, codec, batch_bytes).batches()
        return
    declared = "" if _has_zeros(reader) and "\n".encode(codec) == b"\n" else codec
    with open_text(split.path, split.name, declared) as text:
        found = text.codec or codec
        if text.is_packed or found != codec:
            split = replace(split, end=-1)  # no other split reads any of it
        if is_searchable(found):
            yield from _Cutter(reader, text.file, split, found, batch_bytes).batches()
        else:
            yield from _decoded_batches(reader, text.file, split.name, found, batch_bytes)


def _has_zeros(reader: Text) -> bool:
    """Whether zero bytes end the records, which may then look like UTF-16: "a\\0\\n\\0" has two."""
    return "\0" in (reader.delimiter or "")


class _Cutter:
    """Cuts the bytes of one split into records."""

    def __init__(self, reader: Text, file: BinaryIO, split: Split, codec: str, batch_bytes: int) -> None:
        assert reader.delimiter is not None
        self._reader = reader
        self._file = file
        self._split = split
        self._codec = codec
        self._batch_bytes = batch_bytes
        self._delimiter = reader.delimiter.encode(codec)
        self._border = _border_pattern(self._delimiter)
        self._translates = reader.translates_line_ends
        self._longest_bytes = len(self._delimiter) * (1 + self._translates)  # of a delimiter in the file
        self._data = b""
        self._offset = 0  # of `_data` in the file
        self._check = LineEndCheck(split.name, codec)

    def batches(self) -> Iterator[Batch]:
        split = self._split
        # Where in the file the next record begins. The delimiter before it stays in `_data`.
        begin = self._first_border() if split.start else 0
        if begin is None or 0 <= split.end <= begin:
            return
        while True:
            has_more = self._read_more()
            last = self._border_from(max(split.end, begin + 1)) if split.end >= 0 else None
            stop = None if last is None else last - self._offset
            data = self._data[begin - self._offset : stop]
            translates = self._translates and b"\r" in data
            if translates:
                (*records, rest), ends = _split_at_any_line_ends(data, self._delimiter)
            else:
                *records, rest = data.split(self._delimiter)
                ends = None
            if not (has_more or begin or records):
                _check_line_ends(self._reader, rest.decode("latin-1"), split.name)
            if not has_more and rest and (begin or records or rest != codecs.BOM_UTF8):
                records.append(rest)
            if records:
                batch = _RecordBatch(split, begin, records, ends, self._reader, self._codec)
                yield batch
                begin += batch.size_bytes
            if last is not None or not has_more:
                return
            if len(rest) >= self._reader.max_record_bytes + self._longest_bytes:
                raise _too_long(self._reader, place(split.name, split.path, begin), "bytes")
            self._drop_before(begin - self._longest_bytes)

    def _first_border(self) -> int | None:
        """Return where the split's first record begins; None if it has none."""
        split = self._split
        # A border needs its own delimiter, and one that may overlap it.
        context_bytes = max(2 * self._longest_bytes, CONTEXT_BYTES)
        self._offset = max(0, split.start - context_bytes)
        self._check = LineEndCheck(split.name, self._codec, self._offset)
        with reading(split.name):
            self._file.seek(self._offset)
        least = split.start
        while self._read_more():
            if (found := self._border_from(least)) is not None:
                return found
            least = max(least, self._offset + len(self._data) + 1)
            if 0 <= split.end <= least:
                break
            self._drop_before(least - context_bytes)
        return None

    def _border_from(self, least: int) -> int | None:
        """Return the first border at or behind a byte of the file, if it has been read."""
        at = least - self._offset
        if not (self._translates and at <= len(self._data)):
            found = self._border.search(self._data, max(0, at - len(self._delimiter)))
            return None if found is None else self._offset + found.end()
        start = max(0, at - 2 * self._longest_bytes)
        before = len(self._data[start:at].replace(b"\r\n", b"\n"))
        text = self._data[start:].replace(b"\r\n", b"\n")
        if (found := self._border.search(text, max(0, before - len(self._delimiter)))) is None:
            return None
        end = start + found.end()
        while (start := self._data.find(b"\r\n", start, end + 1) + 2) > 1:  # each was a byte shorter
            end += 1
        return self._offset + end

    def _read_more(self) -> bool:
        split = self._split
        position = self._offset + len(self._data)
        missing = split.end - position if split.end >= 0 else self._batch_bytes
        wanted = min(missing if missing > 0 else TAIL_BYTES, self._batch_bytes)
        # Doubling keeps the work of joining a long record's pieces linear.
        more = read_from(self._file, split.name, max(wanted, len(self._data)))
        if not more:
            check_whole(split, position)
        if not _has_zeros(self._reader):
            self._check.feed(more)
        self._data += more
        return bool(more)

    def _drop_before(self, offset: int) -> None:
        if offset > self._offset:
            self._data = self._data[offset - self._offset :]
            self._offset = offset


def _split_at_any_line_ends(text: AnyStr, delimiter: AnyStr) -> tuple[list[AnyStr], list[int]]:
    """Return the pieces between the delimiters, and the length of each delimiter."""
    pattern = "(" + r"\r?\n".join(map(re.escape, _as_text(delimiter).split("\n"))) + ")"
    pieces = re.split(pattern.encode("latin-1") if isinstance(text, bytes) else pattern, text)
    return pieces[::2], list(map(len, pieces[1::2]))


def _as_text(delimiter: str | bytes) -> str:
    return delimiter if isinstance(delimiter, str) else delimiter.decode("latin-1")


def _border_pattern(delimiter: bytes) -> re.Pattern[bytes]:
    """Match the delimiter, unless an earlier occurrence overlaps it."""
    shifts = [shift for shift in range(1, len(delimiter)) if delimiter.startswith(delimiter[shift:])]
    overlaps = [b"(?<!%b)" % re.escape(delimiter[:shift] + delimiter) for shift in shifts]
    return re.compile(re.escape(delimiter) + b"".join(overlaps))


class _RecordBatch(Batch):
    """Records that are still bytes, of which the first begins at byte `offset` of the file.

    With `ends`, the lengths of their delimiters, their line ends are translated.
    """

    def __init__(
        self,
        split: Split,
        offset: int,
        records: list[bytes],
        ends: list[int] | None,
        reader: Text,
        codec: str,
    ) -> None:
        self._delimiter_bytes = len((reader.delimiter or "").encode(codec))
        ends_bytes = len(records) * self._delimiter_bytes if ends is None else sum(ends)
        super().__init__(split.name, sum(map(len, records)) + ends_bytes)
        self._path = split.path
        self._offset = offset
        self._records = records
        self._ends = ends
        self._codec = codec
        self._errors = reader.errors

    @property
    def records(self) -> list[Any]:
        try:
            texts = [record.decode(self._codec, self._errors) for record in self._records]
        except UnicodeDecodeError:
            raise next(record for record in self.each() if isinstance(record, InputError)) from None
        if self._offset == 0:
            texts[0] = texts[0].removeprefix(MARK)
        return texts if self._ends is None else list(map(_translated, texts))

    def each(self) -> Iterator[Any]:
        for record, start in zip(self._records, self._starts(), strict=True):
            try:
                text = record.decode(self._codec, self._errors)
            except UnicodeDecodeError as error:
                where = f"{shown(self.name)}, byte {start + error.start:,}"
                yield InputError(f"{where}: {not_decodable(self._codec, error)}")
            else:
                text = text if self._ends is None else _translated(text)
                yield text if start else text.removeprefix(MARK)

    def record_bytes(self) -> float:
        return self.size_bytes / max(1, len(self._records))

    def locate(self, index: int) -> str:
        return place(self.name, self._path, self._starts()[min(index, len(self._records) - 1)])

    def record_places(self) -> list[str]:
        return [f"{shown(self.name)}, byte {start:,}" for start in self._starts()]

    def _starts(self) -> list[int]:
        sizes = map(add, map(len, self._records[:-1]), self._ends or repeat(self._delimiter_bytes))
        return list(accumulate(sizes, initial=self._offset))


@dataclass(eq=False)
class _DecodedBatch(Batch):
    """Records of a file that is cut as text. `first` is the number of the first one, from 1."""

    name: str
    size_bytes: int
    first: int
    texts: list[str]
    problems: list[str]

    @property
    def records(self) -> list[Any]:
        if self.problems:
            raise next(record for record in self.each() if isinstance(record, InputError))
        return list(self.texts)

    def each(self) -> Iterator[Any]:
        problems = iter(self.problems)
        for index, text in enumerate(self.texts):
            marks = text.count(BAD_MARK) if self.problems else 0
            found = [next(problems, "not decodable") for _ in range(marks)]
            yield InputError(f"{self.locate(index)}: {found[0]}") if found else text

    def record_bytes(self) -> float:
        return self.size_bytes / max(1, len(self.texts))

    def locate(self, index: int) -> str:
        return f"{shown(self.name)}, record {self.first + index:,}"


def _decoded_batches(
    reader: Text, file: BinaryIO, name: str, codec: str, batch_bytes: int
) -> Iterator[Batch]:
    decoder = MarkingDecoder(codec, reader.errors)
    check = LineEndCheck(name, codec)
    rest = ""
    first = 1
    size_bytes = 0
    is_at_start = True
    while True:
        # Doubling keeps the work of joining a long record's pieces linear.
        chunk = read_from(file, name, max(batch_bytes, len(rest)))
        if not _has_zeros(reader):
            check.feed(chunk)
        size_bytes += len(chunk)
        text = rest + decoder.decode(chunk)
        if is_at_start and text:
            text, is_at_start = text.removeprefix(MARK), False
        translates = reader.translates_line_ends and "\r" in text
        delimiter = reader.delimiter or ""
        *texts, rest = _split_at_any_line_ends(text, delimiter)[0] if translates else text.split(delimiter)
        if rest and not chunk:
            if first == 1 and not texts:
                _check_line_ends(reader, rest, name)
            texts.append(rest)
        if translates:
            texts = list(map(_translated, texts))
        if texts:
            problems = decoder.take_problems(sum(one.count(BAD_MARK) for one in texts))
            yield _DecodedBatch(name, size_bytes, first, texts, problems)
            first += len(texts)
            size_bytes = 0
        if not chunk:
            return
        if len(rest) >= reader.max_record_bytes + len(delimiter) * (1 + translates):
            raise _too_long(reader, f"{shown(name)}, record {first:,}", "characters")


def _too_long(reader: Text, where: str, unit: str) -> InputError:
    return InputError(
        f"{where}: a record longer than {reader.max_record_bytes:,} {unit}; do this file's records end with "
        f"{reader.delimiter!r}? If so, raise max_record_bytes= of its reader"
    )


def _translated(text: str) -> str:
    return text.replace("\r\n", "\n")


def _check_line_ends(reader: Text, whole: str, name: str) -> None:
    """Refuse a file that is one record only because the delimiter has the line ends of Windows."""
    plain = _translated(reader.delimiter or "")
    if reader.exact_line_ends or plain == reader.delimiter or "\r" in whole:
        return
    if plain in whole.rstrip("\n"):
        raise InputError(
            f"{shown(name)}: its lines end with '\\n', so the delimiter {reader.delimiter!r} does not match; "
            f"use {plain!r}, which matches both kinds of files, or exact_line_ends=True if it is one record"
        )
