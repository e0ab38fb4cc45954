"""Rows with named columns in plain Python: how records become rows, and rows become pairs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import fields
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, NamedTuple

from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.records import compiled
from mapreduce.records.shuffle.run_format import ROWS_CODEC
from mapreduce.records.values.columns import pack_column, short_repr, unpack_column
from mapreduce.records.values.kinds import OtherRow
from mapreduce.system.spelling import closest

Names = tuple[str, ...]
Row = dict[str, Any]
NAMES_SHOWN = 30
MAX_COLUMNS = 100_000
# Dicts whose keys are data, such as counts of words, would make a table of gaps that grows quadratically.
MAX_OPTIONAL_COLUMNS = 4096


class Rows(NamedTuple):
    """Some rows of a step's output as Python values.

    Attributes:
        columns: It maps each column's name to its values.
        key: These columns form the key when a row becomes a pair.
    """

    columns: dict[str, list[Any]]
    key: Names

    @property
    def num_rows(self) -> int:
        return len(next(iter(self.columns.values()), ()))

    def keys(self) -> list[Any]:
        """Return each row's key."""
        return zipped([self.columns[name] for name in self.key], self.num_rows)

    def values(self) -> list[Any]:
        """Return each row's value: the columns that are not in the key."""
        return zipped([one for name, one in self.columns.items() if name not in self.key], self.num_rows)

    def pairs(self) -> list[tuple[Any, Any]]:
        """Return each row as (key, value)."""
        return list(zip(self.keys(), self.values(), strict=True))

    def dicts(self) -> list[Row]:
        """Return each row as {column: value}."""
        if compiled.core and (dicts := compiled.core.rows_of_columns(self.columns, self.num_rows)):
            return dicts
        rows = zip(*self.columns.values(), strict=True)
        return [dict(zip(self.columns, row, strict=True)) for row in rows]

    def packed(self) -> bytes:
        """Return the payload of a block with `ROWS_CODEC`."""
        columns = [list(pack_column(column)) for column in self.columns.values()]
        form, data = pack_column([list(self.columns), list(self.key), columns])
        return bytes([form]) + data


def rows_of_block(codec: int, payload: bytes) -> Rows:
    """Decode a block with `ROWS_CODEC` or `ARROW_CODEC`."""
    if codec == ROWS_CODEC:
        names, key, columns = unpack_column(payload[0], memoryview(payload)[1:])
        return Rows({name: unpack_column(*one) for name, one in zip(names, columns, strict=True)}, tuple(key))
    from mapreduce.records.columns import require_arrow

    require_arrow("a result that is stored as Arrow tables")
    from mapreduce.records.columns.blocks import unpacked
    from mapreduce.records.columns.conversion import rows_of

    return rows_of(*unpacked(payload))


def columns_of_block(payload: bytes, wanted: Names) -> tuple[Names, dict[str, list[Any]]]:
    """Return the names of all columns of a block with `ROWS_CODEC`, and decode those that are wanted."""
    names, _, columns = unpack_column(payload[0], memoryview(payload)[1:])
    named = zip(names, columns, strict=True)
    return tuple(names), {name: unpack_column(*one) for name, one in named if name in wanted}


def zipped(columns: Sequence[list[Any]], count: int) -> list[Any]:
    """Return for each row None (no column), its value (one column) or a tuple (several)."""
    if not columns:
        return [None] * count
    return columns[0] if len(columns) == 1 else list(zip(*columns, strict=True))


def key_among(names: Sequence[str], key: Names) -> Names:
    """Return the key of output rows: the step's key if they have its columns, else their first column."""
    return key if key and set(key) <= set(names) else tuple(names[:1])


def row_of(record: Any) -> Row:
    """Give names to the fields of a record."""
    if isinstance(record, dict):
        return record
    if hasattr(record, "_asdict"):
        return dict(record._asdict())
    if hasattr(type(record), "__dataclass_fields__"):
        return {field.name: getattr(record, field.name) for field in fields(record)}
    if hasattr(type(record), "model_dump"):  # pydantic
        return row_of(record.model_dump())
    if isinstance(record, tuple) and len(record) == 2:
        return {"key": record[0], "value": record[1]}
    if isinstance(record, (list, tuple)):
        return {f"column_{number}": field for number, field in enumerate(record, 1)}
    return {"value": record}


def as_dicts(records: Iterable[Any], convert: Callable[[Any], Any] = row_of) -> Iterator[Any]:
    """Like `map(convert, records)`, but plain dicts pass without a call."""
    runs = groupby(records, type)
    return chain.from_iterable(some if kind is dict else map(convert, some) for kind, some in runs)


def table_row(record: Any) -> Row:
    """Like `row_of`, but a pair whose value is a dict has that dict's fields: for joins and summaries."""
    if type(record) is tuple and len(record) == 2 and isinstance(record[1], dict):
        return {"key": record[0], **record[1]}
    return row_of(record)


def rows_among_pairs(pairs: Iterable[tuple[Any, Any]], is_wrapped: bool) -> Iterator[Any]:
    """Yield the rows that the pairs of a dataset's step stand for.

    Args:
        is_wrapped: If True, each value is a row; if False, each pair is.
    """
    if is_wrapped:
        return map(itemgetter(1), pairs)
    return (pair[1].row if type(pair[1]) is OtherRow else pair for pair in pairs)


def names_of(what: str, given: Any) -> Names:
    """Return one column name, or a list of them, as a tuple.

    Raises:
        JobDefinitionError: they are not strings, or one is repeated.
    """
    names = (given,) if isinstance(given, str) else given
    if not isinstance(names, (tuple, list)) or not all(isinstance(name, str) for name in names):
        raise JobDefinitionError(f"{what}={short_repr(given)}: expected a column name or a list of names")
    if len(set(names)) < len(names):
        raise JobDefinitionError(f"{what}={short_repr(given)} names a column twice")
    return tuple(names)


def missing_column(name: str, present: Collection[str]) -> str:
    """Return the message for a column that does not exist."""
    known = list(map(str, present))
    more = ", …" if len(known) > NAMES_SHOWN else ""
    listed = ", ".join(map(repr, known[:NAMES_SHOWN])) or "none"
    hint = "; to read a table, give a reader such as reader=Csv()" if known == ["line"] else ""
    return f"no column {name!r}{closest(name, known)}; the columns are {listed}{more}{hint}"


def check_width(columns: int, widest_row: int) -> None:
    """Raise `BadValue` if dicts with so many different keys in all, and at most in one, cannot be a table."""
    if columns > MAX_COLUMNS:
        raise BadValue(f"dicts with more than {MAX_COLUMNS:,} keys cannot become columns; use lists of items")
    if columns > widest_row + MAX_OPTIONAL_COLUMNS:
        raise BadValue(
            f"dicts with more than {MAX_OPTIONAL_COLUMNS:,} different keys beyond those of the widest cannot "
            "become columns; use lists of items"
        )


def check_columns(wanted: Iterable[str], present: Collection[str]) -> None:
    """Raise `JobDefinitionError` unless all wanted columns are present."""
    for name in wanted:
        if name not in present:
            raise JobDefinitionError(missing_column(name, present))
