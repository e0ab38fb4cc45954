"""Gives the files that `write_parquet` wrote their common schema; see `mapreduce.records.outputs.finishing`.

Surveys and schemas are bytes, because they travel between workers and a client that opens no pickles.

Shell: reads and writes files.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import BinaryIO, NamedTuple

import msgpack
import pyarrow as pa
import pyarrow.parquet as pq

from mapreduce.errors import BadValue
from mapreduce.records.columns.parquet_guesses import guesses_as
from mapreduce.records.columns.parquet_writing import row_groups, with_placeholders, write_groups
from mapreduce.records.columns.schemas import (
    GUESSED,
    beyond_floats,
    beyond_int64,
    blank_columns,
    conformed,
    empty_table,
    exceeds_floats,
    imported,
    unified,
    with_marks,
    with_unsigned,
    without_marks,
)

# This is metadata of a survey's schema.
_LARGE = b"ringreduce.large"


class _Survey(NamedTuple):
    """A file's schema, and its columns that are blank, that need uint64, and that are `beyond_floats`."""

    schema: pa.Schema
    blank: list[str]
    unsigned: list[str]
    large: list[str]


def survey(file: BinaryIO) -> bytes:
    """Return what the common schema depends on. The footer tells most of it."""
    with pq.ParquetFile(file, pre_buffer=False) as source:
        schema = imported(empty_table(guesses_as(GUESSED, source.schema_arrow, source.metadata))).schema
        filled = _known_to_have_values(source.metadata)
        large = _known_to_exceed_floats(source.metadata, schema)
    blank = {field.name for field in schema if field.type != pa.null()} - filled
    with closing(row_groups(file, sorted(blank))) as tables:
        while blank and (table := next(tables, None)) is not None:
            blank &= blank_columns(table)
    unsigned: set[str] = set()
    if names := [field.name for field in schema if field.type == pa.uint64()]:
        unsigned = {name for table in row_groups(file, names) for name in beyond_int64(table)}
    return _packed(schema, blank, unsigned, large)


def survey_table(table: pa.Table) -> bytes:
    """Like `survey`, for rows that are not in a file yet."""
    return _packed(table.schema, blank_columns(table), set(beyond_int64(table)), set(beyond_floats(table)))


def schema_in(packed_survey: bytes) -> pa.Schema:
    """Return the schema of the surveyed rows."""
    return _unpacked(packed_survey).schema


def columns_with_values(packed_survey: bytes) -> set[str]:
    """Return the surveyed columns that are not blank."""
    found = _unpacked(packed_survey)
    return {field.name for field in found.schema if field.type != pa.null()}.difference(found.blank)


def narrowed(packed_survey: bytes, names: set[str]) -> bytes:
    """Return the survey of only these columns."""
    found = _unpacked(packed_survey)
    schema = pa.schema([field for field in found.schema if field.name in names])
    return _packed(schema, names & set(found.blank), names & set(found.unsigned), names & set(found.large))


def retyped(packed_survey: bytes, kinds: Mapping[str, pa.DataType]) -> bytes:
    """Return the survey that the rows would have if these columns had these types."""
    if not kinds:
        return packed_survey
    found = _unpacked(packed_survey)
    schema = pa.schema([field.with_type(kinds.get(field.name, field.type)) for field in found.schema])
    unsigned = {name for name in found.unsigned if name not in kinds}
    return _packed(schema, set(found.blank), unsigned, set(found.large))


def widened_columns(stored: bytes, surveys: Sequence[bytes]) -> list[str]:
    """Describe the columns of a stored file, all with values, that new rows give a wider type.

    Raises:
        BadValue: a column has no type that holds both the stored values and the new ones.
    """
    old = _unpacked(stored)
    new = _schema(common_schema(surveys)[0])
    changes = []
    for field in old.schema:
        name = field.name
        if new.field(name).type == field.type:
            continue
        change = f"column {name!r} is {field.type} in the table, and {new.field(name).type} in the new rows"
        try:
            (common,) = _schema(common_schema([narrowed(one, {name}) for one in (*surveys, stored)])[0]).types
        except BadValue:
            raise BadValue(change) from None
        if pa.types.is_floating(common) and name in old.large:
            raise BadValue(f"{change}, which cannot hold the table's integers")
        if pa.types.is_floating(field.type) and not pa.types.is_floating(common):  # only NaN may give way
            raise BadValue(change)
        if common != field.type:
            changes.append(change)
    return changes


def _packed(schema: pa.Schema, blank: set[str], unsigned: set[str], large: set[str]) -> bytes:
    if large:
        schema = schema.with_metadata({_LARGE: msgpack.packb(sorted(large))})
    return bytes(msgpack.packb([schema.serialize().to_pybytes(), sorted(blank), sorted(unsigned)]))


def _known_to_have_values(footer: pq.FileMetaData) -> set[str]:
    """Return the flat columns in whose first row group the statistics count a value."""
    if not footer.num_row_groups:
        return set()
    group = footer.row_group(0)
    filled = set()
    for at in range(footer.num_columns):
        column = footer.schema.column(at)
        statistics = group.column(at).statistics
        is_counted = column.path == column.name and statistics is not None and statistics.has_null_count
        if is_counted and statistics.null_count < group.num_rows:
            filled.add(column.name)
    return filled


def _known_to_exceed_floats(footer: pq.FileMetaData, schema: pa.Schema) -> set[str]:
    """Like `beyond_floats`, but from the statistics, which `write_groups` always writes for numbers."""
    integers = {field.name for field in schema if pa.types.is_integer(field.type)}
    groups = [footer.row_group(number) for number in range(footer.num_row_groups)]
    large = set()
    for at, column in enumerate(footer.schema):
        if column.path == column.name and column.name in integers:
            statistics = (group.column(at).statistics for group in groups)
            if any(one and one.has_min_max and exceeds_floats(one.min, one.max) for one in statistics):
                large.add(column.name)
    return large


def common_schema(surveys: Sequence[bytes]) -> tuple[bytes, set[bytes]]:
    """Return the schema for all files, and the surveys of those that have it already.

    Raises:
        BadValue: they have no common schema, or Parquet cannot store it.
    """
    found = {packed: _unpacked(packed) for packed in dict.fromkeys(surveys)}
    fields = (field for one in found.values() for field in one.schema if field.type != pa.null())
    type_counts = Counter(name for name, _ in {(field.name, str(field.type)) for field in fields})
    marked = {
        packed: with_marks(one.schema, {name for name in one.blank if type_counts[name] > 1})
        for packed, one in found.items()
    }
    large = {name for one in found.values() for name in one.large}
    common = without_marks(unified((marked[packed] for packed in surveys), large=large))
    schema = pa.schema(with_placeholders(field, are_allowed=False) for field in common)
    schema = with_unsigned(schema, {name for one in found.values() for name in one.unsigned})
    fitting = {packed for packed, one in found.items() if one.schema.equals(schema)}
    return schema.serialize().to_pybytes(), fitting


def widen(packed_schema: bytes, path: str, target: BinaryIO) -> None:
    """Write the rows of a file with the `common_schema`, compressed as they were."""
    schema = _schema(packed_schema)
    footer = pq.read_metadata(path)
    compress = footer.row_group(0).column(0).compression.lower() if footer.num_row_groups else ""
    write_groups((conformed(table, schema) for table in row_groups(path)), schema, target, compress, 0)


def _unpacked(packed: bytes) -> _Survey:
    packed_schema, blank, unsigned = msgpack.unpackb(packed)
    schema = _schema(packed_schema)
    large = (schema.metadata or {}).get(_LARGE)
    return _Survey(schema.remove_metadata(), blank, unsigned, msgpack.unpackb(large) if large else [])


def _schema(packed: bytes) -> pa.Schema:
    return pa.ipc.read_schema(pa.py_buffer(packed))
