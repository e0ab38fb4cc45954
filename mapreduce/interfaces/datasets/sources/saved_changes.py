"""Finds the `RowChange`s that follow from what files hold, and from how they were saved.

Shell: samples files, and runs jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from typing import Any

from mapreduce.engines.kept.changed_rows import RowChange
from mapreduce.errors import InputError
from mapreduce.interfaces.datasets.sources.changed_values import EMPTY_ROW, LINE_END, findings_in, gap_in
from mapreduce.interfaces.datasets.sources.sample_positions import needs_peers
from mapreduce.interfaces.datasets.sources.sample_reading import (
    decoding_of,
    first_rows_on_peers,
    good_and_bad,
    opened_batches,
    readable_files,
    untyped,
)
from mapreduce.interfaces.sessions.session import current_session
from mapreduce.records.readers import Csv, JsonLines, Parquet, Text
from mapreduce.records.readers.documents import SelectedJson
from mapreduce.records.readers.folders import OF_DELTA
from mapreduce.records.readers.lake_tables import with_partition_types

COMPARED_BYTES = 4 << 10  # of each file


def changes_by_content(reader: Any, paths: tuple[str, ...]) -> Iterator[RowChange]:
    """Yield how a reader's rows may differ from those of 0.14."""
    findings = cache(partial(findings_in, reader, paths))

    def has(finding: str) -> Callable[[], bool]:
        return lambda: finding in findings()

    if isinstance(reader, Parquet):
        yield from _of_delta_partitions(reader, paths)
    if isinstance(reader, Text) and reader.translates_line_ends:
        yield RowChange("a delimiter's \\n matches \\r\\n too", "exact_line_ends=True", occurs=has(LINE_END))
    if isinstance(reader, Csv):
        for name in reader.separators or ():
            yield RowChange(f"column {name!r} is read as numbers", "decimal='.'", (name,))
        if reader.skipinitialspace is None:
            what = "the space after each delimiter is removed"
            yield RowChange(what, "skipinitialspace=False", occurs=partial(_has_spaced_file, reader, paths))
        if reader.empty_rows is None:
            yield RowChange(
                "empty rows are skipped", "empty_rows=True", only_drops=True, occurs=has(EMPTY_ROW)
            )
    for name in reader.dates if isinstance(reader, Csv | JsonLines | SelectedJson) else ():
        what = f"words such as 'NA' among the dates of column {name!r} are None"
        keep = f"types={{{name!r}: str}}" if isinstance(reader, Csv) else "nulls=[]"
        yield RowChange(what, keep, (name,), occurs=has(gap_in(name)))


def _of_delta_partitions(reader: Parquet, paths: tuple[str, ...]) -> Iterator[RowChange]:
    typed = with_partition_types(reader, readable_files(current_session(), paths))
    for name, kind in (typed.folder_types or {}).items():
        if kind in OF_DELTA:
            keep = f"folder_types={{{name!r}: {OF_DELTA[kind].__name__}}}"
            yield RowChange(f"the partition {name!r} has its zone, or None for empty text", keep, (name,))


def _has_spaced_file(reader: Csv, paths: tuple[str, ...]) -> bool:
    """The first lines of each file decide whether it loses its spaces."""
    today = untyped(reader)
    return _first_rows(today, paths) != _first_rows(replace(today, skipinitialspace=False), paths)


def _first_rows(reader: Csv, paths: tuple[str, ...]) -> list[Any]:
    session = current_session()
    decoded = replace(reader, **decoding_of(session))
    rows: list[Any] = []
    for file in readable_files(session, paths):
        with suppress(InputError), opened_batches(decoded, file, COMPARED_BYTES) as batches:
            filled = filter(None, (good_and_bad(batch)[0] for batch in batches))
            rows.append(hash(repr(next(filled, None))))
    if on_peers := tuple(filter(needs_peers, paths)):
        rows += first_rows_on_peers(session, on_peers, reader, may_skip=True)
    return rows
