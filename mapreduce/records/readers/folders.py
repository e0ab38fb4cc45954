"""Columns whose values are in folder names, as Hive, Spark and pyarrow write them: `sales/year=2024/…`.

They follow from an input's name as the user gave it, so they are the same on every peer.

A folder's name has no type, so a part's name may *record* those of its innermost folders, as
`year=2024/zip=01234/part-00000.by-int-str.parquet` does. The record thus appears together with the rows,
survives any copy or glob, and costs no request. A file of its own would make Polars refuse the table.
A column gets the reader's declared type, else the recorded one, else one by the looks of its value.

Shell: takes its ways to decode and show names from urllib and `inputs`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

from mapreduce.errors import InputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.readers.field_types import NOT_CONVERTIBLE, converted

_FOLDER = re.compile(r"([^=?&]+)=(.*)", re.DOTALL)
NULL_FOLDER = "__HIVE_DEFAULT_PARTITION__"
_INTEGER = re.compile(r"-?[0-9]{1,18}")
_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_RECORD = re.compile(r"/part-\d{5,}\.by-([-a-z]+)(\.\w+)*\Z")
_UNRECORDED = "any"
TYPE_OF_WORD: Mapping[str, type] = {
    kind.__name__.lower(): kind for kind in (str, int, float, bool, date, datetime, Decimal)
}


class Instant(datetime):
    """The type of a Delta table's partition of timestamps, whose folders have them in UTC."""


class FilledText(str):
    """The type of a Delta table's partition of text, which is null where it is empty."""

    __slots__ = ()


OF_DELTA: Mapping[type, type] = {Instant: datetime, FilledText: str}


def folder_columns(input_name: str) -> dict[str, str | None]:
    """Return {column: its text, or None for null} for the folders above a file."""
    if "=" not in input_name:
        return {}
    path = input_name.removeprefix("ring:")
    if path.startswith(("http://", "https://")):
        path = path.partition("?")[0]
    from urllib.parse import unquote  # slow to import, and most inputs have no such folders

    found = filter(None, map(_FOLDER.fullmatch, path.split("/")[:-1]))
    return {unquote(one[1]): None if one[2] == NULL_FOLDER else unquote(one[2]) for one in found}


def folder_values(
    input_name: str, selected: Collection[str] | None, types: Mapping[str, type] | None
) -> dict[str, Any]:
    """Return the values of a file's folder columns, or of the selected ones, given the declared types.

    Raises:
        InputError: a value is not of its declared type.
    """
    values = {}
    types = {**recorded_types(input_name), **(types or {})}
    for column, text in folder_columns(input_name).items():
        if selected is None or column in selected:
            kind = types.get(column) or folder_type(text or "")
            try:
                values[column] = _value_of(text, kind)
            except NOT_CONVERTIBLE:
                name = "float" if issubclass(kind, float) else OF_DELTA.get(kind, kind).__name__
                problem = f"the folder name {column}={text} has no valid {name}"
                raise InputError(f"{shown(input_name)}: {problem}") from None
    return values


def _value_of(text: str | None, kind: type) -> Any:
    value = converted(text, OF_DELTA.get(kind, kind))
    if kind is Instant and value is not None:
        return value.replace(tzinfo=UTC)
    return value or None if kind is FilledText else value


def folder_type(text: str) -> type:
    """Return the type of a value in a folder name: int, date or str."""
    if _INTEGER.fullmatch(text):
        return int
    try:
        return type(date.fromisoformat(text)) if _DATE.fullmatch(text) else str
    except ValueError:
        return str


def word_of(kind: type | None) -> str:
    """Return what stands for a type in a name."""
    return kind.__name__.lower() if kind else _UNRECORDED


def type_record(kinds: Collection[type | None]) -> str:
    """Return what follows a part's number, given the types of its folders from the outermost."""
    return f".by-{'-'.join(map(word_of, kinds))}" if any(kinds) else ""


def recorded_types(input_name: str) -> dict[str, type]:
    """Return the types of the folder columns that a file's name records."""
    if ".by-" not in input_name or not (record := _RECORD.search(input_name)):
        return {}
    # A relative name may lack the outer folders.
    levels = zip(reversed(input_name.split("/")[:-1]), reversed(record[1].split("-")), strict=False)
    return {
        column: TYPE_OF_WORD[word]
        for folder, word in levels
        for column in folder_columns(f"{folder}/")
        if word in TYPE_OF_WORD
    }


def agreed_types(input_names: Iterable[str]) -> dict[str, type]:
    """Return the recorded types that no file contradicts. They apply to the files without a record too."""
    found: dict[str, set[type]] = {}
    for name in input_names:
        for column, kind in recorded_types(name).items():
            found.setdefault(column, set()).add(kind)
    return {column: kinds.pop() for column, kinds in found.items() if len(kinds) == 1}


def twin_folders(paths: Iterable[str], kind: type | None) -> Iterator[tuple[str, str]]:
    """Yield the neighbours that spell one value in two ways, as `month=01` and `month=1` do, in order."""
    firsts: dict[tuple[str, Any], str] = {}
    for path in paths:
        start, _, text = path.rpartition("=")
        if "%" in text:
            text = folder_columns(f"value={text}/")["value"] or ""
        with suppress(*NOT_CONVERTIBLE):
            first = firsts.setdefault((start, converted(text, kind or folder_type(text))), path)
            if first != path:
                yield first, path
