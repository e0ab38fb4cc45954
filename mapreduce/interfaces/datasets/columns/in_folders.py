"""Gives the rows of CSV and JSON files the columns that their folders name, as in `sales/year=2026/`.

They are added by the first function of the step that reads the files. With `folder_columns=False` they come
only if the program asks for one: in the reader's options, or by naming it in a verb.

Shell: reads the running task's file name.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from mapreduce.context import task
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.readers.folders import folder_values


@dataclass(frozen=True, slots=True, eq=False)
class FolderColumns:
    """Adds the folders' columns to a row. A field of the file wins over a folder of the same name.

    Attributes:
        names: The sampled folders name these columns. A file outside such a folder gets None.
        columns, types: They are the reader's options. The reader gives None for a column that they name and
            the file lacks.
    """

    names: Names
    columns: Names | None
    types: Mapping[str, type]

    def __call__(self, row: Any) -> Any:
        if isinstance(row, dict):
            for name, value in _values(self, task.input_path).items():
                if name not in row.keys() or (row[name] is None and self._is_declared(name)):  # noqa: SIM118  # a CSV row's `in` forgives spelling
                    row[name] = value
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        from mapreduce.records.columns.conversion import with_constants

        table = pa.table(given)
        if not table.num_columns:
            return table
        values = _values(self, task.input_path)
        for name, value in values.items():
            at = table.schema.get_field_index(name)
            if at >= 0 and value is not None and self._is_declared(name):
                constant = pa.repeat(value, len(table))
                table = table.set_column(
                    at, name, constant if table[at].null_count == len(table) else table[at]
                )
        return with_constants(table, values)

    def _is_declared(self, name: str) -> bool:
        return self.columns is not None or name in self.types


@lru_cache(maxsize=16)
def _values(adding: FolderColumns, input_name: str) -> dict[str, Any]:
    selected = [name for name in adding.names if adding.columns is None or name in adding.columns]
    return dict.fromkeys(selected) | folder_values(input_name, adding.columns, adding.types)
