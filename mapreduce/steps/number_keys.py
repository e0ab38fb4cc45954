"""Converts the keys of a join to the other table's kind of number, such as floats to integers.

No type holds both all integers and all floats. But a join needs none: a key that has no equal in the other
table's type matches nothing there.
"""

from __future__ import annotations

from contextlib import suppress
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records.columns.arrays import array_of, contiguous, dtype_of, is_valid, numbers


def equals_in(kind: pa.DataType, column: Any) -> pa.Array:
    """Return for each number the one of this type that equals it exactly, or null if there is none."""
    array = contiguous(column)
    both = (kind, array.type)
    has_integers = any(map(types.is_integer, both))
    if has_integers and any(map(types.is_floating, both)):
        return _between_integers_and_floats(kind, array)
    if has_integers and any(map(types.is_decimal, both)):
        with suppress(pa.ArrowInvalid):  # some value does not fit
            return array.cast(pa.decimal256(76, getattr(array.type, "scale", 0))).cast(kind)
    encoded = array.dictionary_encode()
    return pa.array([_equal_in(kind, one) for one in encoded.dictionary.to_pylist()], kind).take(
        encoded.indices
    )


def _between_integers_and_floats(kind: pa.DataType, array: pa.Array) -> pa.Array:
    given = numbers(array, dtype_of(array.type))
    with np.errstate(invalid="ignore"):  # what is out of range gives any integer
        converted = given.astype(dtype_of(kind))
        integers, floats = (converted, given) if types.is_integer(kind) else (given, converted)
        limits = np.iinfo(integers.dtype)
        is_in_range = (floats >= float(limits.min)) & (floats < float(limits.max + 1))
        is_equal = (floats.astype(integers.dtype) == integers) & (integers.astype(floats.dtype) == floats)
    return array_of(converted, is_in_range & is_equal & is_valid(array))


def _equal_in(kind: pa.DataType, number: Any) -> Any:
    convert: Any = bool if types.is_boolean(kind) else int if types.is_integer(kind) else float
    try:
        found = pa.scalar(Decimal(number) if types.is_decimal(kind) else convert(number), kind).as_py()
    except (ValueError, TypeError, OverflowError):  # the type has too few digits, or no infinity
        return None
    return found if found == number else None
