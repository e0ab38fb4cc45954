"""Makes the functions that read a row's columns, where a method of `Dataset` is given column names.

A field of JSON may be optional, and is then None. But a name that no row has is a typo, and no task sees all
rows. So the client asks its sample. If that lacks the name and is not all of the input, the tasks refuse a
name that is close to one of the row's, and warn of any other.

Shell: may sample files, and warns.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from mapreduce.interfaces.datasets.columns.known import columns_of, origins_of
from mapreduce.interfaces.datasets.logical.nodes import Node, Read
from mapreduce.records.columns.plain_rows import Names, Row, check_columns, missing_column, table_row
from mapreduce.records.columns.table import Table
from mapreduce.records.inputs.names import is_remote
from mapreduce.records.readers.rows import Row as CsvRow
from mapreduce.system.spelling import closest
from mapreduce.system.warning_lines import warn

if TYPE_CHECKING:
    import pyarrow as pa


@dataclass(frozen=True, slots=True)
class OptionalFields:
    """The named fields that a row may lack: those that a sample has `seen`, and those it may have missed."""

    seen: Names = ()
    unseen: Names = ()

    def __call__(self, row: Row) -> Row:
        """Return the row with None for these fields, or raise `JobDefinitionError` for a likely typo."""
        if not isinstance(row, dict):
            return row
        absent = [name for name in (*self.seen, *self.unseen) if name not in row]
        for name in absent:
            if name in self.unseen:
                _check_unseen(name, tuple(map(str, row)))
        return {**row, **dict.fromkeys(absent)} if absent else row


@dataclass(frozen=True, slots=True)
class Narrowed:
    """Drops the other columns of a row that has all of these. Later verbs deal with any other row."""

    names: Names

    def __call__(self, row: Any) -> Any:
        exact = dict(row) if type(row) is CsvRow else row  # a CSV row forgives other spellings
        if type(exact) is not dict:
            return row
        try:
            return {name: exact[name] for name in self.names}
        except KeyError:
            return row

    def of_table(self, given: Table) -> pa.Table:
        """The same for a table."""
        from mapreduce.records.columns.schemas import imported

        table = imported(given)
        has_each_once = all(table.schema.get_field_index(name) >= 0 for name in self.names)
        return table.select(self.names) if has_each_once else table


@lru_cache(maxsize=256)
def _check_unseen(name: str, fields: Names) -> None:
    if closest(name, fields):
        check_columns([name], fields)
    warn(
        f"field {name!r} is None in the rows that lack it, and no sample has shown it; if it is spelt right, "
        "name it in read_json(columns=…)"
    )


def optional_fields(node: Node, names: Names) -> OptionalFields | None:
    """Return which of these columns the rows of a node may lack, because they come from `read_json`."""
    origins = origins_of(node) if names else []
    samples = [columns_of(one) for one in origins if isinstance(one, Read) and one.has_optional_fields]
    if not samples:
        return None
    seen = tuple(name for name in names if any(sample and name in sample.types for sample in samples))
    is_complete = all(sample and sample.is_complete for sample in samples)
    return OptionalFields(seen, () if is_complete else tuple(name for name in names if name not in seen))


def warn_of_misspelt_fields(node: Node, names: Names) -> None:
    """Warn of likely typos, for a verb that reads JSON files itself and would fail only after all rows."""
    if not (names and isinstance(node, Read) and node.has_optional_fields):
        return
    if any(map(is_remote, node.inputs.paths)):  # a hint is not worth a download
        return
    sample = columns_of(node)
    if sample is None or sample.is_complete:  # a job on so few rows fails at once
        return
    known = [*sample.types, *node.folder_names]
    for name in names:
        if name not in known and closest(name, known):
            warn(
                f"the rows that read_json has sampled have {missing_column(name, known)}. If no row has it, "
                "the job will fail"
            )


def row_selector(names: Names, optional: OptionalFields | None) -> Callable[[object], Row]:
    """Return a function that gives these columns of a row."""

    def select(record: object) -> Row:
        row = table_row(record)
        if optional is not None:
            row = optional(row)
        check_columns(names, row)
        return {name: row[name] for name in names}

    return select


def table_selector(names: Names, *, forgives_spelling: bool) -> Callable[[Table], pa.Table]:
    """Return the same for a table."""

    def select(given: Table) -> pa.Table:
        from mapreduce.records.columns.schemas import imported
        from mapreduce.steps.csv_fields import spelled

        table = imported(given)
        if not table.num_columns:
            return table
        if forgives_spelling:
            table = table.rename_columns(spelled(table.column_names, names))
        check_columns(names, dict.fromkeys(table.column_names))
        return table.select(names)

    return select


def key_function(
    names: Names, optional: OptionalFields | None, *, is_single: bool
) -> Callable[[object], object]:
    """Return a function that gives a row's values in these columns: a tuple, or the only one."""
    select = row_selector(names, optional)

    def key(record: object) -> object:
        values = tuple(select(record).values())
        return values[0] if is_single else values

    return key
