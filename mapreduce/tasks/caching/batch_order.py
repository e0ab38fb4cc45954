"""Notices that a batch's results are in another order than its rows, if they carry values of those rows.

A column is the values at one place of all rows, or of all results. It counts only if most of its
values differ. Labels do not: predicted ones may be a permutation of the true ones by chance. Many
kinds of labels in small batches pass that test. But carried values are the rows' in every batch, so two
columns that have once held other values are not compared again.

Numbers are compared only under the same name, since a function may well map 0, 1, 2, 3 to 3, 2, 1, 0.

Shell: looks at the user's objects.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import PurePath

MAX_PARTS = 32  # of one container
MAX_DEPTH = 2
MAX_UNRELATED = 10_000
LEAST_DISTINCT = 4  # fewer values are a permutation by chance too often

_Place = tuple[object, ...]
_Columns = dict[_Place, list[object]]
Unrelated = set[tuple[_Place, _Place]]
"""Each is the place of a column of the rows, and that of one of the results."""


def is_reordered(rows: Sequence[object], results: Sequence[object], unrelated: Unrelated) -> bool:
    """Whether the results carry values of the rows in another order, and none in the right one.

    Args:
        unrelated: It has what earlier batches have shown, and gets what this one shows.
    """
    if len(rows) < 2:
        return False
    given, returned = _columns_of(rows), _columns_of(results)
    moved = []
    for place, column in given.items():
        if 2 * len(set(column)) <= len(column):
            continue
        alike = {other: values for other, values in returned.items() if _may_carry(place, column[0], other)}
        if column in alike.values():
            return False
        for other, values in alike.items():
            is_permutation = values[0] in column and Counter(values) == Counter(column)
            if not is_permutation and len(unrelated) < MAX_UNRELATED:
                unrelated.add((place, other))
            if is_permutation and (place, other) not in unrelated and place not in moved:
                moved.append(place)
    varying = [place for place, column in given.items() if len(set(column)) > 1]
    has_whole_rows = moved == varying and () not in returned
    return any(
        has_whole_rows or place[-1:] == ("id",) or len(set(given[place])) >= LEAST_DISTINCT for place in moved
    )


def _may_carry(place: _Place, value: object, other: _Place) -> bool:
    if not isinstance(value, int | float):
        return True
    return bool(place) and isinstance(place[-1], str) and place[-1:] == other[-1:]


def _columns_of(rows: Sequence[object]) -> _Columns:
    columns: _Columns = {place: [value] for place, value in _values_in(rows[0], ())}
    for row in rows[1:] if columns else ():
        for place, value in _values_in(row, ()):
            if place in columns:
                columns[place].append(value)
    return {place: column for place, column in columns.items() if len(column) == len(rows)}


def _values_in(value: object, place: _Place) -> Iterator[tuple[_Place, object]]:
    if isinstance(value, str | bytes | int | float):
        yield place, value
    elif isinstance(value, PurePath):
        yield place, str(value)
    elif len(place) < MAX_DEPTH:
        for name, part in islice(_parts_of(value), MAX_PARTS):
            yield from _values_in(part, (*place, name))


def _parts_of(value: object) -> Iterator[tuple[object, object]]:
    if isinstance(value, dict):
        yield from value.items()
    elif isinstance(value, tuple):
        yield from zip(getattr(value, "_fields", range(len(value))), value, strict=True)
    elif isinstance(value, list):
        yield from enumerate(value if len(value) <= MAX_PARTS else ())  # a longer one is a vector
    else:
        yield from getattr(value, "__dict__", {}).items()
