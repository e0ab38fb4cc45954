"""Samples CSV files to settle how a dataset reads them; `sample_positions` says where.

The result is part of the reader. So all tasks agree, wherever they run and however the files are cut, and
kept tasks run again if a type changes. This process reads local files and URLs itself. Files that only peers
can open are sampled by a job.

A delimiter is looked for only where the default one reads no table, and taken only if it is the one that
gives all sampled rows the header's columns.

Shell: reads files, and runs jobs.
"""

from __future__ import annotations

import os
import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from decimal import Decimal
from math import fsum, isclose
from operator import itemgetter
from typing import NamedTuple

from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.sources.sample_positions import (
    BATCH_BYTES,
    Beginning,
    Stretch,
    beginnings,
    evenly_spaced,
    further_beginnings,
    needs_peers,
    stretches,
)
from mapreduce.interfaces.datasets.sources.sample_reading import (
    ROWS_PER_FILE_ON_PEERS,
    LastRowsFirst,
    decoding_of,
    first_rows_on_peers,
    good_and_bad,
    last_rows,
    opened_batches,
    readable_files,
    skips_bad_rows,
    untyped,
)
from mapreduce.interfaces.datasets.sources.sampled_damage import SampledDamage
from mapreduce.interfaces.sessions.session import Session
from mapreduce.records.columns.plain_rows import MAX_COLUMNS
from mapreduce.records.inputs.damage import ignoring_damage, is_damage
from mapreduce.records.inputs.names import is_remote, is_url, shown
from mapreduce.records.inputs.split_planning import InputSource, expand
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers import Csv
from mapreduce.records.readers.batches import Batch
from mapreduce.records.readers.field_samples import FieldSample, looks_like_number
from mapreduce.records.readers.field_types import plain_number
from mapreduce.records.readers.folders import folder_columns
from mapreduce.records.readers.headers import separator_in
from mapreduce.records.readers.inference import ColumnSample, Notation, narrowest, type_of
from mapreduce.records.readers.rows import plain_name
from mapreduce.records.readers.table_rows import RowBatch
from mapreduce.system.warning_lines import warn

# In a session that skips bad rows, a stray row beyond so many is skipped, and makes no column text.
ROWS_IF_SKIPPING = 20_000
# Columns are judged so many rows at a time: fewer would cost more calls, and all of them more memory.
JUDGED_ROWS = 4096
# The end of a remote file costs several requests, so only so many are looked at.
REMOTE_ENDS = 2
# Of a wide file, only so many columns get a warning each.
MAX_WARNINGS = 10
_FOUND_DELIMITERS = (",", ";", "\t")


@dataclass(frozen=True, slots=True)
class SettledCsv:
    """What a sample has shown.

    Attributes:
        reader: It has a type for each column.
        fields: It has the sample of each column whose type is inferred.
        folders: It has an example value for each column that folders name and no header has.
        guessed: These columns are floats only because they have no values.
        totals: If a file's last row has the totals of the others, this is the error.
    """

    reader: Csv
    fields: Mapping[str, FieldSample] = field(default_factory=dict)
    folders: Mapping[str, str] = field(default_factory=dict)
    guessed: tuple[str, ...] = ()
    totals: str = ""


def settled_csv(
    session: Session, paths: Sequence[str], reader: Csv, *, finds_delimiter: bool, finds_separators: bool
) -> SettledCsv:
    """Sample files, unless all columns and their types are declared and no folder names one of them.

    Raises:
        InputError: a file cannot be read with these options, or the files are not one table.
    """
    is_declared = reader.columns is not None and set(reader.columns) <= set(reader.types or ())
    if is_declared and not _folders_name_any(session, paths, reader.columns or ()):
        return SettledCsv(replace(reader, inferred=()))
    files = readable_files(session, paths)
    on_peers = tuple(filter(needs_peers, paths))

    def filled(sample: _TableSample) -> _TableSample:
        sample.read_files(session, files)
        if on_peers:
            sample.read_on_peers(session, on_peers)
        return sample

    furthest = _TableSample(reader, is_guess=False)
    try:
        filled(furthest)
    except InputError as error:
        if is_damage(error):
            raise
        problem = error
    else:
        return furthest.settled(finds_delimiter=finds_delimiter, finds_separators=finds_separators)
    fitting = []
    for delimiter in [one for one in _FOUND_DELIMITERS if finds_delimiter and one != reader.delimiter]:
        guess = _TableSample(replace(reader, delimiter=delimiter), is_guess=True)
        try:
            fitting.append(filled(guess))
        except InputError as error:
            if is_damage(error):
                raise error from None
            # A file that this delimiter has read is sound, and must not be blamed for another.
            if guess.files_read > furthest.files_read:
                furthest = guess
                problem = InputError(f"{error}; the files before it have delimiter={delimiter!r}")
    if len(fitting) != 1:
        raise problem
    return fitting[0].settled(finds_delimiter=True, finds_separators=finds_separators)


def _folders_name_any(session: Session, paths: Sequence[str], columns: Sequence[str]) -> bool:
    try:
        files = readable_files(session, [path for path in paths if not is_url(path)])
    except InputError:  # the action reports it
        return False
    return not folder_examples(file.name for file in evenly_spaced(files)).keys().isdisjoint(columns)


def folder_examples(file_names: Iterable[str]) -> dict[str, str]:
    """Return a value of each column that the folders of these files name."""
    examples: dict[str, str] = {}
    for file_name in file_names:
        for name, text in folder_columns(file_name).items():
            examples[name] = text or examples.get(name, "")
    return examples


class _Spellings:
    """Names of columns, which a header may spell with other case or spacing."""

    def __init__(self, names: Sequence[str] = ()) -> None:
        self._alike: defaultdict[str, list[str]] = defaultdict(list)
        for name in names:
            self.add(name)

    def add(self, name: str) -> None:
        self._alike[plain_name(name)].append(name)

    def of_header(self, header: Sequence[str]) -> list[str]:
        """Return for each name of a header the known name that it stands for, else itself."""
        in_header = set(header)
        names = []
        for name in header:
            alike = self._alike.get(plain_name(name), ())
            names.append(
                name if name in alike else next((one for one in alike if one not in in_header), name)
            )
        return names


class _TableSample:
    """The columns of some CSV files, in the order in which they appear.

    With `is_guess`, the user has not named the delimiter, so any bad row speaks against it.

    Attributes:
        files_read: It counts the files with columns that this process has sampled without an error.
    """

    def __init__(self, reader: Csv, *, is_guess: bool) -> None:
        self._reader = reader
        self._is_guess = is_guess
        self._delimiter = reader.delimiter  # unless a first line names another
        self._columns: dict[str, ColumnSample] = {}
        self._spellings = _Spellings()
        self._folder_columns: dict[str, str] = {}
        self._has_all_rows = True
        self._has_all_headers = True
        self._is_whole = True  # also of further files, and of those on peers
        self._is_ours = True
        self._has_long_rows = False
        self._totals = Totals()
        self._last_rows: list[dict[str, str]] = []  # of the latest `_read`
        self.files_read = 0

    def read_files(self, session: Session, files: Sequence[InputSource]) -> None:
        reader = replace(untyped(self._reader), **decoding_of(session))
        skips_rows = skips_bad_rows(session)
        first = beginnings(files)
        max_rows = ROWS_IF_SKIPPING // max(1, len(first)) if skips_rows else sys.maxsize
        unfinished = []
        further = [] if skips_rows else further_beginnings(files)
        damage = SampledDamage(session, len(first) + len(further))
        for file, size_bytes in first:
            if damage.leaves_out(file):
                continue
            with damage.sampling(file):
                if not self._read_beginning(reader, Beginning(file, size_bytes), BATCH_BYTES, max_rows):
                    unfinished.append(Beginning(file, size_bytes))
                self.files_read += bool(self._columns)
        self._look_at_ends(reader, [beginning.file for beginning in unfinished])
        for beginning in further:
            if damage.leaves_out(beginning.file):
                continue
            with suppress(InputError):  # the job reports it, unless it stops early
                if not self._read_beginning(reader, beginning, beginning.batch_bytes, max_rows):
                    unfinished.append(beginning)
        # The further files only widen types. Programs rely on what a partial sample makes of many files:
        # a blank column is text, and a declared one that no file has is None.
        self._has_all_headers = len(first) == len(files)
        self._has_all_rows = self._has_all_headers and not unfinished
        self._is_whole = len(first) + len(further) == len(files) and not unfinished
        if not skips_rows:
            with suppress(InputError):
                self._read_stretches(reader, unfinished)

    def _read_beginning(self, reader: Csv, beginning: Beginning, batch_bytes: int, max_rows: int) -> bool:
        """Sample the first rows of a file, and return whether those were all."""
        with opened_batches(reader, beginning.file, batch_bytes) as batches:
            if not self._read(batches, beginning.size_bytes, max_rows):
                return False
        rows = self._last_rows
        if len(rows) == JUDGED_LAST_ROWS and may_end_with_totals(rows):
            with opened_batches(reader, beginning.file) as again:
                rows = [row for batch in again for row in good_and_bad(batch)[0]]
        self._totals.judge(beginning.file.name, rows, is_whole=True)
        return True

    def _look_at_ends(self, reader: Csv, files: Sequence[InputSource]) -> None:
        local = [file for file in files if file.splittable and not is_remote(file.path)]
        remote = [file for file in files if file.splittable and is_remote(file.path)]
        for file in (*local, *evenly_spaced(remote, REMOTE_ENDS)):
            self._totals.judge(file.name, last_rows(reader, file.path, file.name), is_whole=False)

    def _read_stretches(self, reader: Csv, unfinished: Sequence[Beginning]) -> None:
        by_lines = replace(reader, multiline=False, footer_lines=0)
        local = (one for one in unfinished if one.file.splittable and not is_remote(one.file.path))
        for stretch in stretches([one for one in local if by_lines.alignment_bytes(one.file.path)]):
            if rows := self._whole_rows(stretch):
                with suppress(InputError), opened_batches(reader, rows.split) as batches:
                    self._read(batches, sys.maxsize, sys.maxsize, is_strict=True)

    def _whole_rows(self, stretch: Stretch) -> Stretch | None:
        reader = self._reader
        if replace(reader, footer_lines=0).splittable:
            return stretch
        if reader.escapechar or not reader.quotechar or not (reader.delimiter + reader.quotechar).isascii():
            return None
        return stretch.whole_rows(reader.delimiter, reader.quotechar, may_be_one_field=self._has_long_rows)

    def _read(
        self, batches: Iterator[Batch], bytes_left: int, rows_left: int, *, is_strict: bool = False
    ) -> bool:
        """Sample some rows, and return whether those were all.

        Bad rows are left to the job, which may skip them, unless all rows are bad. With `is_strict`, one
        ends the reading: the lines around it may be no rows either.
        """
        first_error = None
        has_rows = False
        is_whole = True
        columns: list[ColumnSample] = []
        rows: list[dict[str, str]] = []
        self._last_rows = []
        for batch in batches:
            if min(bytes_left, rows_left) <= 0 and (has_rows or first_error):
                is_whole = False
                break
            columns = columns or self._columns_of(batch.name, getattr(batch, "columns", ()))
            if isinstance(batch, RowBatch) and batch.parsed.lines > batch.parsed.count:
                self._has_long_rows = True
            self._delimiter = getattr(batch, "delimiter", self._delimiter)
            good, bad = good_and_bad(batch)
            if bad and is_strict:
                raise bad[0]
            bytes_left -= batch.size_bytes
            rows_left -= len(good) + len(bad)
            first_error = first_error or next(iter(bad), None)
            has_rows = has_rows or bool(good)
            rows += good
            self._last_rows = (self._last_rows + good)[-JUDGED_LAST_ROWS:]
            if len(rows) >= JUDGED_ROWS:
                self._add_rows(columns, rows)
                rows = []
        if first_error and (self._is_guess or not has_rows):
            raise first_error
        self._add_rows(columns, rows)
        return is_whole

    def read_on_peers(self, session: Session, paths: tuple[str, ...]) -> None:
        self._has_all_rows = False
        reader = untyped(self._reader)
        with_ends = LastRowsFirst(**{one.name: getattr(reader, one.name) for one in fields(Csv)})
        for file_name, records in first_rows_on_peers(session, paths, with_ends, may_skip=not self._is_guess):
            is_whole = len(records) < ROWS_PER_FILE_ON_PEERS
            end, *rows = records
            if rows:
                self._add_rows(self._columns_of(file_name, tuple(rows[0])), rows)
            self._totals.judge(file_name, rows if is_whole else end, is_whole=is_whole)
            self._is_whole = self._is_whole and is_whole
        if self._delimiter == "," and any(column.has_commas_in_numbers for column in self._columns.values()):
            # Rows do not show a line such as `sep=;`, behind which those commas may be decimal.
            for _, lines in first_rows_on_peers(session, paths, reader.lines(), may_skip=True):
                self._delimiter = separator_in(lines[0]) or self._delimiter

    def _add_rows(self, columns: Sequence[ColumnSample], rows: Sequence[dict[str, str]]) -> None:
        if not rows:
            return
        for column, name in zip(columns, rows[0], strict=True):
            column.add(list(map(itemgetter(name), rows)))

    def _columns_of(self, file_name: str, header: Sequence[str]) -> list[ColumnSample]:
        if self._is_guess and len(header) == 1:
            raise InputError(f"{shown(file_name)}: {self._reader.delimiter!r} separates nothing")
        self._folder_columns |= folder_examples([file_name])
        self._is_ours = self._is_ours and is_part(os.path.basename(file_name))
        names = self._spellings.of_header(header)
        if names and self._columns and self._columns.keys().isdisjoint(names):
            raise InputError(
                f"{shown(file_name)}: its header, which begins with {names[0]!r}, shares no column with the "
                "files before it; choose the files with a glob such as *.csv, or pass header=(…) if they "
                "have no header"
            )
        new_names = [name for name in names if name not in self._columns]
        if (count := len(self._columns) + len(new_names)) > MAX_COLUMNS:
            raise InputError(
                f"{shown(file_name)}: {count:,} columns, but read_csv takes at most {MAX_COLUMNS:,}; "
                "name those that you need in both columns= and types="
            )
        for name in new_names:
            self._columns[name] = ColumnSample(name, self._reader)
            self._spellings.add(name)
        return [self._columns[name] for name in names]

    def settled(self, *, finds_delimiter: bool, finds_separators: bool) -> SettledCsv:
        reader = self._reader
        declared = dict(reader.types or {})
        selected = set(reader.columns or ())
        header = tuple(self._columns)
        names = _Spellings(tuple(reader.columns or declared)).of_header(header)
        columns = dict(zip(names, self._columns.values(), strict=True))
        readings = column_readings(
            columns,
            replace(reader, delimiter=self._delimiter),
            finds_separators=finds_separators,
            is_ours=self._is_ours,
            is_whole=self._is_whole,
        )
        used = {name: one for name, one in columns.items() if not selected or name in selected}
        inferred = {name: column for name, column in used.items() if name not in declared}
        # As in pandas: a day without any tip can still be summed.
        guessed = tuple(name for name, column in inferred.items() if column.is_blank and self._has_all_rows)
        types = {name: declared.get(name) or readings.kind_of(column) for name, column in used.items()}
        types |= dict.fromkeys(guessed, float)
        if finds_delimiter and not self._is_ours:
            self._check_delimiter(inferred.values())
        self._warn_of_doubts(list(inferred.values()))
        in_headers = {*header, *names}
        folders = {name: text for name, text in self._folder_columns.items() if name not in in_headers}
        # The reader gives None for these, and the folder's value replaces it.
        header += tuple(name for name in folders if name in declared or name in selected)
        header += self._in_other_files([name for name in declared if name not in types])
        reader = replace(reader, types=types | declared or None, inferred=tuple(inferred), all_columns=header)
        samples = {name: column.fields for name, column in inferred.items()}
        return SettledCsv(readings.applied_to(reader), samples, folders, guessed, self._totals.problem())

    def _in_other_files(self, unseen: Sequence[str]) -> tuple[str, ...]:
        """Return those of some declared columns that files beyond the sample may have."""
        if self._has_all_headers:  # they are misspelt, and the reader refuses them
            return ()
        names = tuple(name for name in unseen if name not in self._folder_columns)
        for name in names:
            warn(f"read_csv: no sampled file has column {name!r}; check its spelling in types=")
        return names

    def _warn_of_doubts(self, columns: Sequence[ColumnSample]) -> None:
        doubts = list(filter(None, map(ColumnSample.doubt, columns)))
        for doubt in doubts[:MAX_WARNINGS]:
            warn(f"read_csv: {doubt}")
        if others := doubts[MAX_WARNINGS:]:
            warn(
                f"read_csv: the types of {len(others):,} more columns are in doubt; print the dataset for all"
            )

    def _check_delimiter(self, columns: Iterable[ColumnSample]) -> None:
        """Refuse a column that another delimiter seems to divide."""
        for column in columns:
            if delimiter := column.missed_delimiter(is_only_column=len(self._columns) == 1):
                raise InputError(
                    f"read_csv: every sampled field of column {column.name!r} holds {delimiter!r}; if that "
                    f"separates columns, pass delimiter={delimiter!r}, and skip_lines= for a title; if it is "
                    f"text, pass delimiter={self._reader.delimiter!r}"
                )


def with_all_columns(reader: Csv, paths: Sequence[str]) -> Csv:
    """Let local files lack the columns that a reader asks for, if another one has them."""
    missing = set(reader.columns or reader.types or ())
    if reader.all_columns or reader.header is not True or not missing or any(map(is_url, paths)):
        return reader
    all_columns: dict[str, None] = {}
    with suppress(InputError):  # the job reports it
        files = expand(paths)
        if len(files) == 1:
            return reader
        for file in files:
            missing -= folder_columns(file.name).keys()
            header: Sequence[str] = ()
            with ignoring_damage(), opened_batches(untyped(reader), file) as batches:
                header = getattr(next(batches, None), "columns", ())
            in_header = set(map(plain_name, header))
            if found := {name for name in missing if plain_name(name) in in_header}:
                all_columns.update(dict.fromkeys(header))
                missing -= found
            if not missing:
                break
    return replace(reader, all_columns=tuple(all_columns))


# -- column types ---------------------------------------------------------------------------------------
#
# Settles how each column of CSV is read, once its sample is complete: its type, its separators, its gaps.


@dataclass(frozen=True, slots=True)
class ColumnReadings:
    """The columns that need more than a type, by their names in the header."""

    numbers: Mapping[str, Reading]
    dates: tuple[str, ...]

    def kind_of(self, column: ColumnSample) -> type:
        """Return the type of an undeclared column."""
        return self.numbers[column.name].kind if column.name in self.numbers else column.kind

    def applied_to(self, reader: Csv) -> Csv:
        """Return a reader that follows them."""
        separators = {name: (one.decimal, one.thousands) for name, one in self.numbers.items()}
        return replace(reader, separators=separators or None, dates=self.dates)


def column_readings(
    columns: Mapping[str, ColumnSample], reader: Csv, *, finds_separators: bool, is_ours: bool, is_whole: bool
) -> ColumnReadings:
    """Judge all columns of some files, and tell their samples what the reader will do.

    Args:
        columns: They have the names by which the reader's options know them.
        reader: It has the user's options, and the files' delimiter.
        finds_separators: The user has named neither `decimal` nor `thousands`.
        is_ours: Jobs have written the files, whose numbers have no separators but the decimal point.
        is_whole: The sample has every row.

    Raises:
        InputError: the numbers of a column are ambiguous.
    """
    declared = reader.types or {}
    used = {name: column for name, column in columns.items() if name in (reader.columns or columns)}
    numbers: dict[str, Reading] = {}
    if finds_separators and not is_ours:
        numeric = {
            column.name: column.fields
            for name, column in columns.items()
            if declared.get(name, int) in (int, float, Decimal)
        }
        own_names = {column.name for column in used.values()}
        numbers = readings_with_separators(numeric, reader.delimiter, used=own_names)
    dates = tuple(one.name for name, one in used.items() if name not in declared and one.holds_dates)
    for column in columns.values():
        signs = numbers.get(column.name) or reader
        sample = column.fields
        sample.decimal, sample.thousands = signs.decimal, signs.thousands
        sample.nulls_gaps = column.name in dates
        sample.is_whole = is_whole
    return ColumnReadings(numbers, dates)


# -- total rows -----------------------------------------------------------------------------------------
#
# Finds a last row of totals, which would double each sum.
#
# One sign proves nothing, since Total is also a company. So the row must show two of these:
#
# a label     such as "Total", which no other row has in that column
# a blank     in a column that all other rows fill
# a sum       one of its numbers is the sum of the others. If only the last rows of a large file are known,
#             it is as large as all of theirs together
#
# Pure.

Rows = Sequence[Mapping[str, str]]

JUDGED_LAST_ROWS = 200
# Without a label, fewer numbers than these add up to the last one by chance, as the ids 1, 2 and 3 do.
MIN_UNLABELLED_PARTS = 5

_LABEL = re.compile(
    r"\W*((grand|overall) )?(totals?( g[eé]n[eé]ral| geral)?|totale|totaal|totalt|sum|summe|summa|suma"
    r"|all|gesamt\w*|insgesamt|ergebnis|итого|всего|合计|总计|合計)\W*",
    re.IGNORECASE,
)
_NO_NUMBER = re.compile(r"[^-\d.,]")


class Totals:
    """Collects what the last rows of some files show."""

    def __init__(self) -> None:
        self._found = ""
        self._has_plain_file = False

    def judge(self, file_name: str, rows: Rows, *, is_whole: bool) -> None:
        """Look at a file's last rows, which with `is_whole` are all."""
        if is_part(os.path.basename(file_name)) or not rows:
            return
        if not _ends_with_totals(rows, is_whole=is_whole):
            self._has_plain_file = True
        elif not self._found:
            label = _label(rows)
            row = f"its last row, {label!r}," if label else "its last row"
            self._found = f"{shown(file_name)}: {row} seems to have the totals of the others"

    def problem(self) -> str:
        """Return the message of an error; "" if no file has totals."""
        if not self._found:
            return ""
        drop = "pass footer_lines=1"
        if self._has_plain_file:  # it would lose a row of data
            drop = "read only the files with such a row with footer_lines=1, and add the others with union"
        return f"{self._found}; to leave it out, {drop}; to keep it, pass footer_lines=0"


def may_end_with_totals(last_rows: Rows) -> bool:
    """Whether the file's other rows are worth reading."""
    return bool(_label(last_rows)) or _has_blank(last_rows)


def _ends_with_totals(rows: Rows, *, is_whole: bool) -> bool:
    if len(rows) < 3 or not may_end_with_totals(rows):
        return False
    has_label = bool(_label(rows))
    for *parts, total in _columns_of_numbers(rows):
        if has_label and _has_blank(rows):
            return True
        if not has_label and sum(map(bool, parts)) < MIN_UNLABELLED_PARTS:
            continue
        if is_whole and isclose(fsum(parts), total, rel_tol=1e-3):  # totals are often rounded
            return True
        if not is_whole and abs(total) >= fsum(map(abs, parts)) > 0:
            return True
    return False


def _label(rows: Rows) -> str:
    for name, text in rows[-1].items():
        if _LABEL.fullmatch(text) and all(row[name] != text for row in rows[:-1]):
            return text
    return ""


def _has_blank(rows: Rows) -> bool:
    blank = [name for name, text in rows[-1].items() if not text.strip()]
    return any(all(row[name].strip() for row in rows[:-1]) for name in blank)


def _columns_of_numbers(rows: Rows) -> Iterator[list[float]]:
    """Yield each column that ends with a number other than 0, in each notation that fits it."""
    for name in rows[-1]:
        for decimal, thousands in ((".", ","), (",", ".")):
            with suppress(ValueError):
                if _number(rows[-1][name], decimal, thousands):
                    yield [_number(row[name], decimal, thousands) for row in rows]


def _number(text: str, decimal: str, thousands: str) -> float:
    """Return 0 for a gap, and leave out a unit. Raises `ValueError`."""
    if not any(map(str.isdigit, text)):
        return 0.0
    digits = _NO_NUMBER.sub("", text).rstrip("-")
    plain = plain_number(digits, decimal, thousands)
    if not looks_like_number(text) or (thousands in digits and plain == digits):
        raise ValueError
    return float(plain)


# -- separators -----------------------------------------------------------------------------------------
#
# Which signs the numbers of a CSV file have between their digits, judged by a sample.
#
# A column has at most two readings: its decimal sign is the point or the comma, and any other sign groups
# thousands. If exactly one fits all its fields, it is taken. Both fit `1,234` and `1.234`. Then the other
# columns decide, if they agree.
#
# ======================  =================================  =====================================
# nothing decides         the column                         because
# ======================  =================================  =====================================
# between commas          has a decimal point                a decimal comma would need quotes
# 1,234                   stays text                         a sum or a comparison fails by itself
# 1.234 among semicolons  is refused                         spreadsheets with decimal commas
#                                                            write semicolons
# 1.234 otherwise         has a decimal point
# ======================  =================================  =====================================

_SIGNS = frozenset(".,'\u2019 \xa0\u202f")


class Reading(NamedTuple):
    """A way to read all sampled fields of a column as numbers."""

    decimal: str
    thousands: str
    kind: type


def readings_with_separators(
    columns: Mapping[str, FieldSample], delimiter: str, *, used: Collection[str]
) -> dict[str, Reading]:
    """Return the columns whose numbers have a decimal comma, or groups of digits.

    Args:
        columns: Those that the user has declared as text are not among them.
        delimiter: It separates the file's fields.
        used: Only these columns are read. The others may still decide.

    Raises:
        InputError: a point may be decimal, or group thousands.
    """
    numeric = {name: sample for name, sample in columns.items() if _may_have_separators(sample, delimiter)}
    decimals = "." if delimiter == "," else ".,"
    fitting = {name: _readings(sample, decimals) for name, sample in numeric.items()}
    sure = {found[0].decimal for name, found in fitting.items() if _is_sure(found, numeric[name])}
    may_group_by_points = bool(sure) or delimiter == ";"
    chosen = {}
    for name, found in fitting.items():
        if name not in used:
            continue
        if reading := _decided(found, sure):
            chosen[name] = reading
        elif len(found) == 2 and may_group_by_points:
            _refuse_points(name, numeric[name])
    return {name: one for name, one in chosen.items() if one.thousands or one.decimal != "."}


def _may_have_separators(sample: FieldSample, delimiter: str) -> bool:
    if not sample.first or not all(map(looks_like_number, sample.first)):
        return False
    # Between commas, no column decides for another, and most have nothing to decide.
    return delimiter != "," or sample.has_any(_SIGNS - {"."})


def _decided(found: list[Reading], sure: set[str]) -> Reading | None:
    """Choose among a column's readings, given the decimal signs that the file's columns show."""
    if len(found) == 1 and (found[0].decimal == "." or "," in sure):
        return found[0]
    if len(found) == 2 and len(sure) == 1:
        return next(one for one in found if one.decimal in sure)
    return None


def _refuse_points(name: str, sample: FieldSample) -> None:
    """A column with commas needs no refusal, since it stays text."""
    if example := next((text for text in sample.filled() if "." in text), None):
        raise InputError(
            f"{example!r} in column {name!r} is ambiguous; if its point is a decimal point, pass "
            "decimal='.'; if it marks thousands, pass decimal=',' and thousands='.'"
        )


def _readings(sample: FieldSample, decimals: str) -> list[Reading]:
    if sample.has(r"[+-]?0\d"):  # codes
        return []
    shapes = {shape.strip() for shape in sample.shapes}
    signs = _SIGNS.intersection("".join(shapes))
    if signs == {" "} and len(shapes) == 1:  # such as phone numbers
        return []
    if shapes == {"111.111.111.111"}:  # IP addresses
        return []
    found = []
    for decimal in decimals if signs & {".", ","} else ".":
        thousands = "".join(signs - {decimal})
        if len(thousands) > 1 or (thousands and sample.has(rf"[+-]?0[{thousands}]")):
            continue
        kind = narrowest({type_of(shape, Notation(decimal, thousands)) for shape in shapes})
        if kind in (int, float):
            found.append(Reading(decimal, thousands, kind))
    return found


def _is_sure(found: list[Reading], sample: FieldSample) -> bool:
    """Whether a column shows its file's decimal sign. 1.234.567 does not: it may be an id."""
    if len(found) != 1:
        return False
    return sample.has_any("," if found[0].decimal == "," else ".,")
