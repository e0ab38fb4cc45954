"""Tells whether a column can take the type that its table stores, without any value changing.

Python has one type of integer and one of float. So rows that have been through a function come back as int64
and double, whatever their files held.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records.columns.arrays import contiguous
from mapreduce.records.columns.casting import cast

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
