"""Recognises the folder of a Delta, Iceberg or Hudi table by what lies beside its data files.

`mapreduce.records.readers.lake_tables` says why that matters. It looks at this machine's files and at URLs
itself. The files of the ring and of peers are examined where they are listed, and get a remark.

Shell: has files looked for.
"""

from __future__ import annotations

import glob
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import Remark, Remarks

DELTA = "Delta"
ICEBERG = "Iceberg"
HUDI = "Hudi"


def near_roots(folder: str) -> Iterator[tuple[str, str]]:
    """Yield the likeliest roots of a table with files in a folder, each with the name below it."""
    while "=" in folder.rpartition("/")[2]:
        folder = folder.rpartition("/")[0]
    yield folder, ""
    folder, _, child = folder.rpartition("/")
    if child == "data" or len(child) == 2:  # Delta may put files below random prefixes
        yield folder, child


def kind_by_markers(
    root: str, has_data: bool, exists: Callable[[str], Any], matches: Callable[[str], Any]
) -> str:
    """Return the kind of table that a folder is, or "". The root of an archive is "" too."""
    start = root and f"{root.rstrip('/')}/"
    if exists(f"{start}_delta_log"):
        return DELTA
    if exists(f"{start}.hoodie/hoodie.properties"):
        return HUDI
    return ICEBERG if has_data and matches(f"{glob.escape(start)}metadata/*.metadata.json*") else ""


def note_tables(
    paths: Iterable[str],
    exists: Callable[[str], Any],
    matches: Callable[[str], Any],
    remarks: Remarks,
    prefix: str = "",
) -> None:
    """Remark on the first table to which one of these files belongs. Messages put `prefix` before it."""
    if Remark.TABLE_LOG in remarks.counts:
        return
    folders = {path.rpartition("/")[0] for path in paths if path.endswith(".parquet")}
    for root, child in sorted({found for folder in folders for found in near_roots(folder)}):
        if kind_by_markers(root, child == "data", exists, matches):
            remarks.add(Remark.TABLE_LOG, shown(prefix + root))
            return
