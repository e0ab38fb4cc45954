"""The right table of a broadcast join of Python rows, as a dict.

Python joins the first left row of each layout, and the first with each type of key. It checks and counts
them, and notes both. The compiled core reads these notes, and joins the rows that are like an earlier one.

Shell: uses the counters of the running task.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import date, datetime, time
from functools import partial
from itertools import chain
from operator import methodcaller
from types import NoneType
from typing import Any

from mapreduce.context import task
from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.records import compiled
from mapreduce.records.columns.plain_rows import (
    Names,
    Row,
    check_columns,
    missing_column,
)
from mapreduce.records.readers.rows import Row as CsvRow
from mapreduce.records.values.keeping import own_record
from mapreduce.records.values.keys import normal_key, unambiguous
from mapreduce.records.values.kinds import ATOMS
from mapreduce.steps.operations import RIGHT, Join
from mapreduce.steps.plain import type_names

MAX_LAYOUTS = 1024
REMEDY = "the reader's types= or in a mapper"
# `_key_of` leaves values of these types as they are, and `type_names` depends on the type alone.
_SIMPLE_KEYS = frozenset({bool, int, str, bytes, date})


def of_job(error: Exception) -> Exception:
    """Mark an error that no left row is to blame for, so that none is skipped as a bad record."""
    vars(error)["is_of_job"] = True
    return error


class RowLookup:
    """The right table as a dict. A right row that lacks a key column has a null key."""

    def __init__(
        self,
        join: Join,
        chunks: Iterable[tuple[Names, list[Row]]],
        blank_keys: Names,
        count: Callable[..., None],
    ) -> None:
        self._join = join
        self._count = count
        self._counters: object = None  # of the attempt that has met the `_layouts`
        self._layouts: dict[Names, tuple[tuple[str, str], ...]] = {}
        self._rights: dict[tuple[Any, ...], list[Row]] = {}
        self._types: set[Names] = set()
        self._checked: set[tuple[type, ...]] = set()
        seen: dict[str, None] = {}
        for declared, rows in chunks:
            seen.update(dict.fromkeys(chain(declared, chain.from_iterable(rows))))
            self._add_rights(rows, blank_keys)
        if seen:
            check_columns(join.right_key or join.key, seen)
        self._sources = dict(zip(join.right_names(seen) if seen else (), seen, strict=True))

    def _add_rights(self, rows: list[Row], blank_keys: Names) -> None:
        join = self._join
        names = join.right_key or join.key
        columns = [list(map(methodcaller("get", name), rows)) for name in names]
        kinds = [set(map(type, column)) - {NoneType} for column in columns]
        are_alike = all(len(some) == 1 and some <= _SIMPLE_KEYS for some in kinds)
        keys = zip(*columns, strict=True) if are_alike else (_key_of(row, names) for row in rows)
        only_filters = join.only_filters
        knows_types = False
        for key, row in zip(keys, rows, strict=True):
            if not join.can_match(key, blank_keys):
                continue
            if not knows_types:
                self._types.add(type_names(key))
                knows_types = are_alike
            self._rights.setdefault(key, []).append({} if only_filters else row)

    def shortcut(self, pure: Callable[[Any], list[Row]]) -> Callable[[Any], list[Row]]:
        """Return a faster form of a function that calls `joined`. It serves the running attempt only."""
        assert compiled.core
        self._forget_stale_layouts()
        join = self._join
        tables = self._rights, self._layouts, self._checked
        how = join.how == "left", join.anti, join.semi
        return partial(compiled.core.looked_up, pure, join.key, *tables, CsvRow, own_record, *how)

    def joined(self, row: Row) -> list[Row]:
        """Return the joined rows of one left row."""
        join = self._join
        key = _key_of(row, join.key)
        if None in key:
            # No task sees all left rows, so none could tell a misspelt key from an optional one.
            for name in (name for name in join.key if row.get(name, self) is self):
                remedy = "in a broadcast join every left row needs the key, which may be None"
                raise JobDefinitionError(f"join: {missing_column(name, row)}; {remedy}")
        if tuple(map(type, key)) not in self._checked:
            self._check_types(key)
        matches = self._rights.get(key)
        added = self._added(row)
        if join.anti:
            return [] if matches else [row]
        if join.semi:
            return [row] if matches else []
        if not matches and join.how == "inner":
            return []
        found: list[Row] = []
        for right in matches or [{}]:
            # Later functions may change what they get.
            result = {**dict.fromkeys(join.key), **(own_record(dict(row)) if found else row)}
            for name, source in added:
                value = right.get(source)
                result[name] = value if type(value) in ATOMS else own_record(value)
            found.append(result)
        return found

    def _added(self, row: Row) -> tuple[tuple[str, str], ...]:
        """Return the name in the output and in the right table of each column that a left row gets."""
        self._forget_stale_layouts()
        layout = tuple(row)
        added = self._layouts.get(layout)
        if added is None:
            self._count(layout, [name for name in self._sources if name not in self._join.key])
            output = self._join.output(layout, list(self._sources)).items()
            added = tuple((name, self._sources[source]) for name, (side, source) in output if side == RIGHT)
            self._layouts[layout] = added
        return added

    def _forget_stale_layouts(self) -> None:
        if self._counters is not task.counters or len(self._layouts) > MAX_LAYOUTS:
            self._counters = task.counters
            self._layouts.clear()

    def _check_types(self, key: tuple[Any, ...]) -> None:
        try:
            if None not in key:  # else it matches nothing, whatever its types
                self._join.check_key_types([type_names(key)], self._types, REMEDY)
        except BadValue as error:
            raise of_job(error) from None
        # Each time may have a zone or none, and a tuple may hold a time that `_key_of` changes.
        if not any(isinstance(value, (datetime, time, tuple)) for value in key):
            self._checked.add(tuple(map(type, key)))


def _key_of(row: Row, names: Names) -> tuple[Any, ...]:
    key: tuple[Any, ...] = normal_key(tuple(map(row.get, names)))
    return key if _SIMPLE_KEYS.issuperset(map(type, key)) else unambiguous(key)
