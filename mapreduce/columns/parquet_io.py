"""Reading and writing Parquet files.

Shell: reads and writes files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from tempfile import TemporaryFile
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from mapreduce.columns.arrays import resized, size_of
from mapreduce.columns.blocks import unpacked, write_blocks
from mapreduce.columns.rows import Names, missing_column
from mapreduce.columns.schemas import conformed, empty_table, imported, unified
from mapreduce.context import task
from mapreduce.errors import BadValue, InputError
from mapreduce.inputs.streams import codec_of, one_line, open_stored, reading, shown
from mapreduce.outputs.part_writing import writing
from mapreduce.plan import Split
from mapreduce.shuffle.run_format import RunWriter, read_payloads

ROW_GROUP_BYTES = 16 << 20
READ_BYTES = 64 << 10
PROBE_ROWS = 64


def read_parquet(split: Split, columns: Names, batch_bytes: int) -> Iterator[tuple[int, int, pa.Table]]:
    """Read the row groups that begin in a split.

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
                file, buffer_size=READ_BYTES, pre_buffer=False, page_checksum_verification=True
            )
            present = source.schema_arrow.names
            for column in columns:
                if column not in present:
                    raise InputError(f"{name}: {missing_column(column, present)}")
            yield from _row_groups(source, split, list(columns or present), batch_bytes)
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
        first = imported(next(read(PROBE_ROWS)))
        row_bytes = max(size_of(first) // len(first), group.total_byte_size // group.num_rows)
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
    with TemporaryFile(dir=task._directory or None) as waiting:
        run = RunWriter(waiting)
        for table in tables:
            schema = unified((schema, table.schema))
            write_blocks(run, [table])
        blocks = read_payloads(waiting, 0, run.finish())
        if schema.names:
            _write((conformed(unpacked(payload)[0], schema) for _, payload in blocks), schema, file, compress)


def _write(tables: Iterable[pa.Table], schema: pa.Schema, file: BinaryIO, compress: str) -> None:
    options = {"compression": compress or "snappy", "write_page_checksum": True}
    try:
        with (
            writing(str(getattr(file, "name", "the output"))),
            pq.ParquetWriter(_Sink(file), schema, **options) as writer,
        ):
            for table in resized(tables, ROW_GROUP_BYTES):
                writer.write_table(table, row_group_size=len(table))
    except pa.ArrowNotImplementedError as error:
        raise BadValue(f"the output cannot be written as Parquet: {one_line(error)}") from None


class _Sink:
    """Hides the file's position from pyarrow: on a peer, a part begins after a header."""

    closed = False

    def __init__(self, file: BinaryIO) -> None:
        self.write: Any = file.write
