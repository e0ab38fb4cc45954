"""The shuffle of tables: from a map task's rows to a reduce task's rows in key order.

Theory of operation
-------------------
A map task collects rows in rounds. Each round is combined, if the step can, and divided among the partitions.
A row goes to the partition of the pair with the same key, so a job gives the same parts with tables as with
pairs. The task writes unsorted runs. Its spills are runs of its output, or else are only concatenated.

Every map task sends each of its schemas to every partition, if necessary as a block without rows. All reduce
tasks therefore find the same common schema, wherever the splits were cut. For that, the map task marks
the columns in which it has had no value so far: a partition's own rows cannot tell which are blank.

A reduce task sorts as many rows as fit in memory. If there are more, it spills sorted runs and merges them.
Both ways give (key, map task, position) order, so the memory limit cannot change the output.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby, pairwise
from typing import Any, BinaryIO, NamedTuple

import msgpack
import numpy as np
import pyarrow as pa

from mapreduce.job import Partitioner
from mapreduce.records.columns.arrays import (
    Numbers,
    offsets_of,
    piece_bytes,
    row_sizes,
    size_of,
    slices,
    table_of,
    taken,
)
from mapreduce.records.columns.blocks import read_tables, spill, write_blocks
from mapreduce.records.columns.conversion import keys_of
from mapreduce.records.columns.ordering import Sorted, group, sort, stable_order
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.columns.schemas import (
    blank_columns,
    concatenated,
    conformed,
    empty_table,
    is_blank,
    unified,
    with_marks,
    without_marks,
)
from mapreduce.records.shuffle.partitioner import split_by_function
from mapreduce.records.shuffle.run_format import BLOCK_BYTES, read_payloads
from mapreduce.records.shuffle.run_ranges import OpenFiles, RunRange, Spills, finished, shuffle_writer
from mapreduce.records.values.keys import order_key

FAN_IN = 16
SMALL_BYTES = 1 << 20
# Above this mean size, a merge passes rows on one by one instead of copying them.
LARGE_ROW_BYTES = 1 << 20
# Counted for each table that is held, besides its rows.
TABLE_BYTES = 2048
# The column of a table without rows that ends a run after which its map task writes another.
CONTINUED = "#continued"
_TEXT_TYPES = (pa.string(), pa.binary())

Divide = Callable[[pa.Table], list[pa.Table]]
"""Returns the rows of each partition. Rows of one key keep their order."""


def partitions_by_function(table: pa.Table, key: Names, function: Partitioner, count: int) -> Numbers:
    """Return each row's partition by a job's own partitioner, which is called once for each key."""
    ids, rows = group(table, key)
    keys = keys_of(taken(table.select(key), rows), key)
    parts = split_by_function(function, count).cut(keys, list(range(len(keys))), True)
    of_group = np.zeros(len(keys), np.int64)
    for partition, (_, groups) in enumerate(parts):
        of_group[groups] = partition
    of_rows: Numbers = of_group[ids]
    return of_rows


def partitions_by_borders(table: pa.Table, key: Names, borders: Sequence[Any]) -> Numbers:
    """Return each row's partition: number i has the keys in (border i-1, border i]."""
    by_first = sort(table, key[:1])
    order: Any = by_first.order
    search = partial(_ends_of_ranges, table.select(key).combine_chunks(), order, borders)
    ends = search()
    if len(key) > 1 and ends and len(table):
        # Further columns matter only among the rows that equal a border in the first. Each search has ended
        # among those, or next to them.
        runs = np.cumsum(by_first.is_first)
        neighbours = [at for end in ends for at in (end - 1, end)]
        is_open = np.isin(runs, runs.take(neighbours, mode="clip"))
        rows = order[is_open]
        order[is_open] = rows[sort(taken(table.select(key), rows), key).order]
        ends = search()
    partitions = np.empty(len(table), np.int64)
    partitions[order] = np.repeat(np.arange(len(ends) + 1), np.diff([0, *ends, len(table)]))
    return partitions


def _ends_of_ranges(keys: pa.Table, order: Numbers, borders: Sequence[Any]) -> list[int]:
    """Return how many rows are at or below each border.

    The binary searches advance together, because Arrow converts a hundred keys almost as fast as one.
    """
    places = [order_key(border) for border in borders]
    low = np.zeros(len(borders), np.int64)
    high = np.full(len(borders), len(keys), np.int64)
    while (low < high).any():
        searching = np.flatnonzero(low < high)
        middle = (low[searching] + high[searching]) // 2
        found = keys_of(taken(keys, order[middle]), tuple(keys.column_names))
        is_above = np.array([places[at] < order_key(key) for at, key in zip(searching, found, strict=True)])
        high[searching[is_above]] = middle[is_above]
        low[searching[~is_above]] = middle[~is_above] + 1
    ends: list[int] = low.tolist()
    return ends


def divided(table: pa.Table, partitions: Numbers, count: int) -> list[pa.Table]:
    """Return the rows of each of so many partitions, in their order."""
    offsets = offsets_of(np.bincount(partitions, minlength=count))
    ordered = taken(table, stable_order((partitions, count)))
    return [ordered.slice(start, end - start) for start, end in pairwise(offsets)]


def rounds(
    tables: Iterable[pa.Table], key: Names, size_bytes: int, *, are_marked: bool = False
) -> Iterator[pa.Table]:
    """Join small tables and cut large ones to about this size. See `concatenated` for `are_marked`."""
    held: list[pa.Table] = []
    held_bytes = 0
    for table in tables:
        whole_bytes = size_of(table)
        for some in [table] if whole_bytes < size_bytes else slices(table, max(1, size_bytes // 2)):
            held.append(some)
            held_bytes += (whole_bytes if some is table else size_of(some)) + TABLE_BYTES
            if held_bytes >= size_bytes:
                yield _drained(held, key, are_marked)
                held_bytes = 0
    if held:
        yield _drained(held, key, are_marked)


def _drained(held: list[pa.Table], key: Names, are_marked: bool) -> pa.Table:
    table = concatenated(held, key, are_marked=are_marked)
    held.clear()
    return table.combine_chunks()


class _Piece(NamedTuple):
    """The rows of one round for one partition, with their share of the round's bytes."""

    table: pa.Table
    size_bytes: int
    blank: frozenset[str] = frozenset()


def _joined(pieces: Iterable[_Piece]) -> Iterator[pa.Table]:
    """Join small pieces of one schema. Otherwise the blocks would grow as rounds times partitions."""
    for (schema, blank), alike in groupby(pieces, lambda piece: (piece.table.schema, piece.blank)):
        # Dictionaries may be too many for their index type together, and other types can hold one.
        # The type null is not primitive either, so announced tables stay apart.
        is_flat = all(pa.types.is_primitive(kind) or kind in _TEXT_TYPES for kind in schema.types)
        held: list[pa.Table] = []
        held_bytes = 0
        for table, size_bytes, _ in alike:
            if held and (held_bytes + size_bytes > BLOCK_BYTES or not is_flat):
                yield _as_one(held, blank)
                held.clear()
                held_bytes = 0
            held.append(table)
            held_bytes += size_bytes
        yield _as_one(held, blank)


def _as_one(tables: list[pa.Table], blank: frozenset[str]) -> pa.Table:
    table = tables[0] if len(tables) == 1 else pa.concat_tables(tables).combine_chunks()
    return pa.Table.from_arrays(table.columns, schema=with_marks(table.schema, blank)) if blank else table


class TableOutput:
    """Collects a map task's tables and writes one run for each partition.

    Args:
        divide: It cuts a table into one table for each partition.
        spills: It takes the rows that do not fit in memory.
        label: It names the runs in their headers.
        spill_bytes: Rows are spilled once they take more memory than this.
    """

    def __init__(self, partitions: int, divide: Divide, spills: Spills, label: str, spill_bytes: int) -> None:
        self._divide = divide
        self.spills = spills
        self._label = label
        self._spill_bytes = spill_bytes
        self._held: list[list[_Piece]] = [[] for _ in range(partitions)]
        self._held_bytes = 0
        self._schema: pa.Schema | None = None
        self._blank: frozenset[str] = frozenset()

    @property
    def is_small(self) -> bool:
        """Whether the output can share a file with those of other tasks."""
        return not self.spills.runs and self._held_bytes < SMALL_BYTES

    @property
    def is_empty(self) -> bool:
        """Whether no table was added, not even one without rows."""
        return self._schema is None

    def add(self, table: pa.Table) -> None:
        """Collect rows."""
        if self._held_bytes > self._spill_bytes:
            if self.spills.has_room():
                self.announce(table_of({CONTINUED: pa.nulls(0)}))
            self.spills.add(partial(self.finish, is_last=False))
            self._schema = None  # so that every partition gets a last run
        is_new = self._schema is None or not table.schema.equals(self._schema)
        if is_new:
            self._blank = frozenset(blank_columns(table))
        elif self._blank and (filled := self._blank - blank_columns(table)):
            self._blank -= filled
            is_new = True
        self._schema = table.schema
        size_bytes = size_of(table)
        for held, part in zip(self._held, self._divide(table), strict=True):
            if len(part) or is_new:
                held.append(_Piece(part, size_bytes * len(part) // max(1, len(table)), self._blank))
                self._held_bytes += TABLE_BYTES
        self._held_bytes += size_bytes

    def announce(self, table: pa.Table) -> None:
        """Send a table without rows to every partition."""
        for held in self._held:
            held.append(_Piece(table, 0))

    def announce_large(self, names: Collection[str]) -> None:
        """Tell every partition that these columns have integers beyond 2**53; see "large integers"."""
        if names and self._schema is not None:
            self.announce(note_of(names, self._schema.names))

    def finish(self, file: BinaryIO, path: str, *, is_last: bool = True) -> list[RunRange | None]:
        """Write what is held. Return each partition's range in the file, None where it has no block."""
        ranges: list[RunRange | None] = [None] * len(self._held)
        for partition, held in enumerate(self._held):
            spilled = self.spills.to_copy(partition) if is_last else []
            if spilled or held:
                writer = shuffle_writer(file, f"{self._label}/{partition}")
                for run in spilled:
                    for block in read_payloads(self.spills.files.open(run.path), run.offset, run.length):
                        writer.write_payload(*block, 0)
                write_blocks(writer, _joined(held))
                held.clear()
                rows = writer.values_written + sum(run.values for run in spilled)
                ranges[partition] = finished(writer, file, path)._replace(keys=rows, values=rows)
        self._held_bytes = 0
        return ranges


class Sorter:
    """Sorts the rows of a partition in bounded memory.

    Args:
        then: The rows of one key are sorted by these columns.
        files: It creates the files for spills.
        size_bytes: Rows up to this total size are sorted in memory, which takes several times as much.
        sort_table: It sorts one table by `key` and `then`.
    """

    def __init__(
        self,
        key: Names,
        then: Names,
        files: OpenFiles,
        size_bytes: int,
        sort_table: Callable[[pa.Table], Sorted],
    ) -> None:
        self._sort = sort_table
        self._key = key
        self._then = then
        self._files = files
        self._size_bytes = size_bytes
        self._schema = pa.schema([])
        self._row_bytes = 1  # of the largest spilled row
        self.spilled_bytes = 0

    @property
    def _block_bytes(self) -> int:
        """The size of spilled blocks. Wide rows need larger ones, of which a merge holds fewer."""
        usual_bytes = max(1, min(BLOCK_BYTES, self._size_bytes // (4 * FAN_IN)))
        return min(piece_bytes(self._schema, usual_bytes), 4 * usual_bytes)

    def sorted(self, tables: Iterable[pa.Table], *, only_groups: bool = False) -> Iterator[Sorted]:
        """Yield all rows in order, in chunks of one schema. A key may continue in the next chunk.

        Tables without rows give one empty chunk, which carries their schema. See `sort` for `only_groups`.
        """
        runs: list[RunRange] = []
        table = None
        compared = self._key + self._then
        floats = BlankFloats(compared)
        for following in rounds(floats.untyped(tables), compared, self._size_bytes, are_marked=True):
            self._schema = unified((self._schema, following.schema), compared)
            if table is not None and len(table):
                runs.append(self._sorted_run(table))
            table = following
            del following
        if table is None:
            return
        self._schema = without_marks(floats.added_to(self._schema))
        if not runs:
            table = conformed(table, self._schema)
            yield sort(table, self._key, self._then, only_groups=True) if only_groups else self._sort(table)
            return
        runs.append(self._sorted_run(table))
        del table
        # A merge holds at least one row of each run.
        fan_in = max(2, min(FAN_IN, self._size_bytes // max(self._row_bytes, 4 * self._block_bytes)))
        while len(runs) > fan_in:  # neighbours merge with neighbours, which keeps map task order
            runs = [self._spill(self._merged(runs[at : at + fan_in])) for at in range(0, len(runs), fan_in)]
        yield from self._merged(runs)

    def _sorted_run(self, table: pa.Table) -> RunRange:
        self._row_bytes = int(row_sizes(table).max(initial=self._row_bytes))
        return self._spill([self._sort(table)])

    def _spill(self, chunks: Iterable[Sorted]) -> RunRange:
        run = spill(map(Sorted.rows, chunks), self._files, self._block_bytes)
        self.spilled_bytes += run.length
        return run

    def _merged(self, runs: Sequence[RunRange]) -> Iterator[Sorted]:
        """Sort the next rows of all runs together, and yield those that no unread row can precede."""
        readers = [read_tables(run, self._files) for run in runs]
        heads = [empty_table(self._schema) for _ in runs]
        is_open = np.ones(len(runs), np.bool_)
        # The last row yielded is sorted again, in front, to tell whether its key continues.
        last = empty_table(self._schema)
        while is_open.any():
            for number, reader in enumerate(readers):
                while is_open[number] and size_of(heads[number]) < self._block_bytes:
                    if (block := next(reader, None)) is None:
                        is_open[number] = False
                    else:
                        heads[number] = pa.concat_tables([heads[number], conformed(block, self._schema)])
            table = pa.concat_tables([last, *heads])
            has_large_rows = size_of(table) > LARGE_ROW_BYTES * len(table)
            if not has_large_rows:
                table = table.combine_chunks()
            order, is_first, is_new = self._sort(table)[1:]
            offsets = len(last) + offsets_of(np.array([len(head) for head in heads]))
            places = np.empty(len(order), np.int64)
            places[order] = np.arange(len(order))
            stop = 1 + places[offsets[1:][is_open] - 1].min(initial=len(order) - 1)
            if has_large_rows:
                for at in range(len(last), stop):
                    last = table.slice(order[at], 1)
                    yield Sorted(last, np.zeros(1, np.int64), is_first[at : at + 1], is_new[at : at + 1])
            elif stop > len(last):
                ready = slice(len(last), stop)
                yield Sorted(table, order[ready], is_first[ready], is_new[ready])
                last = taken(table, order[stop - 1 : stop])
            del table
            heads = [
                head.slice(np.searchsorted(places[start:end], stop))
                for head, (start, end) in zip(heads, pairwise(offsets), strict=True)
            ]


# -- large integers -------------------------------------------------------------------------------------
#
# Keeps integers beyond 2**53 exact in a shuffle, if another table declares floats but has no values.
#
# Only some partitions get these integers, yet all must choose the same type. So a map task that has met any
# sends every partition a note with their columns. A reduce task decides once it has read all notes.
# `schemas` has the rules for such *blank* floats.

_LARGE = b"ringreduce.large"


def note_of(large: Collection[str], shuffled: Sequence[str]) -> pa.Table:
    """Return a table without rows that names the `large` columns.

    It has the `shuffled` columns without types.
    """
    first, *others = (pa.field(name, pa.null()) for name in shuffled)
    return empty_table(pa.schema([first.with_metadata({_LARGE: msgpack.packb(sorted(large))}), *others]))


def noted_columns(table: pa.Table) -> list[str]:
    """Return the columns that a note names, or none for any other table."""
    metadata = table.field(0).metadata if table.num_columns and not len(table) else None
    return list(msgpack.unpackb(metadata[_LARGE])) if metadata and _LARGE in metadata else []


class BlankFloats:
    """Holds back the types of blank floats outside the key, until a reduce task has read all its tables."""

    def __init__(self, key: Names) -> None:
        self._key = key
        self._floats = pa.schema([])
        self._large: set[str] = set()

    def untyped(self, tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Read the notes, and yield the other tables with the type null in place of blank floats."""
        schema = untyped = pa.schema([])
        for table in tables:
            if large := noted_columns(table):
                self._large.update(large)
                continue
            if not table.schema.equals(schema, check_metadata=True):
                schema = table.schema
                untyped = self._hold_back(schema)
            yield conformed(table, untyped)

    def _hold_back(self, schema: pa.Schema) -> pa.Schema:
        blank = (field for field in schema if is_blank(field) and field.name not in self._key)
        floats = {field.name: field for field in blank if pa.types.is_floating(field.type)}
        if not floats:
            return schema
        self._floats = unified((self._floats, pa.schema(floats.values())))
        return pa.schema(pa.field(one.name, pa.null()) if one.name in floats else one for one in schema)

    def added_to(self, schema: pa.Schema) -> pa.Schema:
        """Return the partition's schema, given the common one of all tables from `untyped`."""
        return unified((schema, self._floats), self._key, self._large)
