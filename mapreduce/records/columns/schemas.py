"""One schema for tables that come from different libraries, files and splits.

Libraries lay out the same values differently, so every table is first cast to one layout per type. Tables
of one step may still differ. Their common schema has every column, in order of first appearance, with a type
that holds all its values.

pandas marks a gap in any column with NaN, so a table with only such gaps has floats there. Floats therefore
give way to any type but integers, and `conformed` checks that they were all NaN.

A *blank* column has no values: its table has no rows, or only nulls there. Its type counts like any other, so
that no filter changes the type of a result. It gives way only to values that it does not mix with. A schema
marks such columns in their fields' metadata (`marked_schema`), which outputs never have. A column without a
declared type has Arrow's type null, and takes any type.

In a key, equal numbers are one, so bools mix with other numbers too. There, a blank column of another kind
of number changes nothing.

Integers beyond 2**53 do not mix with floats, so blank floats give way to them. For a shuffle, see
"large integers" in `shuffle`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Any

import pyarrow as pa
from pyarrow import types

from mapreduce.errors import BadValue, Cause
from mapreduce.records.columns.arrays import comparable, compute, dtype_of, is_valid, is_wide, numbers
from mapreduce.records.columns.casting import cast
from mapreduce.records.columns.categories import drop_order
from mapreduce.records.columns.plain_rows import Names
from mapreduce.system.warning_lines import warn

MAX_EXACT_INTEGER = 1 << 53  # Arrow casts no larger one to a float
GUESSED = pa.struct([("#ringreduce.guessed", pa.float64())])  # takes any other type; see `parquet_guesses`
MERE_NUMBER = "#stored number of "  # it begins the only field of a struct, which no row can hold
_ENCODED = pa.dictionary(pa.int32(), pa.string())
_BLANK = {b"ringreduce.blank": b""}
_USUAL_IDS = frozenset(kind.id for kind in (pa.int64(), pa.float64(), pa.string()))


def imported(given: Any, encoded: Names = ()) -> pa.Table:
    """Return an object that supports the Arrow PyCapsule interface as a table in the standard layout.

    Those of the `encoded` columns that are dictionaries of strings stay so.

    Raises:
        BadValue: it is a single column, or has two columns of one name.
    """
    if isinstance(given, pa.Table):
        table = given
    else:
        try:
            source = given if hasattr(given, "__arrow_c_stream__") else pa.record_batch(given)
            stream = pa.RecordBatchReader.from_stream(source)
        except pa.ArrowInvalid as error:
            raise BadValue(f"expected a table, got a {type(given).__name__}: {error}") from None
        table = stream.read_all()
    names = table.column_names
    if len(set(names)) < len(names):
        raise BadValue(f"a table has two columns named {max(names, key=names.count)!r}; rename one")
    for at, field in enumerate(table.schema):
        if getattr(field.type, "ordered", False):
            for chunk in table[at].chunks:
                drop_order(field.name, chunk.dictionary.to_pylist())
        elif (extension := _extension_of(field)) and types.is_integer(_stored(field.type)):
            table = table.set_column(at, field.name, _as_mere_numbers(table[at], extension))
    staying = set(encoded)
    kinds = [
        one.type if one.name in staying and one.type == _ENCODED else _type_of(one) for one in table.schema
    ]
    return conformed(table, pa.schema(zip(names, kinds, strict=True)))


def _extension_of(field: pa.Field) -> str:
    """Arrow knows an extension type only in a process that has registered it; elsewhere it is metadata."""
    if isinstance(field.type, pa.BaseExtensionType):
        return str(field.type.extension_name) if field.type.extension_name.startswith("pandas.") else ""
    return str((field.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace"))


def _stored(kind: pa.DataType) -> pa.DataType:
    return getattr(kind, "storage_type", kind)


def _as_mere_numbers(column: pa.ChunkedArray, extension: str) -> pa.StructArray:
    """Wrap the numbers that stand for values such as months, so that nobody takes them for those values."""
    stored = column.cast(_stored(column.type)).combine_chunks()
    return pa.StructArray.from_arrays([stored], [MERE_NUMBER + extension], mask=stored.is_null())


def _type_of(field: pa.Field) -> pa.DataType:
    if extension := _extension_of(field):
        warn(
            f"column {field.name!r} has the type {extension}, of which rows and outputs may keep only what "
            "is stored; convert it first, as with astype(str)"
        )
    return _standard(field.type)


def _standard(kind: pa.DataType) -> pa.DataType:
    if kind.id in _USUAL_IDS:  # a wide table has thousands
        return kind
    if types.is_large_string(kind) or types.is_string_view(kind):
        return pa.string()
    if types.is_large_binary(kind) or types.is_binary_view(kind):
        return pa.binary()
    if types.is_dictionary(kind):
        return _standard(kind.value_type)
    if types.is_list(kind) or types.is_large_list(kind):
        return pa.list_(_type_of(kind.value_field))
    if types.is_struct(kind):
        return pa.struct([(field.name, _type_of(field)) for field in kind])
    if types.is_decimal(kind) and kind.bit_width < 128:
        return pa.decimal128(kind.precision, kind.scale)
    return pa.float32() if types.is_float16(kind) else kind


def blank_columns(table: pa.Table) -> set[str]:
    """Return the columns that have a type, but no values."""
    rows = len(table)
    columns = zip(table.column_names, table.columns, strict=True)
    return {name for name, column in columns if column.null_count == rows and not types.is_null(column.type)}


def with_marks(schema: pa.Schema, blank: Collection[str]) -> pa.Schema:
    """Return a schema in which these columns are marked as blank."""
    if not blank:
        return schema
    return pa.schema([field.with_metadata(_BLANK) if field.name in blank else field for field in schema])


def marked_schema(table: pa.Table) -> pa.Schema:
    """Return a table's schema, with marks on its blank columns."""
    return with_marks(table.schema, blank_columns(table))


def without_marks(schema: pa.Schema) -> pa.Schema:
    """Return only the names and types."""
    return pa.schema(zip(schema.names, schema.types, strict=True))


def is_blank(field: pa.Field) -> bool:
    """Whether a column is known to have no values."""
    return bool(field.metadata == _BLANK or types.is_null(field.type))


def unified(schemas: Iterable[pa.Schema], key: Names = (), large: Collection[str] = ()) -> pa.Schema:
    """Return the common schema. A column keeps its mark if it is blank in all of them.

    Blank floats do not count in the `large` columns, which `beyond_floats` has found in any of the tables.

    Raises:
        BadValue: a column has types that do not mix.
    """
    kinds: dict[str, pa.DataType] = {}
    filled: set[str] = set()
    last = None
    for schema in schemas:
        if last is not None and schema.equals(last, check_metadata=True):
            continue
        last = schema
        for field in schema:
            name = field.name
            known = kinds.get(name, field.type)
            if name in large and is_blank(field) and types.is_floating(field.type):
                kinds.setdefault(name, pa.null())
            elif is_blank(field):
                kinds[name] = _with_blank(known, field.type, known if name in filled else None, name in key)
            elif name in filled:
                kinds[name] = _common(name, known, field.type, name in key)
            else:
                kinds[name] = _with_blank(known, field.type, field.type, name in key)
                filled.add(name)
    blank = {name for name, kind in kinds.items() if name not in filled and not types.is_null(kind)}
    return with_marks(pa.schema(list(kinds.items())), blank)


def _with_blank(
    one: pa.DataType, other: pa.DataType, of_values: pa.DataType | None, is_key: bool
) -> pa.DataType:
    """Return the type of two columns, of which at most one has values. A blank one can only widen it."""
    if is_key and of_values is not None and _family(one) != _family(other):
        return of_values
    try:
        common = _common("", one, other, False)
    except BadValue:
        return one if of_values is None else of_values
    if of_values is not None and _must_be_gaps(of_values, common):  # floats need not be NaN here
        return of_values
    return common


def _common(name: str, one: pa.DataType, other: pa.DataType, is_key: bool) -> pa.DataType:
    if one == other or types.is_null(other):
        return one
    if types.is_null(one) or one == GUESSED:
        return other
    if other == GUESSED:
        return one
    families = {_family(one), _family(other)}
    if is_key and pa.bool_() in (one, other) and is_number(one) and is_number(other):
        return other if types.is_boolean(one) else one
    if families == {"integer", "floating"}:
        return pa.float64()
    if "floating" in families and len(families) == 2 and not is_key:
        return other if types.is_floating(one) else one
    if families == {"integer", "decimal"}:
        return _common(name, one if types.is_decimal(one) else other, pa.decimal128(20, 0), is_key)
    if types.is_timestamp(one) and types.is_timestamp(other) and one.tz and other.tz and one.tz != other.tz:
        one, other = pa.timestamp(one.unit, "UTC"), pa.timestamp(other.unit, "UTC")
    if len(families) == 1:
        try:
            both = [pa.schema([(name, one)]), pa.schema([(name, other)])]
            return pa.unify_schemas(both, promote_options="permissive").types[0]
        except (pa.ArrowInvalid, pa.ArrowTypeError):
            pass  # reported below
    raise _mixed(name, one, other)


def _mixed(name: str, one: pa.DataType, other: pa.DataType) -> BadValue:
    column = re.sub(r"^#(\d+|left|right)\.", "", name)  # as ready-made steps call it in their shuffle
    origin = " (rows that are no dicts go into this column)" if column == "value" else ""
    return BadValue(
        f"column {column!r} is {one} in some rows and {other} in others{origin}; "
        "give it one type, with a cast in a mapper, or with types= of Csv or JsonLines"
    ).because(Cause.MIXED_TYPES)


def with_unsigned(schema: pa.Schema, names: Iterable[str]) -> pa.Schema:
    """Return a common schema in which these integer columns are uint64; see `beyond_int64`."""
    for name in names:
        if types.is_integer(schema.field(name).type):
            schema = schema.set(schema.get_field_index(name), pa.field(name, pa.uint64()))
    return schema


def beyond_int64(table: pa.Table) -> list[str]:
    """Return the columns with values that only uint64 holds. Among others, `unified` chooses int64."""
    unsigned = [field.name for field in table.schema if types.is_uint64(field.type)]
    return [name for name in unsigned if (compute().max(table[name]).as_py() or 0) >= 1 << 63]


def beyond_floats(table: pa.Table) -> list[str]:
    """Return the columns with integers that are too large to become floats."""
    named = list(zip(table.column_names, table.columns, table.schema.types, strict=True))
    kinds = [pa.int64(), pa.uint64()]
    if is_wide(table.num_columns, len(table)):  # usually there is none, which one look at all columns shows
        signed = [chunk for _, column, kind in named if kind == kinds[0] for chunk in column.chunks]
        if not _has_large_integers(pa.chunked_array(signed, pa.int64())):
            kinds.remove(pa.int64())
    return [name for name, column, kind in named if kind in kinds and _has_large_integers(column)]


def _has_large_integers(column: pa.ChunkedArray) -> bool:
    values = numbers(column, dtype_of(column.type))
    values = values[is_valid(column)] if column.null_count else values
    return exceeds_floats(values.min(initial=0), values.max(initial=0))


def exceeds_floats(least: int, greatest: int) -> bool:
    """Whether a range has integers that are too large to become floats."""
    return max(-int(least), int(greatest)) > MAX_EXACT_INTEGER


def is_number(kind: pa.DataType) -> bool:
    """Whether the values of a type are numbers in Python, as bools are."""
    return types.is_boolean(kind) or _family(kind) in ("integer", "floating", "decimal")


def are_unlike_numbers(one: pa.DataType, other: pa.DataType) -> bool:
    """Whether two types are different ones of bools, integers, floats and decimals."""
    return is_number(one) and is_number(other) and _family(one) != _family(other)


def _family(kind: pa.DataType) -> str:
    families = ("integer", "floating", "decimal", "string")
    return next((family for family in families if getattr(types, f"is_{family}")(kind)), "other")


def conformed(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """Cast a table to a schema; columns that it lacks are null.

    Raises:
        BadValue: a value would change.
    """
    if table.schema.equals(schema, check_metadata=True):
        return table
    present = set(table.column_names)
    columns = []
    # Neighbours of one type share their nulls: in a join, half of all columns are missing.
    nulls = pa.nulls(len(table))
    for name, kind in zip(schema.names, schema.types, strict=True):
        column = table.column(name) if name in present else None
        if column is None or types.is_null(column.type):
            if not nulls.type.equals(kind, check_metadata=True):
                nulls = pa.nulls(len(table), kind)
            columns.append(nulls)
            continue
        if column.type.equals(kind, check_metadata=True):
            columns.append(column)
            continue
        if column.null_count == len(column):  # Arrow cannot cast between all types
            columns.append(pa.nulls(len(table), kind))
            continue
        if _must_be_gaps(column.type, kind):
            values = comparable(column)
            if len(column if values is None else values):
                raise _mixed(name, kind, column.type)
            columns.append(pa.nulls(len(table), kind))
            continue
        try:
            if types.is_dictionary(column.type):  # Arrow cannot decode a dictionary of string views
                column = column.cast(pa.dictionary(column.type.index_type, kind))
            if types.is_boolean(column.type) and types.is_decimal(kind):  # Arrow has no such cast
                column = column.cast(pa.int8()).cast(pa.decimal128(3, 0))
            columns.append(cast(column, kind))
        except (pa.ArrowInvalid, pa.ArrowTypeError, pa.ArrowNotImplementedError) as error:
            problem = f"column {name!r} cannot be converted to {kind}: {error}"
            raise BadValue(problem).because(Cause.MIXED_TYPES) from None
    return pa.Table.from_arrays(columns, schema=schema)


def _must_be_gaps(own: pa.DataType, common: pa.DataType) -> bool:
    """Whether numbers have given way to another type. Integers may have, as floats among other floats."""
    if types.is_floating(own):
        return _family(common) not in ("integer", "floating")
    return bool(types.is_integer(own)) and _family(common) in ("string", "other")


def empty_table(schema: pa.Schema) -> pa.Table:
    """Return a table without rows."""
    return pa.Table.from_arrays([pa.nulls(0, kind) for kind in schema.types], schema=schema)


def concatenated(tables: Sequence[pa.Table], key: Names = (), *, are_marked: bool = False) -> pa.Table:
    """Return the rows of all tables in their common schema.

    With `are_marked`, only marked columns are blank, and the result has marks too.
    """
    schemas = [table.schema for table in tables]
    if are_marked or all(schema == schemas[0] for schema in schemas):
        schema = unified(schemas, key)
    else:
        large = {name for table in tables for name in beyond_floats(table)}
        schema = without_marks(unified(map(marked_schema, tables), key, large))
    if any(table.schema != schema for table in tables):
        schema = with_unsigned(schema, [name for table in tables for name in beyond_int64(table)])
    filled = [conformed(table, schema) for table in tables if len(table)]
    return pa.concat_tables(filled) if filled else empty_table(schema)
