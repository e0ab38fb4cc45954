"""The table that user code receives. It hides which Arrow library ringreduce uses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import TYPE_CHECKING, Any

from mapreduce.records.columns import require_arrow

_CONVERT = "convert it first, without a copy: pyarrow.table(table) or polars.DataFrame(table)"


class Table:
    """Immutable rows in Arrow format, offered through the Arrow PyCapsule interface.

    Pass it to `pyarrow.table`, `polars.DataFrame`, `pandas.DataFrame.from_arrow` or `duckdb.from_arrow`.
    """

    __slots__ = ("_table",)

    def __init__(self, table: Any) -> None:
        self._table = table

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._table.__arrow_c_stream__(requested_schema)

    def __arrow_c_schema__(self) -> object:
        return self._table.schema.__arrow_c_schema__()

    def __len__(self) -> int:
        return len(self._table)

    def __repr__(self) -> str:
        columns = ", ".join(f"{field.name}: {field.type}" for field in self._table.schema)
        return f"<Table of {len(self):,} row{'s' if len(self) != 1 else ''}: {columns or 'no columns'}>"

    if not TYPE_CHECKING:  # type checkers should still report unknown attributes

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"a mapreduce.Table has no attribute {name!r}; {_CONVERT}")

        def __getitem__(self, name: object) -> Any:
            raise TypeError(f"a mapreduce.Table cannot be indexed or iterated; {_CONVERT}")

    @property
    def num_rows(self) -> int:
        """The number of rows."""
        return len(self)

    @property
    def column_names(self) -> list[str]:
        """The names of the columns, in order."""
        return list(self._table.column_names)

    def to_pandas(self) -> Any:
        """Return a `pandas.DataFrame`. Integers among nulls are `Int64`, because floats would round them."""
        from pyarrow import types

        frame = self._table.to_pandas(integer_object_nulls=True)
        for name, column in zip(self.column_names, self._table.columns, strict=True):
            if column.null_count and types.is_integer(column.type):
                frame[name] = frame[name].astype("UInt64" if types.is_uint64(column.type) else "Int64")
        return frame

    def to_pydict(self) -> dict[str, list[Any]]:
        """Return {column: its values} as Python objects."""
        from mapreduce.records.columns.conversion import rows_of

        return rows_of(self._table).columns

    def to_pylist(self) -> list[dict[str, Any]]:
        """Return each row as {column: value}."""
        from mapreduce.records.columns.conversion import rows_of

        return rows_of(self._table).dicts()


def is_table(value: Any) -> bool:
    """Whether a value supports the Arrow PyCapsule interface."""
    return _is_table_class(type(value))


def tables_and_rows(items: Iterable[Any]) -> Iterator[tuple[bool, Iterator[Any]]]:
    """Like `groupby(items, is_table)`, but asks only where the class of the items changes."""
    for are_tables, runs in groupby(groupby(items, type), lambda run: _is_table_class(run[0])):
        yield are_tables, chain.from_iterable(map(itemgetter(1), runs))


def _is_table_class(kind: type) -> bool:
    return hasattr(kind, "__arrow_c_stream__") or hasattr(kind, "__arrow_c_array__")


def table_of_result(blocks: Iterable[tuple[int, bytes]]) -> Table:
    """Return a job's result as one table, given (codec, payload) of the blocks of its parts."""
    require_arrow("to_arrow()")
    from mapreduce.records.columns.blocks import table_of_block
    from mapreduce.records.columns.schemas import concatenated

    return Table(concatenated([table_of_block(codec, payload) for codec, payload in blocks]))
