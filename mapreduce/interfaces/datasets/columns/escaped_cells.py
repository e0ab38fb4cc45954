"""Keeps the cells of a CSV output as they are, when a job reads that output and writes it back.

The writer puts an apostrophe before a formula, also if it has one (`mapreduce.records.outputs.cells`), and no
reader removes it. So such a job first takes away the one that the writer will add."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from mapreduce.records.columns.plain_rows import row_of
from mapreduce.records.outputs.cells import unescaped

__all__ = ["Unescaped"]


@dataclass(frozen=True, slots=True)
class Unescaped:
    """Unescapes the names and values of a row, or with `in_folders` those of a pair (folder, row)."""

    in_folders: bool

    def __call__(self, record: Any) -> Any:
        return (record[0], _row(record[1])) if self.in_folders else _row(record)

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import compute

        table = pa.table(given)
        for at, field in enumerate(table.schema):
            if field.type == pa.string() and compute().any(compute().starts_with(table[at], "'")).as_py():
                table = table.set_column(
                    at, field, pa.array(map(unescaped, table[at].to_pylist()), field.type)
                )
        return table.rename_columns(_names(table.column_names))


def _row(record: Any) -> Any:
    if type(record) in (tuple, list):
        return type(record)(map(unescaped, record))
    if type(record) is str:
        return unescaped(record)
    row = row_of(record)
    if all(unescaped(cell) is cell for cell in (*row, *row.values())):
        return record
    return dict(zip(_names(row.keys()), map(unescaped, row.values()), strict=True))


def _names(names: Collection[Any]) -> list[Any]:
    changed = list(map(unescaped, names))
    return changed if len(set(changed)) == len(names) else list(names)  # two columns must not become one
