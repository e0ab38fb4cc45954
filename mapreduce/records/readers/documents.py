"""The reader of JSON documents: one array, one object, or several of them in a file.

Theory of operation
-------------------
json's C scanner parses one value at a position in a string and says where it ends.  So the text of a file is
read piece by piece, and a value is taken when all of it is there: an array of any length needs the memory of
its largest value.  The position of a mistake tells whether it is one, or only the end of what has been read:
a value that goes on behind the end fails there, or in a string that is still open.

Shell: reads records of files.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from json import JSONDecodeError, JSONDecoder
from typing import Any, ClassVar

from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.damage import damaged
from mapreduce.records.inputs.input_errors import read_from
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.streams import TextFile, open_text
from mapreduce.records.inputs.unmarked import LineEndCheck
from mapreduce.records.readers.batches import Batch, FromStart, ListBatch, selected
from mapreduce.records.readers.file_checks import check_records
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, check_positive, codec_name, not_decodable

BATCH_RECORDS = 1_000
READ_BYTES = 64 << 10
# The longest word of JSON, and some: what fails so near the end may only lack its rest.
NEAR_END = 16
_BLANKS = re.compile("[ \t\r\n\ufeff\x1e]*")
_REMEDY = "download or create the file again"
_scan = JSONDecoder().scan_once  # type: ignore[attr-defined]


@dataclass(frozen=True, slots=True)
class Json(FromStart):
    """JSON documents. Each element of a top-level array is a record, and so is any other document.

    A file may hold several documents that are separated by whitespace, so JSON Lines can be read too. Each
    file is read by one task.

    Attributes:
        encoding, errors, max_record_bytes: They work as in `Text`. The limit applies to each value.
    """

    encoding: str = "utf-8"
    errors: str = "strict"
    max_record_bytes: int = MAX_RECORD_BYTES

    gives_pairs: ClassVar[bool] = False
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def __post_init__(self) -> None:
        codec_name(self.encoding, self.errors)
        check_positive("max_record_bytes", self.max_record_bytes)

    def check_for_damage(self, split: Split) -> None:
        """Raise `InputError` if the file is damaged."""
        check_records(self, split)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a file's values, some `batch_bytes` at a time.

        Raises:
            InputError: the file cannot be read, is no JSON, or a value is too long.
        """
        records: list[Any] = []
        lines: list[int] = []
        begun = 0
        with open_text(split.path, split.name, codec_name(self.encoding, self.errors)) as text:
            documents = _Documents(split.name, self._text(text, split), self.max_record_bytes)
            for line, value in documents.values():
                records.append(value)
                lines.append(line)
                if len(records) >= BATCH_RECORDS or documents.position - begun >= batch_bytes:
                    yield _batch(split.name, documents.position - begun, records, lines)
                    records = []
                    lines = []
                    begun = documents.position
        if records:
            yield _batch(split.name, documents.position - begun, records, lines)

    def _text(self, text: TextFile, split: Split) -> Iterator[str]:
        codec = text.codec or codec_name(self.encoding, self.errors)
        decoder = codecs.getincrementaldecoder(codec)(self.errors)
        check = LineEndCheck(split.name, codec)
        position = 0
        while True:
            chunk = read_from(text.file, split.name, READ_BYTES)
            check.feed(chunk)
            try:
                yield decoder.decode(chunk, final=not chunk)
            except UnicodeDecodeError as error:
                at = position + len(chunk) - len(error.object) + error.start
                if not chunk:
                    raise damaged(f"{shown(split.name)}: ends inside a character; {_REMEDY}") from None
                problem = not_decodable(codec, error)
                raise InputError(f"{shown(split.name)}, byte {at:,}: {problem}") from None
            if not chunk:
                return
            position += len(chunk)


@dataclass(frozen=True, slots=True)
class SelectedJson(Json):
    """The objects of JSON documents, with the `columns`, `types`, `nulls` and `dates` of `JsonLines`."""

    columns: Sequence[str] | None = None
    types: Mapping[str, type] | None = field(default=None, hash=False)
    nulls: Sequence[str] = ()
    dates: Sequence[str] = ()

    def __post_init__(self) -> None:
        from mapreduce.records.readers.selection import check_selection

        Json.__post_init__(self)
        check_selection(self)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a file's objects, some `batch_bytes` at a time."""
        for batch in Json.batches(self, split, batch_bytes):
            yield selected(batch, self)


def _batch(name: str, size_bytes: int, records: list[Any], lines: list[int]) -> Batch:
    return ListBatch(name, size_bytes, records, lambda index: f"{shown(name)}, line {lines[index]:,}")


def has_bad_first_line(head: str) -> bool:
    """Whether a text begins as JSON Lines whose first line is bad.

    Inside a document, one object never follows another without a comma.
    """
    lines = head.split("\n", 3)[:3]
    if len(lines) < 3 or _has_whole_values(lines[0]):
        return False
    return all(line.startswith("{") and _has_whole_values(line) for line in lines[1:])


def _has_whole_values(line: str) -> bool:
    at = 0
    while (blanks := _BLANKS.match(line, at)) and blanks.end() < len(line):
        try:
            _, at = _scan(line, blanks.end())
        except (StopIteration, ValueError, RecursionError):
            return False
    return True


class _Documents:
    """Takes values from a text that comes piece by piece.

    Args:
        name: Messages call the file by this name.
        max_characters: A longer value is an error.

    Attributes:
        position: This many characters have been consumed.
    """

    def __init__(self, name: str, pieces: Iterator[str], max_characters: int) -> None:
        self._name = shown(name)
        self._pieces = pieces
        self._max_characters = max_characters
        self._text = ""
        self._at = 0
        self._counted = 0  # line ends before this position of the text are counted
        self._line = 1
        self._is_all = False
        self._head = ""
        self.position = 0

    def values(self) -> Iterator[tuple[int, Any]]:
        """Yield each value and the line in which it begins."""
        opened_in = 0  # the line in which an array was opened; 0 outside of one
        needs_comma = is_behind_comma = False
        self._next_character()
        self._head = self._text[self._at :]
        while character := self._next_character():
            if opened_in and character == "]":
                if is_behind_comma:
                    raise self._mistake("trailing comma at the end of the array")
                opened_in = 0
                needs_comma = False
            elif opened_in and needs_comma:
                if character != ",":
                    raise self._broken(f"expected a comma or ] after an array element, not {character!r}")
                needs_comma = False
                is_behind_comma = True
            elif not opened_in and character == "[":
                opened_in = self._line_number()
            else:
                line = self._line_number()
                value = self._value()
                needs_comma = bool(opened_in)
                is_behind_comma = False
                yield line, value
                continue
            self._use(self._at + 1)
        if opened_in:
            raise damaged(f"{self._name}: ends inside the array that begins in line {opened_in:,}; {_REMEDY}")

    def _next_character(self) -> str:
        """Go to the next character that is not blank; "" at the end."""
        while True:
            found = _BLANKS.match(self._text, self._at)
            self._use(found.end() if found else self._at)
            if self._at < len(self._text):
                return self._text[self._at]
            if not self._read_more():
                return ""

    def _value(self) -> Any:
        while True:
            try:
                value, end = _scan(self._text, self._at)
            except RecursionError:
                raise self._mistake("nested too deeply") from None
            except (StopIteration, ValueError) as error:
                place = error.value if isinstance(error, StopIteration) else getattr(error, "pos", self._at)
                problem = error.msg if isinstance(error, JSONDecodeError) else "Expecting value"
                is_cut = place + NEAR_END >= len(self._text) or problem.startswith("Unterminated")
                if not (is_cut and self._read_more()):
                    self._use(max(self._at, min(place, len(self._text))))
                    raise self._broken(f"not valid JSON: {problem}") from None
                continue
            # A number may go on.
            if end + NEAR_END < len(self._text) or not self._read_more():
                self._use(end)
                return value

    def _read_more(self) -> bool:
        """Read on behind the text; twice as much each time, so that a long value costs linear work."""
        if self._is_all:
            return False
        self._line_number()
        rest = self._text[self._at :]
        if len(rest) > self._max_characters:
            raise self._mistake(
                f"a value longer than {self._max_characters:,} characters; to allow it, raise the "
                "reader's max_record_bytes="
            )
        fresh = []
        missing = max(1, len(rest))
        while missing > 0 and (piece := next(self._pieces, None)) is not None:
            fresh.append(piece)
            missing -= len(piece)
        self._is_all = missing > 0
        if not fresh:
            return False
        self._text = rest + "".join(fresh)
        self._at = 0
        self._counted = 0
        return True

    def _use(self, end: int) -> None:
        self.position += end - self._at
        self._at = end

    def _line_number(self) -> int:
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def _broken(self, problem: str) -> InputError:
        """Invalid syntax is damage, unless the file has another format from its start."""
        if has_bad_first_line(self._head):
            remedy = "read it with JsonLines() or lines=True, which can skip a bad line"
            return self._mistake(f"{problem}; it seems to be JSON Lines with a bad first line: {remedy}")
        error = self._mistake(problem)
        return damaged(str(error)) if self._head.startswith(("[", "{")) else error

    def _mistake(self, problem: str) -> InputError:
        return InputError(f"{self._name}, line {self._line_number():,}: {problem}")
