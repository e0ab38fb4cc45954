"""The reader of tables: CSV, TSV and their relatives, as people, programs and spreadsheets save them.

Theory of operation
-------------------
Whether a line end ends a row depends on quotes before it, so a file is read from its start.  If a quote is
open at the end of a chunk, its last row is buffered and put before the next chunk.  With `multiline=False` or
without quotes every line is a row, which lets a file be split anywhere.  Otherwise a split must begin and end
at a border that `mapreduce.records.readers.row_borders` has proved.

What stands before the data (a title, the header) is a matter of the first lines:
`mapreduce.records.readers.headers`.  A split from the midst of a file reads these too.  Rows are made in
`mapreduce.records.readers.table_rows`, and are `mapreduce.records.readers.rows.Row`s.

Shell: reads records of files.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from copy import copy
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import TYPE_CHECKING, ClassVar

from mapreduce.context import task
from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.plan import Split
from mapreduce.records.inputs.names import is_remote, shown
from mapreduce.records.inputs.streams import first_bytes
from mapreduce.records.outputs.styles import is_escaped_part, is_part
from mapreduce.records.readers import Text
from mapreduce.records.readers.batches import Batch, selected
from mapreduce.records.readers.border_digests import check_border
from mapreduce.records.readers.decoded_lines import TextBatch
from mapreduce.records.readers.headers import (
    LINES_BEHIND,
    Beginning,
    HeaderError,
    beginning_of,
    names_separator,
)
from mapreduce.records.readers.line_ends import LineEnds
from mapreduce.records.readers.line_numbers import LineOrigin
from mapreduce.records.readers.lines import MAX_RECORD_BYTES, LineBatch
from mapreduce.records.readers.table_rows import (
    EMPTY_ROWS,
    Chunk,
    Lines,
    LinesBehind,
    NumberedLines,
    Parsed,
    Parser,
    RowBatch,
)
from mapreduce.system.csv_limit import raise_limit

if TYPE_CHECKING:
    from mapreduce.records.readers.line_ends import Ends
    from mapreduce.records.readers.regular_rows import Regular

HEADER_BYTES = 64 << 10


@dataclass(frozen=True, slots=True)
class Csv:
    r"""Rows of CSV files, as dicts. The fields are strings, unless `types` or `nulls` converts them.

    Quoting is as in RFC 4180 and Python's csv, and strict. Quoted fields keep their line ends. Blank lines,
    rows without any field and repeated headers are left out and counted. If no column has exactly the name
    that you ask for, the look-up ignores spaces, underscores and case. A first line `sep=;` names the
    delimiter.

    Attributes:
        delimiter: This single character separates the fields.
        quotechar: This character quotes a field. With None, quotes are ordinary characters.
        header: By default each file begins with the names of the columns, and a first line that looks like
            data, a title or a comment is an error. True takes it for the names all the same. For files
            without a header, give a tuple of names, or False to get each row as a list.
        encoding, errors, max_record_bytes: They work as in `Text`.
        multiline: Set it to False if no quoted field contains a line break. A large file is then cut into
            splits like text, also at a URL.
        skip_lines: This many lines are skipped at the start of each file, before any header.
        footer_lines: This many lines are skipped at the end of each file, not counting blank ones.
        escapechar: It makes the next character literal. Files from MySQL need a backslash.
        escape_only_in_quotes: True for files of Spark: `escapechar` counts only inside quotes, before a quote
            or itself. So `c:\x` keeps its backslash.
        skipinitialspace: True ignores spaces after a delimiter, and False keeps them. By default they are
            ignored in a file whose header or first rows have one after each delimiter.
        decimal, thousands: Numbers are written with these separators. With decimal="," and thousands=".", the
            field "1.234,5" is read as "1234.5".
        number_repeated: True renames a second column `a` to `a_2`. Otherwise a repeated name is an error.
        empty_rows: True keeps rows whose fields are all empty, such as ",,". None keeps them only in files of
            one column, and in the parts that a job has written.
        fill_short_rows: True pads a row that has too few fields with empty ones. Otherwise it is a bad
            record. A row of several lines is never padded, since a stray quote may have caused it.
        columns: A list of the only columns to read, in their order.
        types: `{column: type}`, with str, int, float, Decimal, bool, date or datetime. An empty field is
            None, except as str.
        nulls: A list of fields that stand for None in any column, such as "NA" or "\N".
        all_columns: Every column that any of the files has. If `columns` or `types` names one that a file
            lacks, it is None in that file's rows.
        inferred: The types of these columns come from a sample. `read_csv` sets it.
        dates, separators: `read_csv` sets these too: the columns of dates, in which words such as "NA" are
            None, and `(decimal, thousands)` of each column whose sample has shown them.
        doubts_header: It is set if `header` is not given.
        keep_apostrophes: True keeps the apostrophes that ringreduce has written before formulas, in parts
            named like `part-00000.escaped`. Those of other files always stay.
    """

    delimiter: str = ","
    quotechar: str | None = '"'
    header: bool | tuple[str, ...] | None = None
    encoding: str = "utf-8"
    errors: str = "strict"
    multiline: bool = True
    max_record_bytes: int = MAX_RECORD_BYTES
    skip_lines: int = 0
    footer_lines: int = 0
    escapechar: str | None = None
    skipinitialspace: bool | None = None
    decimal: str = "."
    thousands: str = ""
    number_repeated: bool = False
    empty_rows: bool | None = False
    fill_short_rows: bool = False
    columns: Sequence[str] | None = None
    types: Mapping[str, type] | None = field(default=None, hash=False)
    nulls: Sequence[str] = ()
    all_columns: Sequence[str] = field(default=(), hash=False)
    inferred: Sequence[str] | None = None
    dates: Sequence[str] = field(default=(), kw_only=True)
    separators: Mapping[str, tuple[str, str]] | None = field(default=None, hash=False, kw_only=True)
    escape_only_in_quotes: bool = field(default=False, kw_only=True)
    keep_apostrophes: bool = field(default=False, kw_only=True)
    doubts_header: bool = field(default=False, compare=False, repr=False, kw_only=True)

    gives_pairs: ClassVar[bool] = False
    batch_kinds: ClassVar[tuple[str, ...]] = ("records", "text")

    def __post_init__(self) -> None:
        self.lines()
        optional = {"quotechar": None, "escapechar": None, "thousands": ""}
        for name in ("delimiter", "quotechar", "escapechar", "decimal", "thousands"):
            value = getattr(self, name)
            is_unset = name in optional and value == optional[name]
            if not (is_unset or (isinstance(value, str) and len(value) == 1)):
                raise JobDefinitionError(f"Csv: {name}={value!r} is not one character")
        if self.escape_only_in_quotes and (not self.quotechar or self.escapechar in (None, self.quotechar)):
            raise JobDefinitionError(
                "Csv: escape_only_in_quotes needs a quotechar and a different escapechar"
            )
        if self.decimal == self.thousands:
            raise JobDefinitionError(f"Csv: decimal and thousands are both {self.decimal!r}")
        for name in ("skip_lines", "footer_lines"):
            value = getattr(self, name)
            if not isinstance(value, int) or isinstance(value, bool) or value < 0:
                raise JobDefinitionError(f"Csv: {name}={value!r} is not a number of lines")
        if self.header is None:
            object.__setattr__(self, "header", True)
            object.__setattr__(self, "doubts_header", True)
        if isinstance(self.header, list):
            object.__setattr__(self, "header", tuple(self.header))
        if isinstance(self.header, tuple) and len(set(self.header)) < len(self.header):
            raise JobDefinitionError(f"Csv: header={self.header!r} names a column twice")
        if self.columns is not None or self.types is not None or self.nulls:
            from mapreduce.records.readers.selection import check_selection

            check_selection(self)
            if self.header is False:
                raise JobDefinitionError("Csv: columns, types and nulls need names; give them as header=(…)")

    @property
    def has_typed_columns(self) -> bool:
        """True when records fit Arrow columns."""
        from mapreduce.records.readers.field_types import fits_columns

        return self.header is not False and self.lines().has_typed_columns and fits_columns(self.types)

    @property
    def rewrites_numbers(self) -> bool:
        """True when `decimal` and `thousands` apply to every field. `read_csv` leaves text columns alone."""
        return self.inferred is None and (self.decimal != "." or bool(self.thousands))

    @property
    def splittable(self) -> bool:
        """True when a plain file can be entered midway: every line end ends a row."""
        is_line = not self.multiline or (self.quotechar is None and self.escapechar is None)
        return is_line and not self.footer_lines and self.lines().splittable

    def alignment_bytes(self, path: str) -> int:
        """Return 1 if a file can be entered anywhere, 0 if only at its start."""
        if not (self.splittable and self.lines().alignment_bytes(path)):
            return 0
        if is_remote(path):
            return 1
        try:
            return int(not names_separator(first_bytes(path)))
        except InputError:  # as the reader will say
            return 1

    def check_for_damage(self, split: Split) -> None:
        """Raise `InputError` if the file is damaged."""
        self.lines().check_for_damage(split)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a split's rows, some `batch_bytes` at a time.

        Raises:
            InputError: the file cannot be read, or its header cannot be one.
        """
        for batch in row_batches(self, split, batch_bytes):
            yield selected(batch, self)

    def lines(self) -> Text:
        """Return the reader of the lines that rows consist of."""
        return Text(self.encoding, self.errors, self.max_record_bytes)


_Decoded = tuple[LineBatch | TextBatch, str, dict[int, InputError]]


def row_batches(
    settings: Csv, split: Split, batch_bytes: int, parser_of: Callable[[Csv, Beginning], Parser] = Parser
) -> Generator[Batch, None, None]:
    """Yield a split's rows; see `Csv.batches`."""
    settings = _for_file(settings, split)
    check_border(split)
    if split.start:
        split, beginning = _behind_beginning(settings, split)
        if 0 <= split.end <= split.start:
            return
    with closing(settings.lines().line_batches(split, batch_bytes)) as batches:
        decoded: Iterator[_Decoded] = map(_decoded, batches)
        skipped = 0
        if not split.start:
            held, beginning = _read_beginning(settings, decoded, split)
            decoded, skipped = chain(held, decoded), beginning.lines
            if beginning.empty_rows:
                task.counters[EMPTY_ROWS] += beginning.empty_rows
        parser = _parser_for(settings, beginning, split.name, parser_of)
        if settings.splittable:
            for chunk in _chunks(decoded, skipped):
                yield RowBatch(parser, split.name, chunk, parser.rows_in_batch(chunk.text, chunk.lines))
            return
        ends = LineEnds()
        chunks = _chunks(map(ends.noted, decoded), skipped)
        if settings.footer_lines:
            chunks = _without_footer(chunks, settings.footer_lines)
        yield from _rows_across_lines(parser, chunks, ends, split, skipped)


def parser_and_beginning(settings: Csv, whole: Split) -> tuple[Parser, int, int]:
    """Return a file's parser, the byte at which its rows begin, and how many bytes have settled that."""
    settings = _for_file(settings, whole)
    with closing(settings.lines().line_batches(whole, HEADER_BYTES)) as batches:
        before, beginning = _read_beginning(settings, map(_decoded, batches), whole)
    parser = _parser_for(settings, beginning, whole.name, Parser)
    return parser, _offset_of(before, beginning.lines), sum(batch.size_bytes for batch, _, _ in before)


def _for_file(settings: Csv, split: Split) -> Csv:
    """Prepare to read a file, and return the settings for it."""
    raise_limit(settings.max_record_bytes)  # a field may be as long as a record
    if _is_part(split):  # it comes back as it was written
        return _unless_given(settings, skipinitialspace=False, empty_rows=True)
    return settings


def _behind_beginning(settings: Csv, split: Split) -> tuple[Split, Beginning]:
    """Return a split from the midst of a file without any lines of its beginning, and that beginning."""
    is_open = settings.header is True or settings.skipinitialspace is None
    # On a ring, the file's beginning may be on another peer, so it is looked at only if it can matter.
    # A line for the delimiter cannot: see alignment_bytes.
    if not (is_open or settings.skip_lines or is_remote(split.path)):
        header = settings.header if isinstance(settings.header, tuple) else None
        return split, Beginning(0, 0, settings.delimiter, header, header=list(header) if header else None)
    with closing(settings.lines().line_batches(Split(split.path, split.name), HEADER_BYTES)) as batches:
        before, beginning = _read_beginning(settings, map(_decoded, batches), split)
    return replace(split, start=max(split.start, _offset_of(before, beginning.lines))), beginning


def _parser_for(
    settings: Csv, beginning: Beginning, name: str, parser_of: Callable[[Csv, Beginning], Parser]
) -> Parser:
    """Return the parser of one file, whose beginning settles what the reader has left open."""
    if beginning.is_spaced:
        settings = _unless_given(settings, skipinitialspace=True)
    if len(beginning.columns or ()) == 1:
        settings = _unless_given(settings, empty_rows=True)
    if not is_escaped_part(name) or settings.keep_apostrophes:
        return parser_of(settings, beginning)
    named = with_unescaped_names(beginning) if settings.header is True else beginning
    return UnescapingParser(parser_of(settings, named))


def _is_part(split: Split) -> bool:
    return "part-" in split.name and is_part(split.name.rpartition("/")[2])


def _unless_given(settings: Csv, **options: bool) -> Csv:
    """Settle the options that are None. `replace` would check all columns again, for each file."""
    settled = copy(settings)
    for name, value in options.items():
        if getattr(settings, name) is None:
            object.__setattr__(settled, name, value)
    return settled


def _rows_across_lines(
    parser: Parser, chunks: Iterable[Chunk], ends: LineEnds, split: Split, first_line: int
) -> Iterator[Batch]:
    origin = LineOrigin(split)
    text = ""
    preface = ""
    lines_in_text = 0
    size_bytes = 0
    bad: dict[int, InputError] = {}
    # An open row is parsed again when its text has doubled, so a long one costs linear work; and at the end.
    enough = 0
    for chunk in chain(chunks, (None,)):
        if chunk is not None:
            bad |= {lines_in_text + number: error for number, error in chunk.bad.items()}
            text += chunk.text
            preface += chunk.preface
            lines_in_text += chunk.text.count("\n")
            size_bytes += chunk.size_bytes
            if len(text) < enough:
                continue
        elif not text and not preface:
            return
        # A quote that is still open after so much is never closed.
        is_last = chunk is None or len(text) > parser.dialect.max_record_bytes
        own_ends = ends.from_line(first_line)
        parsed = parser.rows_across_lines(text, is_last, own_ends)
        whole = parsed.lines
        cut = len(text) if whole == lines_in_text else _end_of_line(text, whole)
        if cut or preface:
            ours, bad = _divided(bad, whole)
            lines = NumberedLines(origin, first_line + 1)
            ready = Chunk(preface, text[:cut], ours, size_bytes, lines, own_ends)
            yield RowBatch(parser, split.name, ready, parsed)
            text, preface, size_bytes = text[cut:], "", 0
            lines_in_text, first_line = lines_in_text - whole, first_line + whole
        enough = 2 * len(text)


def _read_beginning(
    settings: Csv, batches: Iterator[_Decoded], split: Split
) -> tuple[list[_Decoded], Beginning]:
    """Read as much as the beginning of the table takes; returns that, too.

    Raises:
        InputError: the header cannot be one, or cannot be decoded.
    """
    held: list[_Decoded] = []
    lines: list[str] = []
    bad: dict[int, InputError] = {}
    size = 0
    # Less is never enough; then it is tried again when the text has doubled.
    least_lines = settings.skip_lines + 1 + (LINES_BEHIND if settings.header is True else 0)
    enough = 0
    for decoded in chain(batches, (None,)):
        if decoded is not None:
            held.append(decoded)
            _, text, bad_here = decoded
            bad |= {len(lines) + number: error for number, error in bad_here.items()}
            lines += io.StringIO(text)
            size += len(text)
            if size < enough or len(lines) < least_lines:
                continue
        enough = 2 * size
        try:
            at_end = decoded is None or size > settings.max_record_bytes
            found = beginning_of(settings, lines, at_end, is_part=_is_part(split))
        except HeaderError as error:
            problem = bad.get(error.line) or f"{shown(split.name)}, line {error.line + 1:,}: {error}"
            raise InputError(str(problem)) from None
        if found is not None:
            if settings.header is True and (wrong := bad.keys() & range(settings.skip_lines, found.lines)):
                raise bad[min(wrong)]
            return held, found
    raise AssertionError("at the end there is always a beginning")


def _decoded(lines: LineBatch | TextBatch) -> _Decoded:
    """Return a batch, its text, and what is wrong with each line that could not be decoded."""
    try:
        return lines, lines.text, {}
    except InputError as error:
        bad = {i: line for i, line in enumerate(lines.each()) if isinstance(line, InputError)}
        bad[min(bad, default=0)] = error  # the first one is named exactly: it may end the job
        return lines, lines.lenient_text, bad


def _chunks(batches: Iterable[_Decoded], skipped: int) -> Iterator[Chunk]:
    """Yield the lines behind the first `skipped` ones."""
    for batch, text, bad in batches:
        if not skipped:
            yield Chunk("", text, bad, batch.size_bytes, batch)
            continue
        here = min(skipped, text.count("\n"))
        skipped -= here
        cut = _end_of_line(text, here)
        yield Chunk(
            text[:cut], text[cut:], _divided(bad, here)[1], batch.size_bytes, LinesBehind(batch, here)
        )


def _without_footer(chunks: Iterable[Chunk], footer_lines: int) -> Iterator[Chunk]:
    """Leave out the last lines, and the blank ones among them."""
    held = ""
    held_bad: dict[int, InputError] = {}
    for chunk in chunks:
        before = held.count("\n")
        text = held + chunk.text
        bad = held_bad | {before + number: error for number, error in chunk.bad.items()}
        cut = len(text)
        left = footer_lines
        while cut and left:
            begin = text.rfind("\n", 0, cut - 1) + 1
            if text[begin:cut].strip():
                left -= 1
            cut = begin
        held = text[cut:]
        ours, held_bad = _divided(bad, text.count("\n", 0, cut))
        yield replace(chunk, text=text[:cut], bad=ours)


def _divided(bad: dict[int, InputError], lines: int) -> tuple[dict[int, InputError], dict[int, InputError]]:
    """Return the problems of the first lines, and those of the others, which are numbered from 0."""
    behind = {number - lines: error for number, error in bad.items() if number >= lines}
    return {number: error for number, error in bad.items() if number < lines}, behind


def _end_of_line(text: str, lines: int) -> int:
    """Return how many characters the first lines take."""
    cut = 0
    for _ in range(lines):
        cut = text.index("\n", cut) + 1
    return cut


def _offset_of(batches: Iterable[_Decoded], line: int) -> int:
    """Return at which byte of the file a line begins, given the batches of its beginning."""
    offset = 0
    for batch, text, _ in batches:
        if not isinstance(batch, LineBatch):
            return 0  # such a file is read from its start
        here = text.count("\n")
        offset = batch.offset_of(min(line, here))
        if line < here:
            break
        line -= here
    return offset


# -- escaped cells --------------------------------------------------------------------------------------
#
# Takes away the apostrophes that our CSV writer has put before formulas (`mapreduce.records.outputs.cells`).
#
# Only a part's name tells ours from other people's: it is like `part-00000.escaped`. As with the types of
# folders, that record appears together with the rows, survives any copy or glob, and costs no request.
#
# The apostrophes leave the text before it is parsed, so every parser keeps its speed. No line end moves.

_ESCAPE = re.compile(r"'(?='*([=+\-@\t\r\n]))")


class UnescapingParser(Parser):
    """Gives another parser the text without the writer's apostrophes."""

    def __init__(self, parser: Parser) -> None:
        super().__init__(parser.dialect, parser.beginning)
        self._inner = parser

    def rows_in_batch(self, text: str, lines: Lines) -> Parsed | Regular:
        # Given the lines themselves, a parser may read their bytes instead of the text.
        return self._inner.rows_in_batch(self._unescaped(text), LinesBehind(lines, 0))

    def rows_across_lines(self, text: str, is_last: bool, ends: Ends = bytes) -> Parsed | Regular:
        return self._inner.rows_across_lines(self._unescaped(text), is_last, ends)

    def _unescaped(self, text: str) -> str:
        return unescaped_text(text, self.beginning.delimiter)


def with_unescaped_names(beginning: Beginning) -> Beginning:
    """Return a beginning whose header is as it was before it was written."""
    names = [name[1:] if _ESCAPE.match(name) else name for name in beginning.columns or ()]
    return replace(beginning, columns=tuple(names), header=names)


def unescaped_text(text: str, delimiter: str) -> str:
    """Remove the first apostrophe of each escaped cell. The text begins with a row."""
    pieces = []
    copied = counted = quotes = 0
    for found in _ESCAPE.finditer(text):
        at = found.start()
        quotes += text.count('"', counted, at)
        counted = at
        if quotes % 2:
            # After two quotes, the cell has begun earlier.
            is_escape = text[at - 1] == '"' and (at == 1 or text[at - 2] != '"')
        else:
            is_first = at == 0 or text[at - 1] in (delimiter, "\n")
            is_escape = is_first and found[1] not in (delimiter, "\n") and delimiter != "'"
        if is_escape:
            pieces.append(text[copied:at])
            copied = at + 1
    return "".join([*pieces, text[copied:]])
