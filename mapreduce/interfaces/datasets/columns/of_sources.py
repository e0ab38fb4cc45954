"""The columns that a reader or some items are known to have.

Shell: reads the footers of Parquet files.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from mapreduce.interfaces.datasets.columns.known import UNKNOWN, Columns, columns_of_rows
from mapreduce.records import readers

SAMPLED_ITEMS = 1_000


def columns_of_items(values: Sequence[Any]) -> Columns | None:
    """Return the fields of the first items, if those are dicts."""
    first = values[:SAMPLED_ITEMS]
    if not first or not all(isinstance(value, dict) for value in first):
        return None
    return columns_of_rows(first, is_complete=len(first) == len(values))


def columns_of_reader(reader: Any, paths: Sequence[str]) -> Columns | None:
    """Return the columns that a reader has settled or declares, or those of its Parquet files."""
    if type(reader) is readers.Parquet:
        from mapreduce.interfaces.datasets.columns.of_parquet import columns_of_parquet

        return columns_of_parquet(reader, paths)
    if not isinstance(reader, readers.Csv | readers.JsonLines | readers.Json):
        return None
    types = {name: kind.__name__ for name, kind in (getattr(reader, "types", None) or {}).items()}
    if names := getattr(reader, "columns", None):
        undeclared = "str" if isinstance(reader, readers.Csv) else UNKNOWN
        return Columns({name: types.get(name, undeclared) for name in names})
    return Columns(types) if types and getattr(reader, "inferred", None) is not None else None
