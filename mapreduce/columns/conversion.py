"""Tables to Python values and back."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain, groupby
from typing import Any

import pyarrow as pa
from pyarrow import types

from mapreduce.columns.arrays import offsets_of, table_of
from mapreduce.columns.rows import Names, Rows, row_of, zipped
from mapreduce.columns.schemas import imported
from mapreduce.columns.table import is_table
from mapreduce.errors import BadValue
from mapreduce.values.columns import short_repr
from mapreduce.values.json_text import plain_of, text_of
from mapreduce.values.keeping import keep
from mapreduce.values.sizes import chunks

CHUNK_ROWS = 4096
MAX_COLUMNS = 4096
ARROW_TYPES: Mapping[type, pa.DataType] = {
    str: pa.string(),
    int: pa.int64(),
    float: pa.float64(),
    bool: pa.bool_(),
    date: pa.date32(),
    datetime: pa.timestamp("us"),
}
_KNOWN = frozenset({*ARROW_TYPES, bytes, time, timedelta, Decimal, list, dict, type(None)})


def values_of(column: Any, *, exact: bool = True) -> list[Any]:
    """Return a column's values as Python objects, the same with and without pandas installed.

    Raises:
        BadValue: Python cannot represent a value. If `exact` is false, nanoseconds are cut off instead.
    """
    kind = _in_microseconds(column.type)
    try:
        values: list[Any] = (column if kind == column.type else column.cast(kind, safe=exact)).to_pylist()
    except (ValueError, OverflowError) as error:
        raise BadValue(
            f"a value of type {column.type} has no Python equivalent ({error}); "
            'cast it in a @batch("arrow") mapper, or write Parquet'
        ) from None
    return values


def _in_microseconds(kind: pa.DataType) -> pa.DataType:
    if types.is_list(kind):
        return pa.list_(_in_microseconds(kind.value_type))
    if types.is_struct(kind):
        return pa.struct([(field.name, _in_microseconds(field.type)) for field in kind])
    if getattr(kind, "unit", "") != "ns":
        return kind
    if types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz)
    return pa.duration("us") if types.is_duration(kind) else pa.time64("us")


def rows_of(table: pa.Table, key: Names = ()) -> Rows:
    """Return a table as Python values."""
    return Rows(dict(zip(table.column_names, map(values_of, table.columns), strict=True)), key)


def rows_in_chunks(table: pa.Table, key: Names = ()) -> Iterator[Rows]:
    """Like `rows_of`, some rows at a time: Python values take ten times the memory."""
    return (rows_of(table.slice(start, CHUNK_ROWS), key) for start in range(0, len(table), CHUNK_ROWS))


def keys_of(table: pa.Table, key: Names) -> list[Any]:
    """Return the keys by which rows are partitioned."""
    return zipped([values_of(table[name], exact=False) for name in key], len(table))


def table_of_values(columns: Mapping[str, list[Any]], exact: Container[str] = ()) -> pa.Table:
    """Return Python values as a table. Integers among floats become floats, except in `exact` columns.

    Raises:
        BadValue: the values of a column have no common type.
    """
    return table_of({name: _array(name, values, name in exact) for name, values in columns.items()})


def columns_of(records: Iterable[Any]) -> dict[str, list[Any]]:
    """Return the fields of records by name, with None where a record lacks one."""
    rows = list(map(row_of, records))
    names = dict.fromkeys(chain.from_iterable(rows))
    if len(names) > MAX_COLUMNS:
        raise BadValue(
            f"dicts with more than {MAX_COLUMNS:,} different keys cannot become columns; use lists of items"
        )
    columns = {text_of(name): [dict.get(row, name) for row in rows] for name in names}
    if len(columns) < len(names):
        raise BadValue(f"two of the dict keys {short_repr(list(names))} give the same column name")
    return columns


def tables_among(results: Iterable[Any], key: Names = ()) -> Iterator[pa.Table]:
    """Return what user code yields as tables: tables themselves, dicts, or pairs."""
    for are_tables, some in groupby(results, is_table):
        if are_tables:
            yield from map(imported, some)
        else:
            for chunk in chunks(map(keep, some), CHUNK_ROWS):
                yield table_of_values(columns_of(chunk), key)


def _array(name: str, values: list[Any], exact: bool) -> pa.Array:
    """Check types level by level: pyarrow would turn strings into bytes and datetimes into dates."""
    try:
        if not _KNOWN.issuperset(map(type, values)):
            values = list(map(_known, values))
        kinds = set(map(type, values)) - {type(None)}
        if len(kinds) > 1 and (exact or kinds != {int, float}):
            raise TypeError(f"it mixes {' and '.join(sorted(kind.__name__ for kind in kinds))}")
        if kinds == {datetime} and len({one.tzinfo is None for one in values if one is not None}) > 1:
            raise TypeError("it mixes times with and without a time zone")
        if kinds == {datetime} and next(filter(None, values)).tzinfo is not None:
            return pa.array(values, pa.timestamp("us", "UTC"))
        if kinds not in ({list}, {dict}):
            return pa.array(values)
    except OverflowError:
        raise BadValue(f"column {name!r} has an integer that does not fit in 64 bits") from None
    except (TypeError, ValueError) as error:
        raise BadValue(f"column {name!r} has no Arrow type: {error}; convert its values") from None
    is_null = pa.array([value is None for value in values])
    if kinds == {list}:
        items = _array(name, list(chain.from_iterable(filter(None, values))), exact)
        lengths: Any = [len(value or ()) for value in values]
        return pa.ListArray.from_arrays(pa.array(offsets_of(lengths), pa.int32()), items, mask=is_null)
    fields = columns_of(value or {} for value in values)
    arrays = [_array(f"{name}.{field}", column, exact) for field, column in fields.items()]
    return (
        pa.StructArray.from_arrays(arrays, names=list(fields), mask=is_null) if arrays else pa.array(values)
    )


def _known(value: Any) -> Any:
    """Return a value of a type that Arrow knows. Tuples become structs, as their fields differ in type."""
    if type(value) in _KNOWN:
        return value
    if isinstance(value, tuple):
        names = getattr(value, "_fields", None) or [f"_{number + 1}" for number in range(len(value))]
        return dict(zip(names, value, strict=True))
    return plain_of(value)
