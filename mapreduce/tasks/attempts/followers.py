"""Writes what a step's `then` makes of a reducer's rows.

A follower is a step without a shuffle that runs inside the reduce tasks of the step before it. It must give
the bytes that it would give as a step of its own, with one task for each part.

Shell: writes files.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO

from mapreduce.records.outputs.part_writing import write_encoded
from mapreduce.records.outputs.styles import PARQUET, style_of


def write_as_tables(
    rows: Iterator[Any], file: BinaryIO, out_format: str, *, keeps_dtypes: bool, held_bytes: int
) -> int:
    """Write dicts in a format of tables, and return their number. For `held_bytes`, see `write_parquet`."""
    from mapreduce.records.columns.conversion import tables_among

    count = 0

    def tables() -> Iterator[Any]:
        nonlocal count
        for table in tables_among(rows, keeps_dtypes=keeps_dtypes):
            if table.num_columns:
                count += len(table)
                yield table

    style = style_of(out_format)
    if style.in_folders:
        from mapreduce.records.columns.partitioned import write_folder_tables

        write_folder_tables(style, tables(), file)
    elif style.format == PARQUET:
        from mapreduce.records.columns.parquet_writing import write_parquet

        write_parquet(tables(), file, style.compress, held_bytes)
    else:
        from mapreduce.records.columns.encoding import encoded_tables

        pieces = encoded_tables(style.format, tables(), lambda table: tuple(table.column_names[:1]))
        write_encoded(pieces, style.compress, file)
    return count
