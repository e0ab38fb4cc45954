"""Finds the `RowChange`s that follow from how text, CSV and Delta tables were saved.

It reads the first rows of text twice: as today, and with the option that gives those of 0.14.

Shell: samples files.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.logical.row_changes import RowChange
from mapreduce.interfaces.datasets.sources.sample_positions import MAX_LOCAL_FILES, evenly_spaced, needs_peers
from mapreduce.interfaces.datasets.sources.sampling import first_rows_on_peers, readable_files, untyped
from mapreduce.interfaces.sessions.session import current_session
from mapreduce.plan import Split
from mapreduce.records.readers import Csv, Parquet, Text
from mapreduce.records.readers.folders import OF_DELTA
from mapreduce.records.readers.lake_tables import with_partition_types

__all__ = ["changes_by_content"]

COMPARED_BYTES = 4 << 20  # of all files together


def changes_by_content(reader: Any, paths: tuple[str, ...]) -> Iterator[RowChange]:
    """Yield how a reader's rows differ from those of 0.14."""
    if isinstance(reader, Parquet):
        yield from _of_delta_partitions(reader, paths)
    earlier: list[tuple[dict[str, Any], RowChange]] = []
    if isinstance(reader, Text) and reader.translates_line_ends:
        change = RowChange("a delimiter's \\n matches \\r\\n too", "exact_line_ends=True")
        earlier.append(({"exact_line_ends": True}, change))
    elif isinstance(reader, Csv):
        reader = untyped(reader)
        if reader.skipinitialspace is None:
            change = RowChange("the space after each delimiter is removed", "skipinitialspace=False")
            earlier.append(({"skipinitialspace": False}, change))
        if reader.empty_rows is None:
            change = RowChange("empty rows are skipped", "empty_rows=True", only_drops=True)
            earlier.append(({"empty_rows": True}, change))
    rows = _first_rows(reader, paths) if earlier else []
    for options, change in earlier:
        with suppress(InputError):  # so 0.14 gave no rows
            if _first_rows(replace(reader, **options), paths) != rows:
                yield change


def _of_delta_partitions(reader: Parquet, paths: tuple[str, ...]) -> Iterator[RowChange]:
    typed = with_partition_types(reader, readable_files(current_session(), paths))
    for name, kind in (typed.folder_types or {}).items():
        if kind in OF_DELTA:
            keep = f"folder_types={{{name!r}: {OF_DELTA[kind].__name__}}}"
            yield RowChange(f"the partition {name!r} has its zone, or None for empty text", keep, (name,))


def _first_rows(reader: Any, paths: tuple[str, ...]) -> list[Any]:
    session = current_session()
    files = evenly_spaced(readable_files(session, paths), MAX_LOCAL_FILES)
    rows: list[Any] = []
    counters, task.counters = task.counters, task.counters.copy()  # the job counts these rows
    try:
        for file in files:
            split = Split(path=file.path, name=file.name)
            with (
                suppress(InputError),
                closing(reader.batches(split, COMPARED_BYTES // len(files))) as batches,
            ):
                if (first := next(batches, None)) is not None:
                    rows.append(hash(repr([row for row in first.each() if not isinstance(row, InputError)])))
    finally:
        task.counters = counters
    if on_peers := tuple(filter(needs_peers, paths)):
        rows += first_rows_on_peers(session, on_peers, reader, may_skip=True)
    return rows
