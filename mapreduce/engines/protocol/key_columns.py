"""Keeps sampled keys and borders within the size that a message may hold.

Any borders give a right sort. Fewer of them only make some parts larger, and leave the last ones empty.
"""

from __future__ import annotations

from mapreduce.packing.specs.spec import MAX_COLUMN_BYTES, PackedColumn
from mapreduce.records.values.columns import pack_column, unpack_column


def thinned(keys: PackedColumn, most_bytes: int = MAX_COLUMN_BYTES) -> PackedColumn:
    """Leave out every other key until the rest fits."""
    while len(keys.data) > most_bytes:  # ends: an empty column fits
        form, data = pack_column(unpack_column(keys.form, keys.data)[1::2])
        keys = PackedColumn(form=form, data=data)
    return keys
