"""Reading and writing Parquet files.

Shell: reads and writes files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Any, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from mapreduce.columns.arrays import resized, row_sizes, size_of
from mapreduce.columns.blocks import unpacked, write_blocks
from mapreduce.columns.conversion import with_constants
from mapreduce.columns.rows import missing_column
from mapreduce.columns.schemas import beyond_int64, conformed, empty_table, imported, unified, with_unsigned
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
# From this size of a row on, the writer's dictionaries, statistics and pages of 1,024 rows would hold
# several copies of a row group.
LARGE_ROW_BYTES = 16 << 10
LARGE_ROW_GROUP_BYTES = 4 << 20


def read_parquet(
    reader: Parquet, split: Split, batch_bytes: int, optional: Sequence[str], seen: dict[str, None]
) -> Iterator[tuple[int, int, pa.Table]]:
    """Read the row groups that begin in a split; see `Parquet.batches_with` for the arguments.

    Yields:
        The number of a table's first row in the file, its share of the file's bytes, and the table.

    Raises:
        InputError: the file is not Parquet, is damaged, or lacks a column.
    """
    name = shown(split.name)
    if codec_of(split.path):
        raise InputError(f"{name}: a Parquet file cannot be read through outer compression; unpack it")
    with open_stored(split.path, split.name) as file, reading(split.name):
        try:
            source = pq.ParquetFile(
                file,
                buffer_size=READ_BYTES,
                pre_buffer=False,
                page_checksum_verification=True,
                coerce_int96_timestamp_unit="us",  # nanoseconds wrap around outside the years 1677 to 2262
            )
            stored = source.schema_arrow.names
            others = [one for one in reader.columns or folder_columns(split.name) if one not in stored]
            constants = folder_values(split.name, others, reader.folder_types)
            present = [*stored, *constants]
            seen.update(dict.fromkeys(present))
            wanted = list(reader.columns or present)
            for column in [*wanted, *optional]:
                if column in stored or column in constants:
                    continue
                if column not in optional:
                    raise InputError(f"{name}: {missing_column(column, present)}")
                constants[column] = None
                wanted += [column] * (column not in wanted)
            # Without any column, Arrow gives no number of rows.
            read = [column for column in wanted if column in stored] or stored[:1]
            for row, size_bytes, table in _row_groups(source, split, read, batch_bytes):
                yield row, size_bytes, with_constants(table, constants).select(wanted) if constants else table
        except (ValueError, pa.ArrowNotImplementedError, OSError) as error:
            # Arrow reports damage as a bare OSError without a number. Others come from the file system.
            if isinstance(error, OSError) and (error.errno or type(error) is not OSError):
                raise
            raise InputError(f"{name}: cannot be read as Parquet: {one_line(error)}") from None


def _row_groups(
    source: pq.ParquetFile, split: Split, columns: list[str], batch_bytes: int
) -> Iterator[tuple[int, int, pa.Table]]:
    if not source.metadata.num_rows and not split.start:
        yield 0, 0, imported(empty_table(source.schema_arrow).select(columns))
    end_row = 0
    for number in range(source.num_row_groups):
        group = source.metadata.row_group(number)
        row, end_row = end_row, end_row + group.num_rows
        if not group.num_rows or not group.num_columns:
            continue
        begins_at = group.column(0).data_page_offset
        if begins_at < split.start or 0 <= split.end <= begins_at:
            continue
        stored_bytes = sum(group.column(at).total_compressed_size for at in range(group.num_columns))
        read = partial(source.iter_batches, row_groups=[number], columns=columns, use_threads=False)
        # The footer gives encoded sizes only, and a dictionary can expand a thousand times.
        row_bytes = max(1, group.total_byte_size // group.num_rows)
        first = imported(next(read(max(1, min(PROBE_ROWS, batch_bytes // row_bytes)))))
        row_bytes = max(size_of(first) // len(first), row_bytes)
        del first
        for batch in read(max(1, batch_bytes // row_bytes)):
            yield row, stored_bytes * len(batch) // group.num_rows, imported(batch.select(columns))
            row += len(batch)


def write_parquet(tables: Iterable[pa.Table], file: BinaryIO, compress: str) -> None:
    """Write tables as one Parquet file, or write nothing if they have no columns.

    The rows wait in a temporary run until their common schema is known.

    Raises:
        BadValue: the tables have no common schema, or Parquet cannot store it.
    """
    schema = pa.schema([])
    unsigned: set[str] = set()
    row_bytes = 0
    with TemporaryFile(dir=task._directory or None) as waiting:
        run = RunWriter(waiting)
        for table in tables:
            schema = unified((schema, table.schema))
            unsigned.update(beyond_int64(table))
            row_bytes = max(row_bytes, int(row_sizes(table).max(initial=0)))
            write_blocks(run, [table])
            del table
        schema = with_unsigned(schema, unsigned)
        blocks = read_payloads(waiting, 0, run.finish())
        if schema.names:
            tables = (conformed(unpacked(payload)[0], schema) for _, payload in blocks)
            _write(tables, schema, file, compress, row_bytes)


def unify_files(paths: Sequence[str]) -> None:
    """Give Parquet files that `write_parquet` wrote their common schema, by rewriting those that differ.

    Raises:
        BadValue: they have no common schema.
    """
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
    try:
        with (
            writing(str(getattr(file, "name", "the output"))),
            pq.ParquetWriter(_Sink(file), schema, **options) as writer,
        ):
            for table in resized(tables, group_bytes):
                writer.write_table(table, row_group_size=len(table))
    except pa.ArrowNotImplementedError as error:
        raise BadValue(f"the output cannot be written as Parquet: {one_line(error)}") from None


class _Sink:
    """Hides the file's position from pyarrow: on a peer, a part begins after a header."""

    closed = False

    def __init__(self, file: BinaryIO) -> None:
        self.write: Any = file.write
