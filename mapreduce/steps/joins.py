"""A merge join on Arrow columns. `mapreduce.steps.plain` defines its answer.

Both tables go through one shuffle, each with its own column names. The right rows of a key sort first and are
held, on disk if they are many; its left rows stream past them.

Equal numbers meet in one partition, whatever their types. If a reduce task finds unlike numbers in a key, it
first surveys all its tables. The key then gets the type of the left table, in a right join that of the right
one, and in an outer join one that holds both. Every partition gets every schema, so all choose alike.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import reduce
from itertools import chain, combinations, groupby, pairwise, product, starmap
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa

from mapreduce.errors import BadValue
from mapreduce.records.columns.arrays import (
    Numbers,
    array_of,
    bytes_of,
    cuts_of,
    is_valid,
    numbers,
    offsets_of,
    row_sizes,
    slices,
    table_of,
    taken,
)
from mapreduce.records.columns.blocks import packed, unpacked
from mapreduce.records.columns.ordering import Sorted, check_key
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.columns.reduction import Observe, Reduction, SurveyNeeded
from mapreduce.records.columns.schemas import are_unlike_numbers, is_blank, marked_schema, unified
from mapreduce.steps.number_keys import equals_in
from mapreduce.steps.operations import LEFT, RIGHT, UNMATCHED, Join

if TYPE_CHECKING:
    from mapreduce.steps.spilled_blocks import SpilledBlocks

OUTPUT_BYTES = 4 << 20
# Each piece of the output costs some calls for each column.
OUTPUT_BYTES_PER_COLUMN = 4 << 10
SMALL_ROW_BYTES = 1 << 10
_SIDE = "#side"
_PREFIXES = {None: "", LEFT: "#left.", RIGHT: "#right."}


def can_match(table: pa.Table, key: Names, blank_keys: Names) -> Numbers:
    """Return `Join.can_match` of each row."""
    check_key(table, key)
    found: Numbers = reduce(np.logical_and, (is_valid(table[name]) for name in key))
    for name in blank_keys:
        if pa.types.is_string(table[name].type):
            found = found & (np.diff(bytes_of(table[name])[0]) > 0)
    return found


def common_key(join: Join, left: pa.Field, right: pa.Field, remedy: str) -> pa.Field:
    """Return the column in which both tables' keys are compared; see `Join.check_key_types`."""
    try:
        return unified([pa.schema([left]), pa.schema([right])], join.key).field(0).remove_metadata()
    except BadValue:
        raise join.key_types_differ(left.name, left.type, right.type, remedy) from None


def _sides_of(table: pa.Table) -> list[int]:
    """Return the sides whose columns a shuffled table has."""
    names = table.column_names
    return [side for side in (LEFT, RIGHT) if any(name.startswith(_PREFIXES[side]) for name in names)]


def _spill(table: pa.Table, spill: SpilledBlocks) -> None:
    for some in slices(table, OUTPUT_BYTES):
        spill.add(0, memoryview(packed(some)))


class JoinColumns(Reduction):
    """One task of a join.

    Args:
        blank_keys: In these key columns, "" matches nothing.
        remedy: Messages name this way to change a column's type.
        held_bytes, new_spill: Beyond `held_bytes`, the right rows of a key go to a spill from `new_spill`.
    """

    def __init__(
        self,
        operation: Join,
        blank_keys: Names,
        remedy: str,
        held_bytes: int,
        new_spill: Callable[[], SpilledBlocks],
    ) -> None:
        super().__init__(operation.key, (_SIDE,))
        self._join = operation
        self._blank_keys = blank_keys
        self._remedy = remedy
        # For each key column and side, the types in which it has had values.
        self._key_types: dict[str, dict[int, dict[pa.DataType, None]]] = {
            name: {LEFT: {}, RIGHT: {}} for name in self.key
        }
        self._number_types: dict[str, pa.DataType] = {}  # of the columns with unlike numbers, once surveyed
        self._held_bytes = held_bytes
        self._new_spill = new_spill

    def prepare(self, table: pa.Table, input_name: str) -> pa.Table:
        side = self._join.side_of(input_name)
        has_key = can_match(table, self.key, self._blank_keys)
        self._note_key_types(marked_schema(table.select(self.key)), [side])
        columns = {name: table[name] for name in self.key}
        for name in table.column_names:
            # Null columns cost nothing, and show the reducer that this side has a schema.
            is_sent = name not in self.key and self._join.may_select(name)
            is_sent &= side == LEFT or not self._join.only_filters
            columns[_PREFIXES[side] + name] = table[name] if is_sent else pa.nulls(len(table))
        sides = np.where(has_key, np.int8(side), np.int8(LEFT if side == LEFT else UNMATCHED))
        table = table_of({**columns, _SIDE: array_of(sides)})
        return table if self._join.keeps(side) or has_key.all() else taken(table, np.flatnonzero(has_key))

    def combined(self, tables: Iterator[pa.Table], size_bytes: int, observe: Observe) -> Iterator[pa.Table]:
        # A round would give the keys of both sides one type.
        for _, alike in groupby(tables, lambda table: table.select(self.key).schema):
            yield from super().combined(alike, size_bytes, observe)

    def receive(self, table: pa.Table) -> pa.Table:
        if self._number_types:
            return self._converted(table)
        if self._note_key_types(table.schema, _sides_of(table)) and self._unlike_columns():
            raise SurveyNeeded
        return table

    def survey(self, tables: Iterator[pa.Table]) -> None:
        for table in tables:
            self._note_key_types(table.schema, _sides_of(table))
        deciding = [side for side in (LEFT, RIGHT) if self._join.keeps(side)] or [LEFT]
        for name in self._unlike_columns():
            of_sides = self._key_types[name]
            kinds = [kind for side in deciding for kind in of_sides[side]]
            kinds = kinds or [*of_sides[LEFT], *of_sides[RIGHT]][:1]  # nothing can match
            common = unified((pa.schema([(name, kind)]) for kind in kinds), self.key)
            self._number_types[name] = common.types[0]

    def _note_key_types(self, schema: pa.Schema, sides: list[int]) -> bool:
        """Return whether a type is new. Refuse those that do not mix, as the shuffle cannot name tables."""
        is_new = False
        for name, of_sides in self._key_types.items():
            field = schema.field(name)
            if is_blank(field) or all(field.type in of_sides[side] for side in sides):
                continue
            is_new = True
            for side in sides:
                of_sides[side][field.type] = None
            for left, right in product(of_sides[LEFT], of_sides[RIGHT]):
                if not are_unlike_numbers(left, right):
                    common_key(self._join, pa.field(name, left), pa.field(name, right), self._remedy)
        return is_new

    def _unlike_columns(self) -> list[str]:
        kinds = {name: [*of_sides[LEFT], *of_sides[RIGHT]] for name, of_sides in self._key_types.items()}
        return [name for name in self.key if any(starmap(are_unlike_numbers, combinations(kinds[name], 2)))]

    def _converted(self, table: pa.Table) -> pa.Table:
        """Give the keys their `_number_types`, and drop the rows that can then match nothing."""
        for name, kind in self._number_types.items():
            field = table.field(name)
            if is_blank(field) or not are_unlike_numbers(field.type, kind):
                continue
            equals = equals_in(kind, table[name])
            is_lost = is_valid(table[name]) & ~is_valid(equals)
            is_left = numbers(table[_SIDE], np.int8) == LEFT
            is_needed = np.where(is_left, self._join.how != "right", self._join.keeps(RIGHT))
            if len(needed := np.flatnonzero(is_lost & is_needed)):
                raise BadValue(
                    f"join: the key {name!r} is {kind} in some rows, which cannot hold "
                    f"{table[name][needed[0]].as_py()} of others; give it one type, with {self._remedy}"
                )
            table = table.set_column(table.schema.get_field_index(name), name, equals)
            table = taken(table, np.flatnonzero(~is_lost)) if is_lost.any() else table
        return table

    def reduce(self, chunks: Iterator[Sorted]) -> Iterator[pa.Table]:
        held = None  # the right rows of the last key, which may continue in the next chunk
        is_matched = False
        while (chunk := next(chunks, None)) is not None:
            if held is not None and held.nbytes > self._held_bytes and not chunk.is_first[0]:
                chunk = yield from self._hot_key(held, chunk, chunks, is_matched=is_matched)
                held = None
                if chunk is None:
                    return
            table, order, is_first, _ = chunk
            ids = np.cumsum(is_first)
            if held is not None and not (is_matched and is_first[0]):
                table = pa.concat_tables([held, table]).combine_chunks()
                order = np.concatenate((np.arange(len(held)), order + len(held)))
                ids = np.concatenate((np.zeros(len(held), np.int64), ids))
            sides = numbers(table[_SIDE], np.int8)[order]
            last = int(np.searchsorted(ids, ids.max(initial=0)))
            last_rights = order[last:][sides[last:] == RIGHT]
            held = taken(table, last_rights[:1] if self._join.only_filters else last_rights)
            is_matched = len(last_rights) < len(order) - last
            ready = slice(None if is_matched else last)
            yield from self._joined(table, order[ready], ids[ready], sides[ready])
        if held is not None and not is_matched:
            yield from self._of_one_key(held)

    def _hot_key(
        self, held: pa.Table, first: Sorted, later: Iterator[Sorted], *, is_matched: bool
    ) -> Generator[pa.Table, None, Sorted | None]:
        """Join a key whose right rows begin with `held`, from disk. Return the rest of its last chunk."""
        rest = None
        with closing(self._new_spill()) as spill:
            _spill(held, spill)
            for table, order, is_first, is_new in chain([first], later):
                end = int(np.argmax(is_first)) if is_first.any() else len(order)
                rights = int(np.count_nonzero(numbers(table[_SIDE], np.int8)[order[:end]] == RIGHT))
                if rights:
                    _spill(taken(table, order[:rights]), spill)
                for at in range(rights, end):
                    is_matched = True
                    left = taken(table, order[at : at + 1])
                    for _, block in spill:
                        yield from self._of_one_key(pa.concat_tables([unpacked(block)[0], left]))
                if end < len(order):
                    rest = Sorted(table, order[end:], is_first[end:], is_new[end:])
                    break
            if not is_matched and self._join.keeps(RIGHT):
                for _, block in spill:
                    yield from self._of_one_key(unpacked(block)[0])
        return rest

    def _of_one_key(self, table: pa.Table) -> Iterator[pa.Table]:
        rows = np.arange(len(table))
        table = table.combine_chunks()
        return self._joined(table, rows, np.zeros_like(rows), numbers(table[_SIDE], np.int8))

    def _joined(self, table: pa.Table, order: Numbers, ids: Numbers, sides: Numbers) -> Iterator[pa.Table]:
        """Yield the output of sorted rows, a few MiB at a time: it may be far larger than they are."""
        sizes = np.bincount(ids)
        rights = np.bincount(ids[sides == RIGHT], minlength=len(sizes))[ids]
        starts = offsets_of(sizes)[ids]
        is_left = sides == LEFT
        counts = np.maximum(rights, int(self._join.keeps(LEFT))) * is_left
        if self._join.anti:
            counts *= rights == 0
        if self._join.semi:
            rights = np.minimum(rights, 1)
            counts = np.minimum(counts, 1)
        if self._join.keeps(RIGHT):
            counts += (sides == UNMATCHED) | (rights == sizes[ids])
        row_bytes = row_sizes(table)[order]
        before = offsets_of(row_bytes)
        output_bytes = counts * row_bytes + (before[starts + rights] - before[starts]) * is_left
        size_bytes = max(OUTPUT_BYTES, min(OUTPUT_BYTES_PER_COLUMN * table.num_columns, self._held_bytes))
        pieces = list(pairwise(cuts_of(offsets_of(output_bytes), size_bytes))) or [(0, 0)]
        lefts = table
        in_order = order
        if len(pieces) > 2 and before[-1] < SMALL_ROW_BYTES * len(order) and counts.sum() > len(order) // 2:
            # Moving one whole column at a time misses the cache far less than moving some rows of each.
            names = [name for name in table.column_names if not name.startswith(_PREFIXES[RIGHT])]
            is_moved = is_left | self._join.keeps(RIGHT)
            lefts = taken(table.select(names), order[is_moved])
            in_order = np.cumsum(is_moved) - 1
        for start, end in pieces:
            some = counts[start:end]
            places = np.repeat(np.arange(start, end), some)
            match = np.arange(len(places)) - np.repeat(offsets_of(some)[:-1], some)
            # A row without a match is its own partner: it is null in the other side's columns.
            partners = np.where(is_left[places] & (rights[places] > 0), starts[places] + match, places)
            yield self._output(table, order[partners], lefts, in_order[places])

    def _output(self, table: pa.Table, rights: Numbers, of_lefts: pa.Table, lefts: Numbers) -> pa.Table:
        """Return the output for these right rows of a table, and these left rows of the same or a copy."""
        present = table.column_names
        left, right = (
            [name.removeprefix(_PREFIXES[side]) for name in present if name.startswith(_PREFIXES[side])]
            for side in (LEFT, RIGHT)
        )
        output = self._join.output(left, right)
        sources = {name: _PREFIXES[side] + source for name, (side, source) in output.items()}
        wanted = set(sources.values())
        moved: dict[str, pa.ChunkedArray] = {}
        for is_right, rows, positions in ((True, table, rights), (False, of_lefts, lefts)):
            names = [
                name for name in present if name in wanted and name.startswith(_PREFIXES[RIGHT]) == is_right
            ]
            moved.update(zip(names, taken(rows.select(names), positions).columns, strict=True))
        nulls = pa.nulls(len(lefts))
        return table_of({name: moved.get(source, nulls) for name, source in sources.items()})
