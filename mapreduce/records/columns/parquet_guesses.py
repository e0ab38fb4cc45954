"""How Parquet stores a column without values whose type is only a guess.

It is stored as floats, with a mark in its field's metadata. Read alone or by another tool, it is floats.
Beside files that have a type for it, it takes that type.

Tables lose their metadata on the way to a file, so until then such a column has the type `GUESSED`.
"""

from __future__ import annotations

import pyarrow as pa
import pyarrow.parquet as pq

from mapreduce.records.columns.schemas import GUESSED

_MARK = b"ringreduce.guessed"


def as_stored(schema: pa.Schema) -> pa.Schema:
    """Return a schema with marked floats in place of `GUESSED`."""
    fields = (
        pa.field(one.name, pa.float64(), metadata={_MARK: b""}) if one.type == GUESSED else one
        for one in schema
    )
    return pa.schema(fields, schema.metadata)


def guesses_as(kind: pa.DataType, stored: pa.Schema, footer: pq.FileMetaData) -> pa.Schema:
    """Return a file's schema in which the guessed columns have another type. They keep their marks."""
    marked = {one.name: at for at, one in enumerate(stored) if _is_marked(one) and one.type == pa.float64()}
    if not marked:
        return stored
    groups = [footer.row_group(number) for number in range(footer.num_row_groups)]
    for leaf, column in enumerate(footer.schema):
        at = marked.get(column.name) if column.path == column.name else None
        # Another tool may have filled the column, and kept the mark.
        if at is not None and all(_has_only_nulls(group, leaf) for group in groups):
            stored = stored.set(at, stored.field(at).with_type(kind))
    return stored


def is_guess(field: pa.Field) -> bool:
    """Whether `guesses_as` has given a field the type null."""
    return bool(pa.types.is_null(field.type)) and _is_marked(field)


def _is_marked(field: pa.Field) -> bool:
    return _MARK in (field.metadata or ())


def _has_only_nulls(group: pq.RowGroupMetaData, leaf: int) -> bool:
    statistics = group.column(leaf).statistics
    return not group.num_rows or (statistics is not None and statistics.null_count == group.num_rows)
