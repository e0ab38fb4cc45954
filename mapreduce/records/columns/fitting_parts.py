"""Refuses new parts that could not be read together with those that stay in their table.

Earlier writes have passed the same check, so the latest folder that has values in a column stands for all.
CSV and JSON files store no types: only their format and header are compared.

Shell: reads the table's files, and warns.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import date, datetime
from itertools import islice
from typing import TYPE_CHECKING, Any, BinaryIO

from mapreduce.errors import BadValue, InputError, OutputError
from mapreduce.records.columns.csv_drafts import share_a_column
from mapreduce.records.columns.typed_folders import SAMPLED_FOLDERS, declaring
from mapreduce.records.inputs.compression import decompressed
from mapreduce.records.inputs.names import codec_of, one_line, shown
from mapreduce.records.outputs.styles import OBJECTS, PARQUET, Style
from mapreduce.records.readers.folders import folder_values
from mapreduce.system.warning_lines import warn

if TYPE_CHECKING:
    from mapreduce.records.outputs.folder_tables import Table


# A column that seems new is looked for in so many folders.
SEARCHED_FOLDERS = 400
HEAD_BYTES = 64 << 10


def check_text(table: Table, parts: Iterator[str], style: Style, header: bytes) -> None:
    """Raise `OutputError` unless the table has this format of text, and for CSV a column of this header."""
    for part in islice(parts, SAMPLED_FOLDERS):
        if part.endswith(".parquet"):
            raise _other_format(part, "write_parquet")
        line = _first_line(table, part)
        if not line:
            continue
        if _is_json(line) != (style.format == OBJECTS):
            raise _other_format(part, _writer_of(line))
        if header and not share_a_column(style, header, line):
            raise OutputError(
                f"the new rows share no column with the table's {shown(part)}; "
                "write them with its columns and its delimiter="
            )
        return


def _first_line(table: Table, part: str) -> bytes:
    with _opened(table, part) as file:
        codec = codec_of(part)
        return (decompressed(file, codec, part) if codec else file).read(HEAD_BYTES).partition(b"\n")[0]


def _is_json(line: bytes) -> bool:
    return line.startswith((b'{"', b"{}"))


def _writer_of(line: bytes) -> str:
    return "write_json" if _is_json(line) else "write_csv"


def _other_format(part: str, writer: str) -> OutputError:
    return OutputError(f"the table's {shown(part)} has another format; use {writer}, or another output")


@contextmanager
def _opened(table: Table, part: str) -> Iterator[BinaryIO]:
    try:
        with table.open(part) as file:
            yield file
    except (ValueError, EOFError, InputError) as error:
        raise OutputError(
            f"the table's {shown(part)} cannot be read: {one_line(error)}; write that folder again first"
        ) from None


class StoredColumns:
    """The columns of a table's Parquet files.

    Args:
        staying, replaced: They name a part of each such folder, from the latest.
    """

    def __init__(
        self, table: Table, staying: Iterator[str], replaced: Iterator[str], folder_types: Mapping[str, type]
    ) -> None:
        self._table = table
        self._staying = staying
        self._replaced = replaced
        self._folder_types = folder_types
        self._surveys: dict[str, bytes] = {}  # of staying parts, each with the columns that it stands for

    def types_for(self, surveys: Sequence[bytes]) -> dict[str, Any]:
        """Return the stored type of each column that the new rows have too. Call this first, and once.

        Raises:
            OutputError: the table has another format.
        """
        from mapreduce.records.columns.parquet_widening import columns_with_values, schema_in

        unseen = {name for one in surveys for name in schema_in(one).names}
        with_values = {name for one in surveys for name in columns_with_values(one)}
        for count, part in enumerate(islice(self._staying, SEARCHED_FOLDERS), 1):
            if not part.endswith(f".{PARQUET}"):
                raise _other_format(part, _writer_of(_first_line(self._table, part)))
            schema, found = self._survey(part, unseen)
            _check_stored_folders(part, schema, self._folder_types)
            if names := schema_in(found).names:
                self._surveys[part] = found
                unseen.difference_update(names)
            if not unseen or (count >= SAMPLED_FOLDERS and unseen.isdisjoint(with_values)):
                break
        known = list(self._surveys.values())
        for part in islice(self._replaced, SAMPLED_FOLDERS if unseen else 0):
            with suppress(OutputError, OSError):  # it may be replaced because it is damaged
                known.append(self._survey(part, unseen)[1])
                unseen.difference_update(schema_in(known[-1]).names)
        return {field.name: field.type for one in known for field in schema_in(one)}

    def checked_surveys(self, surveys: Sequence[bytes]) -> list[bytes]:
        """Return surveys of the files that stay, given those of the new rows.

        New files take the common schema of all surveys, since other tools want one type in all files.

        Raises:
            OutputError: a column has types that do not mix.
        """
        for part, stored in self._surveys.items():
            _check_types(part, stored, surveys)
        return list(self._surveys.values())

    def _survey(self, part: str, names: set[str]) -> tuple[Any, bytes]:
        """Return a part's schema, and the survey of those of the columns in which it has values."""
        from mapreduce.records.columns.parquet_widening import (
            columns_with_values,
            narrowed,
            schema_in,
            survey,
        )

        with _opened(self._table, part) as file:
            stored = survey(file)
            filled = (columns_with_values(stored) & names) - _floats_of_gaps(file)
        return schema_in(stored), narrowed(stored, filled)


def _floats_of_gaps(file: BinaryIO) -> set[str]:
    """Return the columns of only NaN, which pandas makes of gaps in any type. They have no least value."""
    import pyarrow.parquet as pq

    footer = pq.read_metadata(file)
    groups = [footer.row_group(number) for number in range(footer.num_row_groups)]
    gaps = set()
    for at, column in enumerate(footer.schema):
        if column.physical_type in ("FLOAT", "DOUBLE"):
            statistics = (group.column(at).statistics for group in groups)
            if all(one is not None and not one.has_min_max for one in statistics):
                gaps.add(column.path)
    return gaps


def _check_stored_folders(part: str, schema: Any, folder_types: Mapping[str, type]) -> None:
    """A file that was written straight into its folder may hold that column too, and then its type counts."""
    from mapreduce.records.columns.conversion import ARROW_TYPES

    for name, value in folder_values(part, schema.names, folder_types).items():
        for kind in (str, int, float, bool, date, datetime):
            if schema.field(name).type == ARROW_TYPES[kind] and type(value) not in (kind, type(None)):
                raise OutputError(
                    f"the table's {shown(part)} stores column {name!r} as {kind.__name__}, but new folders "
                    f"would give {type(value).__name__}; write with {declaring(name, kind)}"
                )


def _check_types(part: str, stored: bytes, surveys: Sequence[bytes]) -> None:
    from mapreduce.records.columns.parquet_widening import widened_columns

    try:
        widened = widened_columns(stored, surveys)
    except BadValue as error:
        raise OutputError(
            f"the new rows cannot be read together with the table's {shown(part)}: {error}; "
            "convert the new values in a map, or with types= of read_csv or read_json"
        ) from None
    for change in widened:
        warn(f"{change}; ringreduce reads both, but other tools may refuse the table, or round its values")
