"""One attempt of a step that works on Arrow tables; see `mapreduce.records.columns.shuffle`.

Shell: runs user code on files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, groupby, islice, repeat
from random import Random
from typing import Any, BinaryIO

import numpy as np
import pyarrow as pa

from mapreduce.job import Job, TotalOrder
from mapreduce.plan import Split
from mapreduce.records import compiled
from mapreduce.records.columns.arrays import Numbers, filled_up, piece_bytes, resized, table_of, taken
from mapreduce.records.columns.blocks import read_tables, write_block
from mapreduce.records.columns.checks import writes_tables
from mapreduce.records.columns.conversion import keys_of, rows_in_chunks
from mapreduce.records.columns.encoding import encoded_tables
from mapreduce.records.columns.hashing import partitions_of, partitions_of_rows
from mapreduce.records.columns.ordering import group, with_one_zero
from mapreduce.records.columns.plain_rows import Names, key_among, names_of
from mapreduce.records.columns.reduction import CALL_BYTES, Reduction, UserReduction
from mapreduce.records.columns.schemas import empty_table
from mapreduce.records.columns.shuffle import (
    CONTINUED,
    Sorter,
    TableOutput,
    divided,
    partitions_by_borders,
    partitions_by_function,
)
from mapreduce.records.outputs.part_writing import write_encoded
from mapreduce.records.outputs.styles import PARQUET, style_of
from mapreduce.records.shuffle.heavy_keys import LEAST_IN_SAMPLE, REPORTED_KEYS, SAMPLE_KEYS, HeavyKeys
from mapreduce.records.shuffle.run_format import BLOCK_BYTES, RunWriter
from mapreduce.records.shuffle.run_ranges import Spills
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.keys import Pair
from mapreduce.steps import aggregates, joins, operations, rearranging
from mapreduce.steps.column_fields import with_csv_types
from mapreduce.steps.spilled_blocks import SpilledBlocks
from mapreduce.system.failpoints import failpoint
from mapreduce.tasks.attempts.dataset_rows import in_pieces
from mapreduce.tasks.attempts.row_attempt import RowAttempt
from mapreduce.tasks.orders import MapOrder, ReduceOrder, SampleOrder
from mapreduce.tasks.task_files import stay_one

MAX_ROUND_BYTES = 32 << 20
MAX_HELD_BYTES = 256 << 20
# The states of an aggregate are not sorted, so a map task can hold so many times as much of them.
STATE_FACTOR = 3
# Nor is its output. Each spill adds a run to every partition, so that of a usual split should fit.
HELD_FACTOR = 4
# With this much memory, a task keeps some of what it has freed.
ROOMY_BYTES = 512 << 20
# Of a task's memory, the libraries take this much before any row is read.
LIBRARY_BYTES = 128 << 20
# A map task whose files lack columns says so in a table without rows, whose column names begin with these.
_ABSENT = "#absent."
_PRESENT = "#present."

_REDUCTIONS: dict[type, Any] = {
    operations.CountDistinct: aggregates.CountDistinctColumns,
    operations.Distinct: aggregates.DistinctColumns,
    operations.Top: aggregates.TopColumns,
    operations.Rearrange: rearranging.RearrangeColumns,
    operations.Read: lambda operation: Reduction(operation.key),
}


class TableAttempt(RowAttempt):
    """An attempt whose rows are Arrow tables. It takes the arguments of `Attempt`.

    Before a reducer of pairs, rows become pairs and go through their shuffle.
    """

    def __init__(self, job: Job, *arguments: Any) -> None:
        super().__init__(job, *arguments)
        step = self._step
        # Sorting or grouping rows takes about ten times their size.
        memory_bytes = self._setup.memory_bytes
        self._held_bytes = min(MAX_HELD_BYTES, max(memory_bytes - LIBRARY_BYTES, memory_bytes // 2) // 16)
        self._writes_tables = writes_tables(step)
        self._reduction: Reduction = UserReduction(step, names_of("key", step.key))
        if isinstance(step.operation, operations.Join):
            self._reduction = joins.JoinColumns(
                step.operation, self._fields.blank_keys, self._fields.remedy, self._held_bytes, SpilledBlocks
            )
        elif isinstance(step.operation, operations.Aggregate):
            self._reduction = aggregates.AggregateColumns(step.operation, STATE_FACTOR * self._held_bytes)
        elif step.operation is not None:
            self._reduction = _REDUCTIONS[type(step.operation)](step.operation)
        if self._evolving and isinstance(step.operation, operations.Aggregate):
            aggregate = step.operation
            values = {column for _, _, column in aggregate.results}
            self._evolving.encoded = tuple(name for name in aggregate.key if name not in values)
        self._has_whole_rows = getattr(step.operation, "by_name", False)
        # Of a step behind other code: the columns that it has met. Some tables may lack those that it needs.
        is_mapped = step.after or step.mapper is not None
        is_behind = is_mapped and not isinstance(
            step.operation, operations.Join | operations.Rearrange | None
        )
        self._seen: dict[str, None] | None = {} if is_behind and not self._has_whole_rows else None
        is_own_process = self._cores is not None
        if compiled.core and is_own_process and memory_bytes >= ROOMY_BYTES:
            compiled.core.keep_freed_memory(min(MAX_HELD_BYTES, memory_bytes // 8))

    def _tables(self, split: Split) -> Iterator[pa.Table]:
        for file in self._mapped_apart(split):
            for table in self._mapped_tables(file, self._reduction.key):
                if self._join and table.num_columns and self._join.renames(file.name):
                    table = table.rename_columns(self._join.right_names(table.column_names))
                if self._step.operation is not None:
                    table = with_csv_types(table, self._fields)
                    if self._seen is not None and table.num_columns:
                        self._seen.update(dict.fromkeys(table.column_names))
                        table = filled_up(table, (*table.column_names, *self._step.operation.needed))
                    table = with_one_zero(table, self._step.operation.grouped(table.column_names))
                if table.num_columns or len(table):
                    yield self._reduction.prepare(table, file.name)

    def _key_of(self, table: pa.Table) -> Names:
        if self._step.operation is not None:
            return self._step.operation.output_key(table.column_names)
        return key_among(table.column_names, self._reduction.key)

    def _streams(self, split: Split) -> Iterator[Iterable[Pair]]:
        for table in self._tables(split):
            key = self._key_of(table)
            if isinstance(self._order, SampleOrder):
                first_keys = self._reduction.keys(
                    table.slice(0, 2 * self._all_keys if self._order.quotas else self._order.keys)
                )
                yield zip(
                    keys_of(first_keys, self._reduction.key if self._writes_tables else key), repeat(None)
                )
            else:
                yield chain.from_iterable(rows.pairs() for rows in rows_in_chunks(table, key))

    def _map(self, order: MapOrder) -> None:
        if not self._writes_tables:
            super()._map(order)
            return
        failpoint("attempt.map")
        if self._step.map_only:
            self._write_part(self._tables(order.split), order.out_path)
            return
        label = f"{self._setup.step}/{self._name}"
        spills = Spills(self._files, self._files.output, self._most_spills)
        output = TableOutput(
            self._setup.partitions, self._divide, spills, label, HELD_FACTOR * self._held_bytes
        )
        heavy = HeavyKeys()
        heavy.describe = short_repr  # the keys of tables are as the user wrote them
        rows = 0
        large: set[str] = set()

        def watched(table: pa.Table) -> pa.Table:
            """Sees rows before `min` or `top` drops some, and again if a combiner may have made others."""
            large.update(self._reduction.large_columns(table))
            return table

        def observe(table: pa.Table, counts: Numbers | None) -> None:
            nonlocal rows
            rows += len(table) if counts is None else int(counts.sum())
            if isinstance(self._step.operation, operations.Rearrange):  # its keys may be no keys of a job
                return
            key = tuple(table.column_names) if self._has_whole_rows else self._reduction.key
            heavy.observe(*_frequent_keys(table, key, counts))

        tables = _begun(self._tables(order.split))  # `distinct` of whole rows learns its key from the first
        # A user's combiner may round floats, so its rounds must not depend on memory.
        round_bytes = min(MAX_ROUND_BYTES, self._held_bytes) if self._step.combiner is None else CALL_BYTES
        for table in self._reduction.combined(map(watched, tables), round_bytes, observe):
            if table.num_columns:
                output.add(table if self._step.combiner is None else watched(table))
        output.announce_large(large)
        self._announce_absent(output)
        heavy.pairs = rows
        self._write_runs(output, self._splitter(), heavy)

    def _announce_absent(self, output: TableOutput) -> None:
        """Tell every partition which of the needed columns this task has not met."""
        seen = self._evolving.seen if self._evolving else self._seen
        if self._step.operation and seen is not None and not output.is_empty:
            self._watch_columns(seen)
            absent = [_ABSENT + name for name in self._step.operation.needed if name not in seen]
            if absent:
                names = absent + [_PRESENT + name for name in seen]
                output.announce(table_of({name: pa.nulls(0) for name in names}))

    def _divide(self, table: pa.Table) -> list[pa.Table]:
        count = self._setup.partitions
        if count == 1 and not callable(self._step.partitioner):
            return [table]
        parts = divided(table, self._partitions(self._reduction.keys(table), count), count)
        return parts[::-1] if self._reduction.descending else parts

    def _partitions(self, keys: pa.Table, count: int) -> Numbers:
        key = self._reduction.key
        partitioner = self._step.partitioner
        if self._has_whole_rows:
            return partitions_of_rows(keys, count)
        if self._setup.borders is not None:
            return partitions_by_borders(keys, key, self._setup.borders)
        if partitioner is None or isinstance(partitioner, TotalOrder):
            return partitions_of(keys, key, count)
        return partitions_by_function(keys, key, partitioner, count)

    def _reduce(self, order: ReduceOrder) -> None:
        if not self._writes_tables:
            super()._reduce(order)
            return
        failpoint("attempt.reduce")
        reduction = self._reduction
        if self._has_whole_rows:  # the sorter needs all column names first
            for table in self._received(order):
                reduction.receive(table)
        tables = _begun(map(reduction.receive, self._received(order)))
        if self._has_whole_rows:
            tables = (filled_up(table, reduction.key) for table in tables)
        # Beside wide rows, the arrays for sorting them count for less.
        has_wide_rows = isinstance(reduction, aggregates.AggregateColumns | rearranging.RearrangeColumns)
        sorted_bytes = self._held_bytes * (2 if has_wide_rows else 1)
        sorter = Sorter(reduction.key, reduction.then, self._files, sorted_bytes, reduction.sort)
        chunks = _begun(sorter.sorted(tables, only_groups=reduction.only_groups))
        self._meter.input_read()
        self._write_part(reduction.reduce(chunks), order.out_path)
        self._done.records_in = sum(run.values for run in order.runs)
        self._done.spilled_bytes = sorter.spilled_bytes

    def _received(self, order: ReduceOrder) -> Iterator[pa.Table]:
        """Yield the tables of a partition. Raise `JobDefinitionError` if no input has a needed column."""
        notes = []
        tasks = len(order.runs)
        for run in order.runs:
            for table in read_tables(run, self._files):
                mark = "" if len(table) else table.field(0).name
                if mark == CONTINUED:
                    tasks -= 1
                elif self._step.operation and mark.startswith(_ABSENT):
                    notes.append(table.column_names)
                else:
                    yield table
        if len(notes) == tasks:
            present = dict.fromkeys(_with_prefix(_PRESENT, chain.from_iterable(notes)))
            operations.check_absent([_with_prefix(_ABSENT, names) for names in notes], list(present))

    def _write(self, output: Iterator[Any], file: BinaryIO) -> None:
        if not self._writes_tables:
            super()._write(output, file)
            return
        tables = self._with_columns(output)
        style = style_of(self._setup.out_format) if self._setup.out_format else None
        if style is None or style.by_key:
            self._write_run(tables, file)
        elif style.in_folders:
            from mapreduce.records.columns.partitioned import write_folder_tables

            write_folder_tables(style, tables, file)
        elif style.format == PARQUET:
            from mapreduce.records.columns.parquet_writing import write_parquet

            write_parquet(tables, file, style.compress, 4 * self._held_bytes)
        elif style.dialect:
            from mapreduce.records.columns.csv_drafts import Draft

            Draft(style).write_tables(tables, file)
        else:
            write_encoded(encoded_tables(style.format, tables, self._key_of), style.compress, file)

    def _with_columns(self, tables: Iterator[pa.Table]) -> Iterator[pa.Table]:
        for table in tables:
            stay_one()
            if table.num_columns:
                self._done.records_out += len(table)
                yield table

    def _write_run(self, tables: Iterator[pa.Table], file: BinaryIO) -> None:
        """Write blocks that depend on the rows alone: the next step's tasks follow from their sizes."""
        writer = RunWriter(file, self._label)
        for schema, alike in groupby(tables, lambda table: table.schema):
            empty = empty_table(schema)
            before = writer.values_written
            for table in resized(alike, piece_bytes(schema, BLOCK_BYTES)):
                for some in in_pieces(table, self._pieces if writer.values_written == 0 else 1):
                    write_block(writer, some, self._key_of(some))
            if writer.values_written == before:
                write_block(writer, empty, self._key_of(empty))
        self._finish_run(writer)


def _with_prefix(prefix: str, names: Iterable[str]) -> list[str]:
    return [name.removeprefix(prefix) for name in names if name.startswith(prefix)]


def _begun(items: Iterator[Any]) -> Iterator[Any]:
    """Return the same items, after computing the first."""
    return chain(iter(list(islice(items, 1))), items)


def _frequent_keys(table: pa.Table, key: Names, counts: Numbers | None) -> tuple[list[Any], list[int]]:
    """Return frequent keys and their numbers of rows, for the job's report; without counts, from a sample."""
    if not (key and len(table)):
        return [], []
    if counts is not None:
        most = np.sort(np.argpartition(-counts, min(len(counts), REPORTED_KEYS) - 1)[:REPORTED_KEYS])
        return keys_of(taken(table, most), key), counts[most].tolist()
    positions = Random(0).sample(range(len(table)), min(len(table), SAMPLE_KEYS))
    sample = taken(table.select(key), np.array(positions))
    ids, rows = group(sample, key)
    counts = np.bincount(ids)
    is_frequent = counts >= (LEAST_IN_SAMPLE if len(sample) < len(table) else 1)
    estimates = counts[is_frequent] * len(table) // len(sample)
    return keys_of(taken(sample, rows[is_frequent]), key), estimates.tolist()
