"""Reading and writing Parquet files.

Shell: reads and writes files.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import chain, islice
from operator import add
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Any, BinaryIO

import numpy as np
import pyarrow as pa

from mapreduce.columns.arrays import ROW_BYTES, Numbers, resized, row_sizes, size_of, table_of, taken
from mapreduce.columns.blocks import unpacked, write_blocks
from mapreduce.columns.conditions import Condition, check_condition, may_meet, meeting
from mapreduce.columns.conversion import with_constants
from mapreduce.columns.key_index import grouped
from mapreduce.columns.parquet_codec import open_reader, open_writer
from mapreduce.columns.rows import missing_column
from mapreduce.columns.schemas import beyond_int64, conformed, empty_table, imported, unified, with_unsigned
from mapreduce.columns.shuffle import TABLE_BYTES
from mapreduce.context import task
from mapreduce.errors import BadValue, InputError
from mapreduce.inputs.failures import reading
from mapreduce.inputs.names import codec_of, one_line, shown
from mapreduce.inputs.streams import open_stored
from mapreduce.outputs.part_writing import writing
from mapreduce.plan import Split
from mapreduce.readers.folders import folder_columns, folder_values
from mapreduce.shuffle.run_format import RunWriter, read_payloads

if TYPE_CHECKING:
    from mapreduce.readers.parquet import Parquet

ROW_GROUP_BYTES = 16 << 20
READ_BYTES = 64 << 10
PROBE_ROWS = 64
SAMPLED_ROWS = 16_384
# A column keeps a dictionary of up to this stored size, if its pages are as small as indexes alone would be.
DICTIONARY_BYTES = 64 << 10
ENCODED_ROW_BYTES = 3
# From this size of a row on, the writer's dictionaries, statistics and pages of 1,024 rows would hold
# several copies of a row group.
LARGE_ROW_BYTES = 16 << 10
LARGE_ROW_GROUP_BYTES = 4 << 20


def read_parquet(
    reader: Parquet,
    split: Split,
    batch_bytes: int,
    optional: Sequence[str],
    seen: dict[str, None],
    encoded: Sequence[str] = (),
) -> Iterator[tuple[Callable[[int], int], int, pa.Table]]:
    """Read the row groups that begin in a split; see `Parquet.batches_with` for the arguments.

    Yields:
        What gives a row's number in the file, the table's share of the file's bytes, and the table.

    Raises:
        InputError: the file is not Parquet, is damaged, or lacks a column.
        JobDefinitionError: a condition does not fit its column.
    """
    name = shown(split.name)
    if codec_of(split.path):
        raise InputError(f"{name}: a Parquet file cannot be read through outer compression; unpack it")
    with open_stored(split.path, split.name) as file, reading(split.name):
        try:
            source = _Source(file, encoded)
            stored, tested = source.schema.names, [condition[0] for condition in reader.where]
            named = dict.fromkeys([*(reader.columns or folder_columns(split.name)), *tested])
            constants = folder_values(
                split.name, [one for one in named if one not in stored], reader.folder_types
            )
            present = [*stored, *constants]
            seen.update(dict.fromkeys(present))
            wanted = list(reader.columns or present)
            for column in [*tested, *wanted, *optional]:
                if column in stored or column in constants:
                    continue
                if column not in optional or column in tested:
                    raise InputError(f"{name}: {missing_column(column, present)}")
                constants[column] = None
                wanted += [column] * (column not in wanted)
            # Without any column, Arrow gives no number of rows.
            read = [column for column in dict.fromkeys([*wanted, *tested]) if column in stored] or stored[:1]
            for row, size_bytes, table in source.tables(split, read, batch_bytes, reader.where, constants):
                table = with_constants(table, constants)
                if reader.where and not (meets := meeting(table, reader.where)).all():
                    rows = np.flatnonzero(meets)
                    yield partial(_row_among, row, rows), size_bytes, taken(table.select(wanted), rows)
                else:
                    yield partial(add, row), size_bytes, table.select(wanted)
        except (ValueError, pa.ArrowNotImplementedError, OSError) as error:
            # Arrow reports damage as a bare OSError without a number. Others come from the file system.
            if isinstance(error, OSError) and (error.errno or type(error) is not OSError):
                raise
            raise InputError(f"{name}: cannot be read as Parquet: {one_line(error)}") from None


def _row_among(first: int, rows: Numbers, index: int) -> int:
    return first + int(rows[index] if index < len(rows) else 0)


class _Source:
    """An open file. Of the `encoded` columns, those with a small dictionary in a row group keep it."""

    def __init__(self, file: BinaryIO, encoded: Sequence[str]) -> None:
        self._file = file
        self._readers: dict[tuple[str, ...], Any] = {}
        self._footer: Any = None
        self._footer = self._reader(()).metadata
        self.schema = self._reader(()).schema_arrow
        paths = self._reader(()).column_paths
        self._leaves = {path[0]: at for at, path in enumerate(paths) if len(path) == 1}
        self._paths = paths
        names = [name for name in encoded if name in self._leaves and self.schema.names.count(name) == 1]
        self._encoded = [name for name in names if self._empty([name]).field(0).type == pa.string()]

    def _reader(self, encoded: tuple[str, ...]) -> Any:
        if encoded not in self._readers:
            self._readers[encoded] = open_reader(
                self._file,
                metadata=self._footer,
                read_dictionary=list(encoded) or None,
                buffer_size=READ_BYTES,
                pre_buffer=False,
                page_checksum_verification=True,
                coerce_int96_timestamp_unit="us",  # nanoseconds wrap around outside the years 1677 to 2262
            )
        return self._readers[encoded]

    def _empty(self, columns: list[str]) -> pa.Table:
        return imported(empty_table(self.schema).select(columns))

    def tables(
        self,
        split: Split,
        columns: list[str],
        batch_bytes: int,
        conditions: Sequence[Condition],
        constants: dict[str, Any],
    ) -> Iterator[tuple[int, int, pa.Table]]:
        """Yield each table's first row, its share of the file's bytes, and the table."""
        one_row = with_constants(table_of({"": pa.nulls(1)}), constants)
        kinds = self._empty(columns).schema
        for condition in conditions:
            check_condition(
                condition, (one_row.schema if condition[0] in constants else kinds).field(condition[0]).type
            )
        of_folders = [condition for condition in conditions if condition[0] in constants]
        is_ruled_out = bool(of_folders) and not meeting(one_row, of_folders)[0]
        if not self._footer.num_rows and not split.start:
            yield 0, 0, self._empty(columns)
        end_row = 0
        for number in range(self._footer.num_row_groups):
            group = self._footer.row_group(number)
            row, end_row = end_row, end_row + group.num_rows
            if not group.num_rows or not group.num_columns:
                continue
            begins_at = group.column(0).data_page_offset
            if begins_at < split.start or 0 <= split.end <= begins_at:
                continue
            stored_bytes = sum(group.column(at).total_compressed_size for at in range(group.num_columns))
            if is_ruled_out or not all(self._may_meet(group, one, kinds) for one in conditions):
                yield row, stored_bytes, self._empty(columns)
                continue
            for table in self._row_group(number, columns, batch_bytes):
                yield row, stored_bytes * len(table) // group.num_rows, table
                row += len(table)

    def _may_meet(self, group: Any, condition: Condition, kinds: pa.Schema) -> bool:
        at = self._leaves.get(condition[0])
        return at is None or may_meet(condition, kinds.field(condition[0]).type, group.column(at).statistics)

    def _row_group(self, number: int, columns: list[str], batch_bytes: int) -> Iterator[pa.Table]:
        group = self._footer.row_group(number)
        leaves = [at for name in columns for at, path in enumerate(self._paths) if path[0] == name]
        encoded = tuple(
            name for name in self._encoded if _has_small_dictionary(group.column(self._leaves[name]))
        )
        which = {"row_groups": [number], "column_indices": leaves, "use_threads": False}
        row_bytes = self._row_bytes(number, leaves, batch_bytes)
        for batch in self._reader(encoded).iter_batches(max(1, batch_bytes // row_bytes), **which):
            yield imported(pa.Table.from_batches([batch]).select(columns), encoded)

    def _row_bytes(self, number: int, leaves: list[int], batch_bytes: int) -> int:
        """Estimate the size of a row. The footer gives encoded sizes, which can expand a thousand times."""
        group = self._footer.row_group(number)
        chunks = {at: group.column(at) for at in leaves}
        stored_bytes = sum(chunk.total_uncompressed_size for chunk in chunks.values())
        row_bytes: int = max(stored_bytes // group.num_rows, ROW_BYTES + 8 * len(leaves))
        expanding = [at for at, chunk in chunks.items() if len(self._paths[at]) > 1 or _may_expand(chunk)]
        if not expanding:
            return row_bytes
        rows = max(1, min(PROBE_ROWS, batch_bytes // row_bytes))
        first = imported(next(self._reader(()).iter_batches(rows, [number], expanding, use_threads=False)))
        return row_bytes + size_of(first) // len(first) - ROW_BYTES


def _may_expand(chunk: Any) -> bool:
    is_plain = chunk.physical_type == "BYTE_ARRAY" and set(chunk.encodings) <= {"PLAIN", "RLE", "BIT_PACKED"}
    return "BYTE_ARRAY" in chunk.physical_type and not is_plain


def _has_small_dictionary(chunk: Any) -> bool:
    """Each batch gets a copy of the dictionary, and Arrow hashes the pages that a full one has left out."""
    if not chunk.has_dictionary_page or chunk.total_uncompressed_size > ENCODED_ROW_BYTES * chunk.num_values:
        return False
    return bool(0 < chunk.data_page_offset - chunk.dictionary_page_offset <= DICTIONARY_BYTES)


def write_parquet(tables: Iterable[pa.Table], file: BinaryIO, compress: str, held_bytes: int = 0) -> None:
    """Write tables as one Parquet file, or write nothing if they have no columns.

    The rows wait until their common schema is known: `held_bytes` of them in memory, the rest in a file.

    Raises:
        BadValue: the tables have no common schema, or Parquet cannot store it.
    """
    schema = pa.schema([])
    unsigned: set[str] = set()
    row_bytes = 0
    held: deque[pa.Table] = deque()
    with TemporaryFile(dir=task._directory or None) as waiting:
        run = RunWriter(waiting)
        for table in tables:
            schema = unified((schema, table.schema))
            unsigned.update(beyond_int64(table))
            row_bytes = max(row_bytes, int(row_sizes(table).max(initial=0)))
            # A slice keeps all of the buffers that it is cut from.
            if (held_bytes := held_bytes - table.get_total_buffer_size() - TABLE_BYTES) >= 0:
                held.append(table)
            else:
                write_blocks(run, [table])
            del table
        schema = with_unsigned(schema, unsigned)
        spilled = (unpacked(payload)[0] for _, payload in read_payloads(waiting, 0, run.finish()))
        if schema.names:
            tables = chain((held.popleft() for _ in range(len(held))), spilled)
            _write((conformed(table, schema) for table in tables), schema, file, compress, row_bytes)


def unify_files(paths: Sequence[str]) -> None:
    """Give Parquet files that `write_parquet` wrote their common schema, by rewriting those that differ.

    Raises:
        BadValue: they have no common schema.
    """
    import pyarrow.parquet as pq

    schemas = [imported(empty_table(pq.read_schema(path))).schema for path in paths]
    schema = unified(schemas)
    for path, own in zip(paths, schemas, strict=True):
        if names := [field.name for field in own if field.type == pa.uint64()]:
            schema = with_unsigned(
                schema, [name for table in _read(path, names) for name in beyond_int64(table)]
            )
    for path, own in zip(paths, schemas, strict=True):
        if not own.equals(schema):
            footer = pq.read_metadata(path)
            compress = footer.row_group(0).column(0).compression.lower() if footer.num_row_groups else ""
            with writing(path), open(f"{path}.unified", "wb") as file:
                _write((conformed(table, schema) for table in _read(path)), schema, file, compress, 0)
            os.replace(file.name, path)


def _read(path: str, columns: list[str] | None = None) -> Iterator[pa.Table]:
    import pyarrow.parquet as pq

    with pq.ParquetFile(path, pre_buffer=False) as source:
        for number in range(source.num_row_groups):
            yield imported(source.read_row_group(number, columns, use_threads=False))


def _write(
    tables: Iterable[pa.Table], schema: pa.Schema, file: BinaryIO, compress: str, row_bytes: int
) -> None:
    options: dict[str, Any] = {"compression": compress or "snappy", "write_page_checksum": True}
    group_bytes = ROW_GROUP_BYTES
    if row_bytes >= LARGE_ROW_BYTES:
        group_bytes = LARGE_ROW_GROUP_BYTES
        numbers = [field.name for field in schema if pa.types.is_primitive(field.type)]
        options |= {"use_dictionary": False, "write_statistics": numbers, "write_batch_size": 16}
    groups = resized(tables, group_bytes)
    first = list(islice(groups, 1))
    if first and row_bytes < LARGE_ROW_BYTES and not any(map(pa.types.is_nested, schema.types)):
        options["use_dictionary"] = [name for name in schema.names if _has_repeats(first[0].select([name]))]
    try:
        with (
            writing(str(getattr(file, "name", "the output"))),
            closing(open_writer(_Sink(file), schema, **options)) as writer,
        ):
            for table in chain((first.pop() for _ in range(len(first))), groups):
                writer.write_table(table, row_group_size=len(table))
    except pa.ArrowNotImplementedError as error:
        raise BadValue(f"the output cannot be written as Parquet: {one_line(error)}") from None


def _has_repeats(column: pa.Table) -> bool:
    """Whether a dictionary is likely to pay. Building one that does not is most of the cost of writing."""
    sample = column.slice(0, SAMPLED_ROWS)
    return len(sample) < SAMPLED_ROWS or len(grouped(sample)[1]) < 0.75 * SAMPLED_ROWS


class _Sink:
    """Hides the file's position from pyarrow: on a peer, a part begins after a header."""

    closed = False

    def __init__(self, file: BinaryIO) -> None:
        self.write: Any = file.write
