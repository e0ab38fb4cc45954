"""The small table of a join that the planner broadcasts; see `rules.small_sides`.

Shell: uses the running task.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date
from itertools import chain
from sys import getsizeof
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.columns.plain_rows import Row, as_dicts, table_row
from mapreduce.records.values.columns import pack_column, unpack_column
from mapreduce.steps.operations import Join
from mapreduce.steps.row_lookup import RowLookup

# The same on every machine, since the plan must follow from the input alone.
MAX_BYTES = 16 << 20
# What `RowLookup` spends on a key, besides its row.
KEY_BYTES = 200
MAX_ROWS = MAX_BYTES // KEY_BYTES
# The joined rows of one left row are in memory together.
MAX_MATCHES = 16
# For these, a dict and a shuffle agree on which values are equal.
_KEY_TYPES = frozenset({bool, int, str, bytes, date})


@dataclass(frozen=True, slots=True)
class SmallTable:
    """A fold that joins left rows with the right ones in `data`, which `pack_column` has made."""

    join: Join
    form: int
    data: bytes

    def __repr__(self) -> str:
        return f"<a table of {len(self.data):,} bytes>"

    def __call__(self, records: Iterable[Any]) -> Iterator[Row]:
        rights = unpack_column(self.form, self.data)
        lookup = RowLookup(replace(self.join, used=None), [((), rights)], (), self._check_names)
        joined = lookup.shortcut(lookup.joined) if compiled.core else lookup.joined
        return chain.from_iterable(map(joined, as_dicts(records, _exact_row)))

    def _check_names(self, left: Sequence[str], right: Sequence[str]) -> None:
        """Refuse a used name that both tables have: whose column it means depends on all left rows."""
        is_of_right = replace(self.join, used=tuple(filter(self.join.may_select, right))).may_select
        for name in left:
            if name not in self.join.key and is_of_right(name):
                raise BadValue(f"both tables of a join have a column like {name!r}")


def small_table(join: Join, records: Iterable[Any]) -> SmallTable | None:
    """Return the used columns of a join's right rows; None if they are too large, or have unusual keys."""
    names = join.right_key or join.key
    rows = []
    matches: Counter[tuple[Any, ...]] = Counter()
    key_types = set()
    held_bytes = 0
    for whole in as_dicts(records, _exact_row):
        row = {name: cell for name, cell in whole.items() if name in names or _is_used(join, name)}
        held_bytes += KEY_BYTES + getsizeof(row) + sum(map(_memory_of, row.values()))
        key = tuple(map(row.get, names))
        if held_bytes > MAX_BYTES or any(one is not None and type(one) not in _KEY_TYPES for one in key):
            return None
        if None not in key:
            matches[key] += 1
            key_types.add(tuple(map(type, key)))
        rows.append(row)
    if len(key_types) != 1 or (max(matches.values()) > MAX_MATCHES and not join.only_filters):
        return None
    return SmallTable(join, *pack_column(rows))


def _is_used(join: Join, name: str) -> bool:
    return not join.only_filters and join.may_select(name)


def _exact_row(record: Any) -> Row:
    return dict(table_row(record))  # a CSV row would forgive another spelling, which a shuffle does not


def _memory_of(cell: Any) -> int:
    size_bytes = 0
    waiting = [cell]
    while waiting and size_bytes <= MAX_BYTES:
        value = waiting.pop()
        size_bytes += getsizeof(value) + getattr(value, "nbytes", 0)
        if isinstance(value, dict | list | tuple | set | frozenset):
            waiting += value.items() if isinstance(value, dict) else value
    return size_bytes
