"""The partition of each row: that of the pair with the same key.

`mapreduce.values.keys.Partitions` defines it as XXH3 of the key in msgpack, with a Python object for each
key. Two shortcuts avoid most of these objects. Short strings are hashed a column at a time, by XXH3's
formulas for 4 to 8 and 9 to 16 bytes (xxHash, by Yann Collet). Other keys are hashed once each.
"""

from __future__ import annotations

from itertools import chain

import numpy as np
import pyarrow as pa

from mapreduce.columns.arrays import Numbers, bytes_of, is_valid, taken
from mapreduce.columns.conversion import CHUNK_ROWS, keys_of
from mapreduce.columns.ordering import group
from mapreduce.columns.rows import Names
from mapreduce.values.keys import Partitions

# The temporary arrays of this many rows stay in the processor's cache.
CACHED_ROWS = 16_000
# From this mean size on, offset included, too few strings are short to be worth picking out.
LONG_ROW_BYTES = 24
_STRING_TAG = 0xA0  # msgpack writes a short string as this plus its length, and its bytes
_LOW = (1 << 32) - 1


def partitions_of(table: pa.Table, key: Names, count: int) -> Numbers:
    """Return each row's partition."""
    keys = table.select(key)
    if keys.schema.types != [pa.string()] or keys.nbytes > LONG_ROW_BYTES * len(keys):
        return _of_values(keys, count)
    found = np.full(len(keys), -1)
    for start in range(0, len(keys), CACHED_ROWS):
        _fill_short(keys[0].slice(start, CACHED_ROWS), count, found[start:])
    others = np.flatnonzero((found < 0) | ~is_valid(keys[0]))
    found[others] = _of_values(taken(keys, others), count)
    return found


def partitions_of_rows(table: pa.Table, count: int) -> Numbers:
    """Return each whole row's partition, whatever the order of its columns, and with or without null ones."""
    (null,) = Partitions(count).of([None])
    found: Numbers = sum(partitions_of(table, (name,), count) - null for name in table.column_names) + null  # type: ignore[assignment]
    return found % count


def _of_values(keys: pa.Table, count: int) -> Numbers:
    names = tuple(keys.column_names)
    for at, field in enumerate(keys.schema):
        # In a zone's repeated hour, Python's times equal no time of another zone. Columns compare instants.
        if getattr(field.type, "tz", None):
            keys = keys.set_column(at, field.name, keys[at].cast(pa.timestamp(field.type.unit, "UTC")))
    ids, rows = group(keys, names)
    distinct = taken(keys, rows)
    chunks = (keys_of(distinct.slice(start, CHUNK_ROWS), names) for start in range(0, len(rows), CHUNK_ROWS))
    found: Numbers = np.fromiter(chain.from_iterable(map(Partitions(count).of, chunks)), np.int64)[ids]
    return found


def _fill_short(strings: pa.ChunkedArray, count: int, found: Numbers) -> None:
    """Set the partitions of the strings that take 4 to 16 bytes in msgpack."""
    offsets, data = bytes_of(strings)
    lengths = np.diff(offsets)
    data = np.concatenate((np.zeros(1, np.uint8), data, np.zeros(8, np.uint8)))  # room for the first tag
    words = np.ndarray(len(data) - 7, "<u8", data, strides=(1,))
    for least, most, digest in ((3, 7, _of_one_word), (8, 15, _of_two_words)):
        rows = np.flatnonzero((lengths >= least) & (lengths <= most))
        starts, length = offsets[rows].astype(np.int64), lengths[rows].astype(np.uint64)
        parts = [words[starts] >> 8 << 8 | _STRING_TAG | length]
        if digest is _of_two_words:
            parts.append(words[starts + lengths[rows] - 7])
        found[rows] = digest(length + 1, parts) % np.uint64(count)


def _of_one_word(size: Numbers, words: list[Numbers]) -> Numbers:
    (word,) = words
    factor = np.uint64(0x9FB21C651E98DF25)
    bits: Numbers = (word << 32 | (word >> 8 * (size - 4)) & _LOW) ^ np.uint64(0xC73AB174C5ECD5A2)
    bits ^= (bits << 49 | bits >> 15) ^ (bits << 24 | bits >> 40)
    bits *= factor
    bits ^= (bits >> 35) + size
    bits *= factor
    bits ^= bits >> 28
    return bits


def _of_two_words(size: Numbers, words: list[Numbers]) -> Numbers:
    first, last = words[0] ^ np.uint64(0x6782737BEA4239B9), words[1] ^ np.uint64(0xAF56BC3B0996523A)
    bits: Numbers = size + first.byteswap() + last + (first * last ^ _upper_product(first, last))
    bits ^= bits >> 37
    bits *= np.uint64(0x165667919E3779F9)
    bits ^= bits >> 32
    return bits


def _upper_product(left: Numbers, right: Numbers) -> Numbers:
    """Return the upper half of each 128-bit product."""
    left_high, left_low, right_high, right_low = left >> 32, left & _LOW, right >> 32, right & _LOW
    middle = left_high * right_low + (left_low * right_low >> 32)
    carry = (left_low * right_high + (middle & _LOW)) >> 32
    upper: Numbers = left_high * right_high + (middle >> 32) + carry
    return upper
