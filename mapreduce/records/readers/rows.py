"""A row of a table: a dict of the header's own names, which forgives how a column is asked for.

Headers are written by people and spreadsheets: ` City`, `CITY`, `Home City`, a name with an invisible mark.
A row keeps the names as they are.  Only where a look-up fails are spaces, underscores, case and marks left
out of account, and only if one column is meant then.  So a look-up that succeeds costs what it costs in a
dict.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

COLUMNS_SHOWN = 30


class MissingColumn(KeyError):
    """A row has no such column; the message names those there are."""

    def __str__(self) -> str:
        return str(self.args[0])


class Row(dict[str, str]):
    """The fields of a row by their columns' names."""

    __slots__ = ()

    def __missing__(self, name: object) -> str:
        columns = tuple(self)
        found = columns_like(columns, name)
        if len(found) != 1:
            raise MissingColumn(_missing(columns, name, found))
        return dict.__getitem__(self, found[0])

    def __contains__(self, name: object) -> bool:
        return dict.__contains__(self, name) or len(columns_like(tuple(self), name)) == 1

    def get(self, name: str, default: Any = None) -> Any:
        """Return the field of a column, or the default if there is none."""
        try:
            return self[name]
        except MissingColumn:
            return default


class LookedUpRow(Row):
    """A row among the cells of a broadcast join's right table. Caches have it under the key of a dict."""

    __slots__ = ()


class FirstArray(list[Any]):
    """The first line of a file, if it is an array: perhaps it was meant to be all of the file's records."""

    __slots__ = ()

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, str):
            raise TypeError(
                f"the line is one array of {len(self):,} values, not an object with {index!r}; to get the "
                "values, read the file with Json()"
            )
        return super().__getitem__(index)


def plain_name(name: str) -> str:
    """Return what all spellings of a column have in common."""
    return "".join(name.replace("\ufeff", "").replace("_", " ").split()).casefold()


@lru_cache(maxsize=1_024)
def columns_like(columns: tuple[str, ...], name: object) -> tuple[str, ...]:
    """Return the columns that are called so but for spaces, underscores, case and marks."""
    if not isinstance(name, str):
        return ()
    wanted = plain_name(name)
    return tuple([column for column in columns if isinstance(column, str) and plain_name(column) == wanted])


def _missing(columns: tuple[str, ...], name: object, alike: tuple[str, ...]) -> str:
    if alike:
        return f"no column {name!r}, but {' and '.join(map(repr, alike))}: use the exact name"
    more = f" and {len(columns) - COLUMNS_SHOWN} more" if len(columns) > COLUMNS_SHOWN else ""
    return f"no column {name!r}; the columns are {', '.join(map(repr, columns[:COLUMNS_SHOWN]))}{more}"
