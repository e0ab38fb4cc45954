"""Tables in the output formats: the bytes that their rows give as pairs, made a column at a time.

Strings, integers and lists of them are encoded by Arrow. Any other column goes through the Python code that
encodes pairs, so both ways agree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, groupby
from typing import Any

import msgpack
import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    array_of,
    as_binary,
    binary_of,
    buffers_of,
    bytes_of,
    compute,
    constant,
    contiguous,
    converted_together,
    is_bytes,
    is_wide,
    list_lengths,
    offsets_of,
    piece_bytes,
    slices,
    strings_of,
)
from mapreduce.records.columns.conversion import rows_in_chunks, values_of, with_nanoseconds_as_text
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.outputs.cells import cell_of
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.outputs.named_rows import encoded_objects, with_header
from mapreduce.records.outputs.styles import CSV_HEADER, OBJECTS
from mapreduce.records.values.json_text import json_of, text_of

SLICE_BYTES = 1 << 20
# Strings that CSV neither quotes nor marks as text.
_PLAIN_CELL = r"\A[\pL\pN/]([^,\x22\r\n]*[\pL\pN/])?\z"
# Arrow compiles that pattern for each column, which takes as long as Python needs for so many cells.
SEARCHED_ROWS = 2_000

Pieces = list[Any]
"""Constant bytes and binary columns without nulls, to be joined row by row."""


def encoded_tables(
    out_format: str, tables: Iterable[pa.Table], key_of: Callable[[pa.Table], Names]
) -> Iterator[bytes]:
    """Yield the bytes of a part in any format but Parquet."""
    if out_format == CSV_HEADER:
        return with_header(
            tables, lambda table: table.column_names, lambda table: encoded_table("csv", table, ())
        )
    return chain.from_iterable(encoded_table(out_format, table, key_of(table)) for table in tables)


def encoded_table(out_format: str, table: pa.Table, key: Names) -> Iterator[bytes]:
    """Yield the bytes of a table's rows in any format but Parquet."""
    if not len(table):
        return
    for part in slices(table, piece_bytes(table.schema, SLICE_BYTES)):
        part = with_nanoseconds_as_text(part)
        pieces = _pieces(out_format, part, key)
        if pieces is not None:
            yield bytes_of(_joined(pieces))[1].tobytes()
            continue
        for rows in rows_in_chunks(part, key):
            yield from (
                encoded_objects(rows.dicts()) if out_format == OBJECTS else encoded(out_format, rows.pairs())
            )


def _pieces(out_format: str, table: pa.Table, key: Names) -> Pieces | None:
    columns = dict(zip(table.column_names, map(contiguous, table.columns), strict=True))
    keys = [columns[name] for name in key]
    values = [column for name, column in columns.items() if name not in key]
    if out_format in ("text", "lines") and keys and values and any(map(_breaks_line, (keys, values))):
        return None  # the encoder of pairs refuses them, or writes them
    match out_format:
        case "text":
            return [*_field(keys, _text), b"\t", *_field(values, _text), b"\n"]
        case "jsonl":
            return [b"[", *_field(keys, _json), b", ", *_field(values, _json), b"]\n"]
        case "csv":
            return [*_separated(b",", _cells(list(columns.values()), len(table))), b"\n"]
        case "lines" if not any(column.null_count for column in columns.values()):
            return [*_separated(b"\t", [_field(some, _text) for some in (keys, values) if some]), b"\n"]
        case "msgpack" if len(keys) == 1 >= len(values) and all(map(_is_record, columns.values())):
            return [b"\x92", *_packed(keys[0]), *(_packed(values[0]) if values else [b"\xc0"])]
    return None


def _breaks_line(columns: Sequence[pa.Array]) -> bool:
    """Several columns become JSON, which escapes line breaks."""
    if len(columns) > 1 or not is_bytes(columns[0].type):
        return False
    data = bytes_of(columns[0])[1].tobytes()
    return b"\n" in data or b"\r" in data


def _field(columns: Sequence[pa.Array], alone: Callable[[pa.Array], Pieces]) -> Pieces:
    if len(columns) > 1:
        return [b"[", *_separated(b", ", list(map(_json, columns))), b"]"]
    return alone(columns[0]) if columns else [b"null"]


def _separated(separator: bytes, fields: Sequence[Pieces]) -> Pieces:
    return [piece for field in fields for piece in (separator, *field)][1:]


def _text(array: pa.Array, null: bytes = b"null") -> Pieces:
    if types.is_integer(array.type) or types.is_boolean(array.type):
        array = array.cast(pa.string())
    if is_bytes(array.type):
        return [_filled(as_binary(array), null)]
    return _json(array) if types.is_list(array.type) else _in_python(array, text_of)


def _json(array: pa.Array) -> Pieces:
    if types.is_integer(array.type) or types.is_boolean(array.type):
        return _text(array)
    if types.is_string(array.type) and not _needs_escapes(array):
        pieces = [b'"', array.cast(pa.binary()), b'"']
        return [_filled(_joined(pieces), b"null")] if array.null_count else pieces
    if types.is_list(array.type) and not array.null_count:
        offsets = array_of(offsets_of(list_lengths(array)).astype(np.int32))
        items = pa.ListArray.from_arrays(offsets, _joined(_json(array.flatten())))
        return [b"[", compute().binary_join(items, constant(b", ")), b"]"]
    return _in_python(array, json_of)


def _needs_escapes(array: pa.Array) -> bool:
    data = bytes_of(array)[1]
    return bool(((data < ord(" ")) | (data == ord('"')) | (data == ord("\\"))).any())


def _cells(arrays: list[pa.Array], rows: int) -> list[Pieces]:
    done: dict[int, pa.Array] = {}
    if is_wide(len(arrays), rows):
        for is_kind in (types.is_int64, types.is_float64):
            alike = {at: array for at, array in enumerate(arrays) if is_kind(array.type)}
            texts = converted_together(list(alike.values()), lambda array: _joined(_cell(array)))
            done.update(zip(alike, texts, strict=True))
    return [[done[at]] if at in done else _cell(array) for at, array in enumerate(arrays)]


def _cell(array: pa.Array) -> Pieces:
    is_plain = (
        types.is_string(array.type)
        and len(array) >= SEARCHED_ROWS
        and compute().all(compute().match_substring_regex(array, _PLAIN_CELL)).as_py()
    )
    if is_plain or types.is_integer(array.type):
        return _text(array, null=b"")
    return _in_python(array, lambda value: cell_of(value, text_of))


def _is_record(array: pa.Array) -> bool:
    return types.is_fixed_size_binary(array.type) and not array.null_count


def _packed(records: pa.Array) -> Pieces:
    one = bytes(records.type.byte_width)
    return [msgpack.packb(one).removesuffix(one), binary_of(*bytes_of(records))]


def _in_python(array: pa.Array, write: Callable[[Any], str]) -> Pieces:
    if (
        types.is_floating(array.type)
        and not array.null_count
        and compute().all(compute().is_finite(array)).as_py()
    ):
        write = repr
    try:
        cells = [text.encode("utf-8", "surrogateescape") for text in map(write, values_of(array))]
    except (TypeError, ValueError) as error:
        raise BadValue(f"a column of type {array.type} cannot be written: {error}") from None
    return [binary_of(offsets_of(np.fromiter(map(len, cells), np.int64, len(cells))), b"".join(cells))]


def _filled(array: pa.Array, null: bytes) -> pa.Array:
    return compute().coalesce(array, constant(null)) if array.null_count else array


def _joined(pieces: Pieces) -> pa.Array:
    merged: Pieces = []
    for is_constant, group in groupby(pieces, lambda piece: isinstance(piece, bytes)):
        some = list(group)
        merged += [b"".join(some)] if is_constant else some
    if len(merged) == 1:
        return merged[0]
    columns = [piece for piece in merged if not isinstance(piece, bytes)]
    if compiled.core and not any(column.null_count for column in columns):
        buffers = (_constant_buffers(one) if isinstance(one, bytes) else buffers_of(one) for one in merged)
        found = compiled.core.join_strings(tuple(buffers), len(columns[0]))
        if found is not None:
            return strings_of(found, pa.binary())
    arguments = [constant(piece) if isinstance(piece, bytes) else piece for piece in merged]
    return compute().binary_join_element_wise(*arguments, constant(b""))


@lru_cache(maxsize=64)
def _constant_buffers(piece: bytes) -> tuple[Any, Any]:
    # The padding lets the core copy it in one move.
    return np.array([0, len(piece)], np.int32), piece + bytes(16)
