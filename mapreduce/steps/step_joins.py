"""The joins of datasets: through the shuffle, or with a small right table that every task holds.

Both give the same rows and columns. A shuffled join orders them by partition and key. A broadcast join is a
function for a mapper: left rows keep their order, and the matches of each come in the right table's order.

Shell: reads side files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import date
from itertools import chain
from typing import TYPE_CHECKING, Any, TypeVar

from mapreduce.context import task
from mapreduce.errors import BadValue, EnvironmentFailed, JobDefinitionError
from mapreduce.job import Mapper, identity
from mapreduce.plan import Split
from mapreduce.planned import PlannedStep
from mapreduce.records.columns import has_arrow
from mapreduce.records.columns.layouts import add_layout
from mapreduce.records.columns.plain_rows import (
    Names,
    Row,
    as_dicts,
    names_of,
    row_of,
    rows_among_pairs,
    rows_of_block,
    table_row,
)
from mapreduce.records.readers.rows import LookedUpRow
from mapreduce.records.shuffle.run_format import (
    ARROW_CODEC,
    ROWS_CODEC,
    RunWriter,
    decode_block,
    read_payloads,
)
from mapreduce.records.values.csv_marks import marked_class, marking
from mapreduce.steps.csv_fields import is_undeclared, spelled
from mapreduce.steps.join_columns import count_layout
from mapreduce.steps.operations import JOINS, Join
from mapreduce.steps.row_lookup import RowLookup, of_job

if TYPE_CHECKING:
    import pyarrow as pa


Columns = str | Sequence[str]
T = TypeVar("T")
BROADCAST_JOINS = ("inner", "left", "anti", "semi")
BATCH_BYTES = 1 << 20
_SAME_IN_COLUMNS = frozenset({bool, int, float, str, bytes, date})


def join_of_steps(
    left: str,
    right: str,
    on: Columns,
    *,
    right_on: Columns | None = None,
    how: str = "inner",
    mapper: Mapper | None = None,
    partitions: int | None = None,
    wrapped: Names = (),
) -> PlannedStep:
    """Return the step that joins the rows of two different steps through the shuffle; see `Join`.

    Raises:
        JobDefinitionError: the arguments make no join.
    """
    if left == right:
        raise JobDefinitionError(f"join: both tables are step {left!r}; give one of them a step of its own")
    join = _join(left, right, on, right_on, how, (*JOINS, "anti", "semi"))
    join = replace(join, wrapped=wrapped, use_arrow=has_arrow())
    return PlannedStep(
        mapper=mapper, reducer=identity, partitions=partitions, after=(left, right), operation=join
    )


def _join(left: str, right: str, on: Columns, right_on: Columns | None, how: str, allowed: Names) -> Join:
    if how not in allowed:
        hint = ", or leave out broadcast=True" if how in JOINS else ""
        raise JobDefinitionError(f"join: how={how!r}; choose from {', '.join(allowed)}{hint}")
    key = names_of("on", on)
    right_key = key if right_on is None else names_of("right_on", right_on)
    if not key or len(key) != len(right_key):
        raise JobDefinitionError("join: on and right_on must name the same number of columns, at least one")
    return Join(
        key=key,
        left=left,
        right=right,
        how={"anti": "left", "semi": "inner"}.get(how, how),
        select=(),
        of_steps=True,
        right_key=() if right_key == key else right_key,
        anti=how == "anti",
        semi=how == "semi",
    )


def write_side_file(blocks: Iterable[tuple[int, bytes]], path: str) -> None:
    """Store a job's result, given (codec, payload) of its blocks, as the right table of a `BroadcastJoin`."""
    with open(path, "wb") as file:
        writer = RunWriter(file, "broadcast")
        for codec, payload in blocks:
            writer.write_payload(codec, payload, 0)
        writer.finish()


def fits_columns(blocks: Iterable[tuple[int, bytes]], is_wrapped: bool) -> bool:
    """Whether the rows of a job's result would be the same in Arrow columns, where joins are much faster."""
    kinds: dict[Any, type] = {}
    try:
        for codec, payload in blocks:
            for name, value in chain.from_iterable(map(dict.items, _rows_in(codec, payload, is_wrapped)[1])):
                if value is not None and kinds.setdefault(name, type(value)) is not type(value):
                    return False
                if type(name) is not str or (type(value) is int and not -(1 << 63) <= value < 1 << 63):
                    return False
                if type(value) is str:
                    value.encode()
    except (BadValue, UnicodeEncodeError):  # pickles; half characters
        return False
    return _SAME_IN_COLUMNS.issuperset(kinds.values())


def _rows_in(codec: int, payload: bytes, is_wrapped: bool) -> tuple[Names, list[Row]]:
    """Return the columns that a block declares, if any, and its rows."""
    if codec in (ARROW_CODEC, ROWS_CODEC):
        rows = rows_of_block(codec, payload)
        return tuple(rows.columns), rows.dicts()
    with marking(marked_class.get() and LookedUpRow, in_copies=False):
        keys, _, values = decode_block(codec, payload)
    records = rows_among_pairs(zip(keys, values, strict=True), is_wrapped)
    return (), list(as_dicts(records, lambda record: dict(table_row(record))))  # names match exactly


class BroadcastJoin:
    """Joins rows or tables with a right table in side files, which each process loads once.

    Args:
        side_files: The side files with these names hold the right table.
        on, right_on: They name the key columns. `right_on` is needed only if the right table's names differ.
        how: It is "inner", "left", "anti" or "semi".
        reader: It reads the side files. It is None if `write_side_file` wrote them.
        upstream: The two tables come from these readers. An empty, undeclared CSV field matches nothing.
        hidden_readers: The right table comes from these CSV readers, so later steps meet their undeclared
            fields.
        is_wrapped: It describes the pairs that `write_side_file` wrote; see `rows_among_pairs`.
        label: The layouts of left rows are counted under this name; see `mapreduce.steps.join_columns`.
        filled: These columns are added, as nulls, to left rows that lack them.

    Raises:
        JobDefinitionError: the arguments make no join.
    """

    def __init__(
        self,
        side_files: Sequence[str],
        on: Columns,
        *,
        right_on: Columns | None = None,
        how: str = "inner",
        reader: Any = None,
        upstream: Sequence[Any] = (),
        is_wrapped: bool = False,
        label: str = "",
        filled: Names = (),
        hidden_readers: Sequence[Any] = (),
    ) -> None:
        self.hidden_readers = tuple(hidden_readers)
        self._is_wrapped = is_wrapped
        self._label = label
        self._filled = filled
        self._is_from_csv = any(hasattr(one, "header") for one in (*upstream, reader))
        self._join = join = _join("the left table", "the right table", on, right_on, how, BROADCAST_JOINS)
        self._side_files = tuple(side_files)
        self._reader = reader
        self._blank_keys = tuple(
            name
            for name, right_name in zip(join.key, join.right_key or join.key, strict=True)
            if all(is_undeclared((*upstream, reader), one, True) for one in (name, right_name))
        )
        self._loaded: dict[str, tuple[object, Any]] = {}

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_loaded": {}}

    def tables(self, table: Any) -> Iterator[pa.Table]:
        """Yield the joined rows of any table with the Arrow PyCapsule interface, a few MiB at a time."""
        from mapreduce.records.columns.arrays import filled_up
        from mapreduce.records.columns.conversion import tables_among
        from mapreduce.steps.lookups import TableLookup

        lookup = self._once("table", lambda: TableLookup(self._join, self._tables(), self._blank_keys))
        left = next(tables_among([table], given=getattr(table, "column_names", ())))
        left = left.rename_columns(self._spelled(left.column_names, self._join.key))
        if self._filled:
            left = filled_up(left, (*left.column_names, *self._filled))
        if left.num_columns:
            self._count(left.column_names, lookup.other_columns)
        return lookup.joined(left)

    def row(self, row: Any) -> list[Row]:
        """Return the joined rows of one row."""
        lookup = self._row_lookup()
        left = table_row(row)
        if self._is_from_csv and not all(map(left.keys().__contains__, self._join.key)):
            left = dict(zip(self._spelled(list(left), self._join.key), left.values(), strict=True))
        if self._filled:
            left = {**left, **{name: None for name in self._filled if name not in left.keys()}}  # noqa: SIM118  # exact names
        return lookup.joined(left)

    def shortcut(self) -> Callable[[Any], list[Row]]:
        """Return the compiled form of `row`, for the running attempt."""
        if self._filled and self._join.only_filters:  # `row` gives a copy, and the core the row itself
            return self.row
        return self._row_lookup().shortcut(self.row)

    def _row_lookup(self) -> RowLookup:
        return self._once("row", lambda: RowLookup(self._join, self._rows(), self._blank_keys, self._count))

    def _count(self, left: Sequence[str], right: Sequence[str]) -> None:
        """Count a layout of left rows. `right` are the right table's columns besides the key."""
        count_layout(self._label, task.counters, left, right)
        subject = f"the broadcast join on {', '.join(self._join.key)}"
        add_layout(
            task.counters, f"{task.step} {self._side_files}", subject, "fields", sorted(map(str, left))
        )

    def _spelled(self, names: Sequence[str], key: Names) -> list[str]:
        """Return column names with the join's spelling of those in a CSV header."""
        return list(spelled(names, key) if self._is_from_csv else names)

    def _once(self, form: str, load: Callable[[], T]) -> T:
        """Keep the right table for as long as the tasks have the same side files."""
        files = [task.side_file(name) for name in self._side_files]
        known = self._loaded.get(form)
        if known is None or known[0] != (task._directory, files):
            self._loaded.pop(form, None)
            try:
                known = self._loaded[form] = (task._directory, files), load()
            except MemoryError:
                raise EnvironmentFailed(
                    "join: the right table does not fit in memory; leave out broadcast=, or raise --memory"
                ) from None
            except Exception as error:
                raise of_job(error) from error.__cause__
        found: T = known[1]
        return found

    def _splits(self) -> Iterator[Split]:
        return (Split(path=task.side_file(name), name=name) for name in self._side_files)

    def _blocks(self) -> Iterator[tuple[int, bytes]]:
        for split in self._splits():
            with open(split.path, "rb") as file:
                yield from read_payloads(file, 0, os.path.getsize(split.path))

    def _tables(self) -> list[pa.Table]:
        key = self._join.right_key or self._join.key
        return [one.rename_columns(self._spelled(one.column_names, key)) for one in self._tables_as_read()]

    def _tables_as_read(self) -> Iterator[pa.Table]:
        from mapreduce.records.columns.blocks import table_of_block
        from mapreduce.records.columns.conversion import columns_of, table_of_values
        from mapreduce.records.columns.table_reading import TableBatch, TableReader

        if self._reader is not None:
            reader = TableReader(self._reader)
            for split in self._splits():
                for some in reader.batches(split, BATCH_BYTES):
                    yield some.table if isinstance(some, TableBatch) else reader.convert(some.records)
            return
        for codec, payload in self._blocks():
            if codec in (ARROW_CODEC, ROWS_CODEC):
                yield table_of_block(codec, payload)
            else:
                yield table_of_values(columns_of(_rows_in(codec, payload, self._is_wrapped)[1]))

    def _rows(self) -> Iterator[tuple[Names, list[Row]]]:
        """Yield the columns that the input declares, if any, and some rows."""
        for names, rows in self._rows_as_read():
            if (renamed := tuple(self._spelled(names, self._join.right_key or self._join.key))) != names:
                rows = [dict(zip(renamed, row.values(), strict=True)) for row in rows]
            yield renamed, rows

    def _rows_as_read(self) -> Iterator[tuple[Names, list[Row]]]:
        if self._reader is not None:
            for split in self._splits():
                for some in self._reader.batches(split, BATCH_BYTES):
                    yield tuple(getattr(some, "columns", None) or ()), list(map(row_of, some.records))
            return
        yield from (_rows_in(*block, self._is_wrapped) for block in self._blocks())
