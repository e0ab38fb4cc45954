"""The text formats that keep column names: `csv-header` and `objects`.

Each part of `csv-header` begins with the header, so that other programs can read any part alone. A part whose
task has no rows from which to learn the columns is empty. On a stream, the header stands only once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, repeat
from typing import Any, TypeVar

from mapreduce.errors import BadValue
from mapreduce.records import compiled
from mapreduce.records.outputs.cells import cell_of
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.outputs.styles import OBJECTS
from mapreduce.records.values.json_text import json_of

T = TypeVar("T")


def header_line(names: Sequence[str]) -> bytes:
    """Return the first line of a part."""
    return b"".join(encoded("lines", [(None, ",".join([cell_of(name, str) for name in names]))]))


def with_header(
    chunks: Iterable[T], names_of: Callable[[T], Sequence[str]], encode: Callable[[T], Iterable[bytes]]
) -> Iterator[bytes]:
    """Yield the header of some chunks of rows, and then their lines.

    Raises:
        BadValue: the chunks differ in their columns.
    """
    header: list[str] = []
    for chunk in chunks:
        names = list(names_of(chunk))
        if names and not header:
            header = names
            yield header_line(names)
        elif names and names != header:
            raise BadValue(f"some rows have the columns {header} and others {names}, so no header fits all")
        yield from encode(chunk)


def encoded_objects(rows: Iterable[dict[str, Any]]) -> Iterator[bytes]:
    """Yield each row as a line with one JSON object."""
    return encoded("lines", zip(repeat(None), json_texts(rows, _object)))


def json_texts(rows: Iterable[Any], encode: Callable[[Any], str]) -> Iterator[str]:
    """Return `map(encode, rows)`, for a function that treats plain values as `json_of` does."""
    return map(partial(compiled.core.json_text, encode) if compiled.core else encode, rows)


def encoded_pairs(out_format: str, pairs: Iterable[tuple[Any, Any]]) -> Iterator[bytes]:
    """Yield pairs as rows with the columns `key` and `value`."""
    if out_format == OBJECTS:
        return encoded_objects({"key": key, "value": value} for key, value in pairs)
    return chain([header_line(("key", "value"))], encoded("csv", pairs))


def _object(row: dict[str, Any]) -> str:
    try:
        return json_of(row).encode("utf-8", "backslashreplace").decode()  # JSON's escape for surrogates
    except (TypeError, ValueError) as error:
        raise BadValue(f"a row cannot be written as JSON: {error}") from None
