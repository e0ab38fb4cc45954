"""Replaces the columns that `partition_by` names with the name of each row's folder, such as `day=1`.

This is a dataset's last function, so it sees Python values before they become columns: the folder of 1 does
not depend on whether the same task also has 1.5.

Names are escaped as by Hive's `FileUtils.escapePathName`. That leaves text beyond ASCII as it is, and so do
we, since Hive takes each %XX for a whole character. There are three differences:

- Hive turns empty text into null. We write `day=`.
- Hive turns its own word for null into null. We escape that word's first character.
- Invisible characters cannot be in names on a ring. We escape their bytes in UTF-8.

Shell: warns.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.records.columns.plain_rows import Names, missing_column, names_of, row_of
from mapreduce.records.columns.section_names import section_word
from mapreduce.records.outputs.styles import FOLDER_COLUMN
from mapreduce.records.readers.field_types import NOT_CONVERTIBLE, check_types, converted
from mapreduce.records.readers.folders import NULL_FOLDER, TYPE_OF_WORD
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.json_text import plain_of, text_of
from mapreduce.system.plain_text import is_plain
from mapreduce.system.warning_lines import warn

MAX_NAME_BYTES = 255
_SPECIAL = re.compile(r"""[\x00-\x1f"#%'*/:=?\\\x7f{\[\]^]""")
# Equal values of these types have the same text, unlike 0.0 and -0.0.
_CACHED = frozenset({str, int, bool, date, type(None)})


def partition_columns(given: Any) -> Names:
    """Return the columns that the option names, or raise `JobDefinitionError`."""
    names = () if given is None else names_of("partition_by", given)
    for name in names:
        # Readers skip hidden folders, DuckDB does not unescape names, and "&" belongs to a URL's query.
        if not name or name[0] in "._" or "&" in name or _escaped(name) != name:
            raise JobDefinitionError(
                f"partition_by: readers would not find the column {name!r} in a folder's name; rename it, "
                "so that it begins with a letter and has no punctuation but _ and -"
            )
    return names


def declared_types(names: Names, folder_types: Mapping[str, type]) -> tuple[type | None, ...]:
    """Return `FolderOfRow.types` for a writer's option, or raise `JobDefinitionError`."""
    if folder_types != {}:
        check_types("folder_types", folder_types)
    for name in folder_types:
        if name not in names:
            raise JobDefinitionError(f"folder_types: partition_by has {missing_column(name, names)}")
    return tuple(map(folder_types.get, names))


@dataclass(frozen=True, slots=True)
class FolderOfRow:
    """Gives a row the `FOLDER_COLUMN` in place of these columns, or with `as_pair` returns (folder, row).

    Attributes:
        types: Each column has its declared type here, or None. A folder ends in the types of its values;
            see `mapreduce.records.columns.typed_folders`.
    """

    names: Names
    as_pair: bool
    types: tuple[type | None, ...]

    def __call__(self, record: Any) -> Any:
        row = dict(row_of(record))
        self._check(row)
        folder = self._folder([row.pop(name) for name in self.names])
        if self.as_pair:
            return folder, row
        row[FOLDER_COLUMN] = folder
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table, which always gets the column."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import array_of
        from mapreduce.records.columns.conversion import values_of

        table = pa.table(given)
        folders = pa.nulls(0, pa.string())
        if len(table):
            self._check(table.column_names)
            keys = table.select(list(self.names))
            groups, firsts = _groups_of(keys)
            keys = keys.take(array_of(firsts))
            values = zip(*(values_of(keys[name]) for name in self.names), strict=True)
            folders = pa.array(map(self._folder, values), pa.string()).take(array_of(groups))
        rest = [name for name in table.column_names if name not in self.names]
        return table.append_column(FOLDER_COLUMN, folders).select([*rest, FOLDER_COLUMN])

    def _folder(self, values: Iterable[Any]) -> str:
        names = words = ""  # this runs for each row, and joins would take longer
        for name, word, _ in map(_checked_level, self.names, values, self.types):
            names += f"{name}/"
            words += f"-{word}"
        return names + words[1:]

    def _check(self, present: Collection[str]) -> None:
        for name in self.names:
            if name not in present:
                raise JobDefinitionError(f"partition_by: a row has {missing_column(name, present)}")


def _groups_of(keys: Any) -> tuple[Any, Any]:
    """Like `grouped`, for any types. Where equal values may differ in their text, each row is a group."""
    import numpy as np
    from pyarrow import types

    from mapreduce.records.columns.key_index import grouped

    tests = (types.is_integer, types.is_string, types.is_boolean, types.is_temporal, types.is_decimal)
    if all(any(test(kind) for test in tests) for kind in keys.schema.types):
        return grouped(keys)
    return np.arange(len(keys)), np.arange(len(keys))


class _Level(NamedTuple):
    """A folder's name, the word for its value's type, and what some reader will get wrong."""

    name: str
    word: str
    warning: str = ""


def _checked_level(column: str, value: Any, declared: type | None) -> _Level:
    level = (_cached_level if type(value) in _CACHED else _level)(column, value, declared)
    if level.warning:
        warn(level.warning, kind=level.warning)
    return level


def _level(column: str, value: Any, declared: type | None) -> _Level:
    if type(value).__name__ in ("NaTType", "NAType"):
        value = None
    if declared and value is not None:
        value = _as_type(column, value, declared)
    if value is None:
        return _Level(f"{column}={NULL_FOLDER}", section_word(declared, is_declared=bool(declared)))
    text = _valid_text(column, value)
    name = f"{column}=%5F{text[1:]}" if text == NULL_FOLDER else f"{column}={_escaped(text)}"
    if len(name.encode()) > MAX_NAME_BYTES:
        raise BadValue(
            f"partition_by: column {column!r} has {short_repr(value)}, whose folder's name would be longer "
            f"than {MAX_NAME_BYTES} bytes; shorten it"
        )
    kind = _type_of(value)
    word = section_word(kind or str, is_declared=bool(declared))
    if kind:
        _as_type(column, value, kind)  # readers refuse an integer beyond 64 bits
    doubt = _doubt(value, text, kind)
    return _Level(name, word, doubt and f"partition_by: column {column!r} has {doubt}")


_cached_level = lru_cache(maxsize=16_384, typed=True)(_level)


def _doubt(value: Any, text: str, kind: type | None) -> str:
    if text == NULL_FOLDER:
        return f"the text {text}, which pyarrow reads as null; replace it"
    if text == "NaN" and not isinstance(value, str):
        return "NaN, which other tools may take for text; if it is a gap, as in pandas, replace it with None"
    if not text:
        return "empty text, whose folder Spark refuses to read; for Spark, replace it with None"
    if kind is None:
        return f"the type {type(value).__name__}, which no folder keeps; declare another in folder_types="
    if kind is datetime and getattr(value, "tzinfo", None):
        return "times with a zone, which are read as UTC without one; declare datetime in folder_types="
    return ""


def _type_of(value: Any) -> type | None:
    """Return the type as which a folder can give a value back, if there is one."""
    if type(value).__module__ == "numpy":
        value = plain_of(value)
    return next((kind for kind in type(value).__mro__ if kind in TYPE_OF_WORD.values()), None)


def _as_type(column: str, value: Any, kind: type) -> Any:
    try:
        return converted(_valid_text(column, value), kind)
    except NOT_CONVERTIBLE:
        raise BadValue(
            f"partition_by: column {column!r} has {short_repr(value)}, which a folder cannot hold as "
            f"{kind.__name__}; convert it in a map, or declare another type in folder_types="
        ) from None


def _valid_text(column: str, value: Any) -> str:
    try:
        text = _text(value)
        text.encode()
    except (TypeError, ValueError):
        raise BadValue(
            f"partition_by: column {column!r} has {short_repr(value)}, which cannot name a folder; "
            "convert it to valid text, a number or a date"
        ) from None
    return text


def _text(value: Any) -> str:
    if isinstance(value, datetime):
        return value.isoformat(" ")
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, Collection) and not isinstance(value, str | bytes):
        raise TypeError
    return text_of(value)


def _escaped(text: str) -> str:
    if is_plain(text) and not _SPECIAL.search(text):
        return text
    return "".join(map(_escaped_character, text))


def _escaped_character(character: str) -> str:
    if is_plain(character) and not _SPECIAL.match(character):
        return character
    return "".join(f"%{byte:02X}" for byte in character.encode(errors="surrogatepass"))
