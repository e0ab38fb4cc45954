"""Casts columns, also those that have the type null somewhere inside.

A field that is None in all rows of a table has that type. pyarrow 27 gives such a field the length of its
parent when it casts a list, even to the list's own type, and the result is invalid. So these columns are
taken apart, and Arrow casts only the parts without such a field.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records.columns.arrays import as_list, dtype_of, is_valid, numbers, offsets_of


def cast(column: Any, kind: pa.DataType, *, safe: bool = True) -> Any:
    """Like `column.cast`, with its errors. Fields of structs are matched by name; missing ones are null."""
    if not _holds_null_type(column.type):
        return column.cast(kind, safe=safe)
    if isinstance(column, pa.ChunkedArray):
        return pa.chunked_array([cast(chunk, kind, safe=safe) for chunk in column.chunks], kind)
    if column.null_count == len(column):
        return pa.nulls(len(column), kind)
    if types.is_struct(column.type) and types.is_struct(kind):
        return _array(column, kind, [], [_field(column, field, safe) for field in kind])
    if types.is_fixed_size_list(column.type) and types.is_fixed_size_list(kind):
        size = column.type.list_size
        items = column.values.slice(column.offset * size, len(column) * size)
        return _array(column, kind, [], [cast(items, kind.value_type, safe=safe)])
    if _is_list(column.type) and (types.is_list(kind) or types.is_large_list(kind) or types.is_map(kind)):
        return _lists(as_list(column) if types.is_map(column.type) else column, kind, safe)
    return column if column.type == kind else column.cast(kind, safe=safe)


def _holds_null_type(kind: pa.DataType) -> bool:
    return types.is_null(kind) or any(_holds_null_type(kind.field(at).type) for at in range(kind.num_fields))


def _is_list(kind: pa.DataType) -> bool:
    return kind.num_fields == 1 and not types.is_struct(kind) and not types.is_union(kind)


def _field(structs: pa.Array, field: pa.Field, safe: bool) -> pa.Array:
    at = structs.type.get_field_index(field.name)
    return pa.nulls(len(structs), field.type) if at < 0 else cast(structs.field(at), field.type, safe=safe)


def _lists(lists: pa.Array, kind: pa.DataType, safe: bool) -> pa.Array:
    counted = lists.value_lengths()
    lengths = numbers(counted, dtype_of(counted.type)) * is_valid(lists)
    offsets = offsets_of(lengths).astype(np.int64 if types.is_large_list(kind) else np.int32)
    items = cast(lists.flatten(), kind.field(0).type, safe=safe)
    return _array(lists, kind, [pa.py_buffer(offsets)], [items])


def _array(like: pa.Array, kind: pa.DataType, buffers: list[pa.Buffer], children: list[pa.Array]) -> pa.Array:
    """Put a nested array together, which is null where `like` is."""
    validity = pa.py_buffer(np.packbits(is_valid(like), bitorder="little")) if like.null_count else None
    return pa.Array.from_buffers(kind, len(like), [validity, *buffers], like.null_count, children=children)
