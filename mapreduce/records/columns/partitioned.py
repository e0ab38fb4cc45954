"""The output of `partition_by`: parts in folders such as `day=1/`, all with the same columns.

Each row arrives with the name of its folder (`mapreduce.interfaces.datasets.partition_by`). Tasks write
sections by that name, and `mapreduce.records.outputs.dividing` makes files of them. So a folder gets one part
for about `file_bytes` of rows, however many tasks have rows for it. `_SUCCESS` has a `marked_line` for
each part.

Shell: writes files.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, repeat
from typing import Any, BinaryIO

from mapreduce.errors import BadValue, OutputError
from mapreduce.records.columns import require_arrow
from mapreduce.records.columns.csv_drafts import CHUNK_ROWS, Draft, common_header, lines_under
from mapreduce.records.columns.fitting_parts import StoredColumns, check_text
from mapreduce.records.columns.typed_folders import StoredFolders, new_folders
from mapreduce.records.outputs.cells import may_have_escapes
from mapreduce.records.outputs.dividing import DividedOutput
from mapreduce.records.outputs.file_plans import RunTrial, WriteFile, write_joined
from mapreduce.records.outputs.folder_tables import Table
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.outputs.listed_files import marked_line
from mapreduce.records.outputs.part_writing import write_encoded
from mapreduce.records.outputs.publishing import part_name
from mapreduce.records.outputs.sections import Spill, layout_id, spills_of, write_sections
from mapreduce.records.outputs.styles import ESCAPED, FOLDER_COLUMN, OBJECTS, PARQUET, Style
from mapreduce.records.readers.folders import type_record
from mapreduce.records.values.memory_sizes import chunks

MAX_FOLDERS = 100_000
_NO_COLUMNS = "partition_by names all columns, so the files would have none; leave one out, or add one"

# A layout of CSV is a header, with this behind it once its task has escaped a formula. No header ends so.
_ESCAPES = b"\n"

_Chunk = tuple[bytes, Sequence[str], list[bytes]]
"""A header, and the folder and line of each row."""


class PartitionedOutput(DividedOutput):
    """Publishes the parts that `write_folder_pairs` and `write_folder_tables` have written."""

    file_bytes = 256 << 20
    _has_escapes = False

    def check(self) -> None:
        if self._style.format == PARQUET:
            require_arrow("Parquet output")
        super().check()

    def _check_count(self, names: int) -> None:
        _check_count(names)

    def _take_names(self, names: Collection[str]) -> None:
        self._table = self._place if isinstance(self._place, Table) else None
        stored = StoredFolders(self._table)
        self._types, self._folders = new_folders(names, stored)
        self._stored = stored
        self._part_counts: Counter[str] = Counter()

    def _entry(self, name: str, _number: int, _label: bytes) -> tuple[str, bytes]:
        folder = self._folders[name]
        number = self._part_counts[folder]  # several names may share a folder
        self._part_counts[folder] += 1
        records = type_record(self._types.values()) + ESCAPED * self._has_escapes
        path = f"{folder}/{part_name(number)}{records}{self._style.ending}"
        return path, marked_line(path)

    @property
    def _staying_parts(self) -> Iterator[str]:
        return self._stored.parts(skipped=set(self._folders.values()))

    def _writer(self, layouts: list[bytes], run_trial: RunTrial) -> WriteFile:
        style = self._style
        if style.format == OBJECTS:
            self._check_text(b"")
            return partial(write_joined, style.compress)
        if style.format == PARQUET:
            require_arrow("Parquet output")
            from mapreduce.records.columns.parquet_sections import parquet_writer

            if write := parquet_writer(layouts, style.compress, self._stored_columns(), run_trial):
                return write
        else:
            headers = {layout_id(one): one.removesuffix(_ESCAPES) for one in layouts}
            self._has_escapes = any(one.endswith(_ESCAPES) for one in layouts)
            if header := common_header(style, headers.values()):
                self._check_text(header)
                return partial(_write_csv, style, header, headers)
        raise BadValue(_NO_COLUMNS)

    def _stored_columns(self) -> StoredColumns | None:
        if self._table is None:
            return None
        replaced = self._stored.parts_in(sorted(set(self._folders.values()), reverse=True))
        types = {name: kind for name, kind in self._types.items() if kind}
        return StoredColumns(self._table, self._staying_parts, replaced, types)

    def _check_text(self, header: bytes) -> None:
        if self._table:
            check_text(self._table, self._staying_parts, self._style, header)


def write_folder_pairs(style: Style, pairs: Iterable[tuple[str, Any]], file: BinaryIO) -> int:
    """Write a task's part from pairs (folder, row); return its size. For JSON, each row is text already."""
    draft = Draft(style) if style.dialect else None
    seen: set[str] = set()

    def encode(some: list[tuple[str, Any]]) -> _Chunk:
        folders, rows = zip(*some, strict=True)
        seen.update(folders)
        _check_count(len(seen))
        if draft is None:
            return b"", folders, _lines_in(encoded("lines", zip(repeat(None), rows)))
        header, lines = draft.lines_of_rows(rows)
        return header, folders, lines

    return write_sections(_spills(style, map(encode, chunks(pairs, CHUNK_ROWS))), file, {})


def write_folder_tables(style: Style, tables: Iterable[Any], file: BinaryIO) -> None:
    """Write a task's part from Arrow tables that have the `FOLDER_COLUMN`."""
    from mapreduce.records.columns.parquet_sections import table_spills

    tables = _counted(tables)
    spills = (
        table_spills(tables) if style.format == PARQUET else _spills(style, _encoded_tables(style, tables))
    )
    write_sections(spills, file, {})


def _spills(style: Style, encoded_chunks: Iterable[_Chunk]) -> Iterator[Spill]:
    def with_layouts() -> Iterator[tuple[bytes, Iterable[tuple[str, bytes]]]]:
        delimiter = style.delimiter_if_escaping
        mark = b""
        for header, folders, lines in encoded_chunks:
            if (
                delimiter
                and not mark
                and may_have_escapes(b"".join([b"\n", header, b"\n", *lines]), delimiter)
            ):
                mark = _ESCAPES
            yield header + mark, zip(folders, lines, strict=True)

    return spills_of(with_layouts())


def _counted(tables: Iterable[Any]) -> Iterator[Any]:
    seen: set[str] = set()
    for table in tables:
        seen.update(table[FOLDER_COLUMN].unique().to_pylist())
        _check_count(len(seen))
        yield table


def _encoded_tables(style: Style, tables: Iterable[Any]) -> Iterator[_Chunk]:
    from mapreduce.records.columns.arrays import slices
    from mapreduce.records.columns.encoding import encoded_table

    draft = Draft(style) if style.dialect else None
    for table in chain.from_iterable(slices(one, 1 << 20) if len(one) else [one] for one in tables):
        rest = table.drop_columns([FOLDER_COLUMN])
        header = b""
        if draft is not None:
            header, lines = draft.lines_of_table(rest)
        elif rest.num_columns:
            lines = _lines_in(encoded_table(OBJECTS, rest, ()))
        else:
            lines = [b"{}\n"] * len(table)
        yield header, table[FOLDER_COLUMN].to_pylist(), lines


def _lines_in(pieces: Iterable[bytes]) -> list[bytes]:
    return b"".join(pieces).splitlines(keepends=True)


def _write_csv(
    style: Style,
    header: bytes,
    headers: Mapping[bytes, bytes],
    frames: Iterable[tuple[bytes, bytes]],
    file: BinaryIO,
) -> None:
    pieces = ((headers[layout], rows) for layout, rows in frames)
    write_encoded(lines_under(style, header, pieces), style.compress, file)


def _check_count(folders: int) -> None:
    if folders > MAX_FOLDERS:
        raise OutputError(
            f"partition_by would write more than {MAX_FOLDERS:,} folders; choose columns with fewer values"
        )
