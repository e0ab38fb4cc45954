"""Writes Parquet with `partition_by`, in two passes, so that all files get one schema.

1. A task cannot know the types that other tasks will find. So it writes no Parquet yet: `table_spills` sorts
   its rows by folder, for a part in the format of `mapreduce.records.outputs.sections`.
2. When all tasks are done, `parquet_writer` chooses the schema, and turns each folder's rows into a file.
   A column keeps the type that its table stores, if all new values fit that exactly.

In such a part, a *frame* holds rows of one folder as an Arrow record batch, without their schema. That is in
the frame's *layout*, a msgpack list of two items:

- the *survey*: the schema, and what limits its widening (`mapreduce.records.columns.parquet_widening`)
- `LARGE_ROW_BYTES` if some row is that large, else 0. Large rows need other options of the Parquet writer.

Shell: writes files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Any, BinaryIO

import msgpack
import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records.columns.arrays import array_of, contiguous, row_sizes, slices
from mapreduce.records.columns.casting import cast
from mapreduce.records.columns.fitting_parts import StoredColumns
from mapreduce.records.columns.key_index import grouped
from mapreduce.records.columns.parquet_widening import common_schema, retyped, schema_in, survey_table
from mapreduce.records.columns.parquet_writing import LARGE_ROW_BYTES, write_groups
from mapreduce.records.columns.schemas import concatenated, conformed, imported
from mapreduce.records.columns.shuffle import TABLE_BYTES
from mapreduce.records.outputs import sections
from mapreduce.records.outputs.file_plans import RunTrial, WriteFile
from mapreduce.records.outputs.sections import Spill, layout_id
from mapreduce.records.outputs.styles import FOLDER_COLUMN
from mapreduce.records.values.memory_sizes import chunks

SLICE_BYTES = 2 << 20  # a large table is taken in slices, so that no spill is much too large
JOINED_FRAMES = 256  # frames may be tiny, so up to this many are converted together


def table_spills(tables: Iterable[pa.Table]) -> Iterator[Spill]:
    """Gather tables into spills that are sorted by folder. `FOLDER_COLUMN` names each row's folder.

    A table without rows counts too, since it has a schema.
    """
    held: list[pa.Table] = []
    held_bytes = 0
    for table in map(imported, tables):
        for some in slices(table, SLICE_BYTES) if len(table) else [table]:
            held.append(some)
            held_bytes += some.nbytes + TABLE_BYTES
            if held_bytes >= sections.SPILL_BYTES:
                yield _spill_and_clear(held)
                held_bytes = 0
    if held:
        yield _spill_and_clear(held)


def _spill_and_clear(held: list[pa.Table]) -> Spill:
    """Make one spill of the tables. Empty their list, so that they are freed before the rows are sorted."""
    table = concatenated(held).combine_chunks()
    held.clear()
    row_bytes = row_sizes(table)
    large_row_bytes = LARGE_ROW_BYTES if row_bytes.max(initial=0) >= LARGE_ROW_BYTES else 0
    layout = msgpack.packb([survey_table(table.drop_columns([FOLDER_COLUMN])), large_row_bytes])
    return Spill(layout, _rows_by_folder(table, row_bytes) if len(table) else ())


def _rows_by_folder(table: pa.Table, row_bytes: np.ndarray) -> Iterator[tuple[str, bytes, int]]:
    """Yield (folder, its rows as a record batch, their size in memory), sorted by folder."""
    folder_of_row, first_rows = grouped(table.select([FOLDER_COLUMN]))
    # These four have an item for each folder, by the numbers in `folder_of_row`.
    names = table[FOLDER_COLUMN].take(array_of(first_rows)).to_pylist()
    row_counts = np.bincount(folder_of_row)
    starts = np.cumsum(row_counts) - row_counts
    folder_bytes = np.bincount(folder_of_row, weights=row_bytes)

    # After a stable sort, each folder is one range of rows, in their original order.
    (rows,) = table.take(array_of(np.argsort(folder_of_row, kind="stable"))).to_batches()
    rows = rows.select([name for name in table.column_names if name != FOLDER_COLUMN])
    del table  # frees the unsorted rows
    for name, start, count, size_bytes in sorted(zip(names, starts, row_counts, folder_bytes, strict=True)):
        yield name, rows.slice(start, count).serialize().to_pybytes(), int(size_bytes)


def parquet_writer(
    layouts: Sequence[bytes], compress: str, stored: StoredColumns | None, run_trial: RunTrial
) -> WriteFile | None:
    """Return a function that writes frames as one Parquet file; None if the output has no columns.

    Args:
        layouts: The layouts of all frames of the output.
        stored: It is None unless the output is a table, of which the job replaces some folders.
        run_trial: It gives the frames to a function, which tells whether their values fit the stored types.

    Raises:
        BadValue: the rows have no common schema, or Parquet cannot store it.
    """
    surveys, large_row_bytes = zip(*map(msgpack.unpackb, layouts), strict=True)
    surveys_by_layout = dict(zip(map(layout_id, layouts), surveys, strict=True))
    wanted: Sequence[bytes] = surveys
    if stored is not None:
        kept = _fitting(stored.types_for(surveys), surveys_by_layout, run_trial)
        wanted = [retyped(one, kept) for one in surveys]
        wanted = [*wanted, *stored.checked_surveys(wanted)]
    packed_schema, _ = common_schema(wanted)
    if not pa.ipc.read_schema(pa.py_buffer(packed_schema)).names:
        return None
    return partial(_write_file, packed_schema, surveys_by_layout, compress, max(large_row_bytes))


def _fitting(
    stored: Mapping[str, pa.DataType], surveys_by_layout: Mapping[bytes, bytes], run_trial: RunTrial
) -> dict[str, pa.DataType]:
    """Return the stored types that differ from those of the new rows, and hold all their values."""
    schemas = list(map(schema_in, surveys_by_layout.values()))
    candidates = {}
    for name, kind in stored.items():
        own = {schema.field(name).type for schema in schemas if name in schema.names}
        if own != {kind} and all(are_comparable(one, kind) for one in own):
            candidates[name] = kind
    tried = [
        (name, kind)
        for name, kind in candidates.items()
        if any(
            name in schema.names and schema.field(name).type not in (kind, pa.null()) for schema in schemas
        )
    ]
    packed = pa.schema(tried).serialize().to_pybytes()
    answers = run_trial(partial(_write_misfits, packed, surveys_by_layout)) if tried else []
    misfits = {name for answer in answers for name in msgpack.unpackb(answer)}
    return {name: kind for name, kind in candidates.items() if name not in misfits}


def _write_misfits(
    packed_schema: bytes,
    surveys_by_layout: Mapping[bytes, bytes],
    frames: Iterable[tuple[bytes, bytes]],
    file: BinaryIO,
) -> None:
    """Write the names of the columns that have a value which their stored type cannot hold."""
    stored = pa.ipc.read_schema(pa.py_buffer(packed_schema))
    misfits: set[str] = set()
    for table in _as_tables(frames, surveys_by_layout):
        unknown = set(stored.names).intersection(table.column_names) - misfits
        misfits.update(name for name in unknown if not fits(table[name], stored.field(name).type))
    file.write(msgpack.packb(sorted(misfits)))


def _write_file(
    packed_schema: bytes,
    surveys_by_layout: Mapping[bytes, bytes],
    compress: str,
    large_row_bytes: int,
    frames: Iterable[tuple[bytes, bytes]],
    file: BinaryIO,
) -> None:
    schema = pa.ipc.read_schema(pa.py_buffer(packed_schema))
    tables = (conformed(table, schema).combine_chunks() for table in _as_tables(frames, surveys_by_layout))
    write_groups(tables, schema, file, compress, large_row_bytes)


def _as_tables(
    frames: Iterable[tuple[bytes, bytes]], surveys_by_layout: Mapping[bytes, bytes]
) -> Iterator[pa.Table]:
    """Read each frame, a pair (layout's id, rows), with its own schema."""
    for layout, frames_of_layout in groupby(frames, itemgetter(0)):
        own_schema = schema_in(surveys_by_layout[layout])
        for encoded in chunks(map(itemgetter(1), frames_of_layout), JOINED_FRAMES):
            batches = [pa.ipc.read_record_batch(pa.py_buffer(rows), own_schema) for rows in encoded]
            yield pa.Table.from_batches(batches)


# -- exact casts ----------------------------------------------------------------------------------------
#
# Tells whether a column can take the type that its table stores, without any value changing.
#
# Python has one type of integer and one of float. So rows that have been through a function come back as
# int64 and double, whatever their files held.

# A cast between the types of one group keeps a value's meaning. One between a number and a text would not.
_GROUPS = (
    (types.is_integer, types.is_floating),
    (types.is_integer, types.is_decimal),
    (types.is_time,),
    (types.is_duration,),
    (types.is_date,),
    (types.is_binary, types.is_fixed_size_binary),
)


def are_comparable(own: pa.DataType, stored: pa.DataType) -> bool:
    """Whether values of the first type may equal those of the second."""
    if own == stored or types.is_null(own):
        return True
    if _is_list(own) and _is_list(stored):
        return are_comparable(own.value_type, stored.value_type)
    if types.is_struct(own) and types.is_struct(stored):
        fields = {field.name: field.type for field in stored}
        return all(field.name in fields and are_comparable(field.type, fields[field.name]) for field in own)
    if types.is_timestamp(own) and types.is_timestamp(stored):
        return (own.tz is None) == (stored.tz is None)
    return any(any(test(own) for test in group) and any(test(stored) for test in group) for group in _GROUPS)


def fits(column: Any, stored: pa.DataType) -> bool:
    """Whether a column keeps all its values as a type with which its own is comparable."""
    own = contiguous(column)
    try:
        return own.null_count == len(own) or _are_equal(own, cast(own, stored))
    except (pa.ArrowInvalid, pa.ArrowTypeError, pa.ArrowNotImplementedError):
        return False


def _are_equal(own: pa.Array, other: pa.Array) -> bool:
    """Arrow's casts refuse most losses, but round floats in silence."""
    if own.null_count == len(own):
        return True
    if _is_list(own.type):
        return _are_equal(own.flatten(), other.flatten())
    if types.is_struct(own.type):
        others = dict(zip((field.name for field in other.type), other.flatten(), strict=True))
        return all(
            _are_equal(values, others[field.name])
            for field, values in zip(own.type, own.flatten(), strict=True)
        )
    back = other.cast(own.type)
    if types.is_floating(own.type):  # `equals` takes NaN for different from itself
        before, after = (one.to_numpy(zero_copy_only=False) for one in (own, back))
        return np.array_equal(before, after, equal_nan=True)
    return bool(own.equals(back))


def _is_list(kind: pa.DataType) -> bool:
    return bool(types.is_list(kind) or types.is_fixed_size_list(kind))
