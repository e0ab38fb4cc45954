"""Rows of Python values in the output formats; `encoding` gives the same bytes for tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, repeat

from mapreduce.records.columns.plain_rows import Rows
from mapreduce.records.outputs.cells import csv_lines
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.outputs.named_rows import encoded_objects, with_header
from mapreduce.records.outputs.styles import CSV_HEADER, OBJECTS
from mapreduce.records.values.json_text import text_of


def encoded_rows(out_format: str, chunks: Iterable[Rows]) -> Iterator[bytes]:
    """Yield the bytes of a part in any format but Parquet."""
    if out_format == CSV_HEADER:
        return with_header(chunks, lambda rows: list(rows.columns), _csv)
    if out_format == "csv":
        return chain.from_iterable(map(_csv, chunks))
    if out_format == OBJECTS:
        return encoded_objects(chain.from_iterable(map(Rows.dicts, chunks)))
    return encoded(out_format, chain.from_iterable(map(Rows.pairs, chunks)))


def _csv(rows: Rows) -> Iterator[bytes]:
    cells = list(zip(*rows.columns.values(), strict=True))
    return encoded("lines", zip(repeat(None), csv_lines(cells, text_of)))
