"""The partition of each row: that of the pair with the same key.

`mapreduce.records.values.keys.Partitions` defines it as XXH3 of the key in msgpack, with a Python object for
each key. The compiled core encodes numbers and strings straight from their columns. Python encodes the
distinct values of other columns, and without the core it hashes each distinct key.
"""

from __future__ import annotations

from itertools import chain
from typing import Any

import msgpack
import numpy as np
import pyarrow as pa
import xxhash
from pyarrow import types

from mapreduce.records import compiled
from mapreduce.records.columns.arrays import (
    Numbers,
    as_binary,
    binary_of,
    buffers_of,
    contiguous,
    dtype_of,
    is_bytes,
    is_valid,
    numbers,
    offsets_of,
    table_of,
    taken,
)
from mapreduce.records.columns.conversion import CHUNK_ROWS, keys_of, values_of
from mapreduce.records.columns.key_index import grouped
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.values.keys import HASH_LIBRARY, Partitions, hashed_forms, mark_key


def partitions_of(table: pa.Table, key: Names, count: int) -> Numbers:
    """Return each row's partition."""
    keys = table.select(key)
    for at, field in enumerate(keys.schema):
        if getattr(field.type, "tz", None):  # only the instant counts, and UTC needs no table of zones
            keys = keys.set_column(at, field.name, keys[at].cast(pa.timestamp(field.type.unit, "UTC")))
    if compiled.core and key and len(keys):
        columns = tuple(_for_core(contiguous(column)) for column in keys.columns)
        if found := compiled.core.row_partitions(
            columns, len(keys), count, xxhash.xxh3_64_intdigest, HASH_LIBRARY
        ):
            return np.frombuffer(found, np.int64)
    ids, rows = grouped(keys)
    distinct = taken(keys, rows)
    chunks = (keys_of(distinct.slice(start, CHUNK_ROWS), key) for start in range(0, len(rows), CHUNK_ROWS))
    of_rows: Numbers = np.fromiter(chain.from_iterable(map(Partitions(count).of, chunks)), np.int64)[ids]
    return of_rows


def partitions_of_rows(table: pa.Table, count: int) -> Numbers:
    """Return each whole row's partition, whatever the order of its columns, and with or without null ones."""
    (null,) = Partitions(count).of([None])
    found: Numbers = sum(partitions_of(table, (name,), count) - null for name in table.column_names) + null  # type: ignore[assignment]
    return found % count


def _for_core(array: pa.Array) -> tuple[str, tuple[Any, Any], Any]:
    kind = array.type
    valid = is_valid(array) if array.null_count else b""
    if is_bytes(kind):
        return "s" if types.is_string(kind) else "b", buffers_of(as_binary(array)), valid
    if types.is_integer(kind) or types.is_floating(kind):
        letter = dtype_of(kind)[0]
        with np.errstate(invalid="ignore"):  # the bytes under a null may be any
            values = numbers(array, dtype_of(kind)).astype(f"{letter}8", copy=False)
        return letter, (b"", values), valid
    ids, rows = grouped(table_of({"value": array}))
    pack = msgpack.Packer(default=mark_key).pack
    data = bytearray()
    sizes = np.zeros(len(rows), np.int64)
    for start in range(0, len(rows), CHUNK_ROWS):
        distinct = values_of(taken(array, rows[start : start + CHUNK_ROWS]), exact=False)
        packed = list(map(pack, hashed_forms(distinct)))
        data += b"".join(packed)
        sizes[start : start + CHUNK_ROWS] = list(map(len, packed))
    return "m", buffers_of(taken(binary_of(offsets_of(sizes), data), ids)), b""
