"""Which destination an output goes to, as its path and the options say.

A new or empty directory (`mapreduce.records.outputs.publishing`), one that is replaced
(`mapreduce.records.outputs.replacing`), or below an fsspec URL (`mapreduce.records.outputs.url_outputs`); and
in it parts, or files by key or in folders (`mapreduce.records.outputs.dividing`). A style with a
`table_mode` replaces only some folders (`mapreduce.records.outputs.folder_tables`), even with `overwrite`.

Shell: looks for directories.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

from mapreduce.errors import OutputError
from mapreduce.records.inputs.local_files import with_home
from mapreduce.records.inputs.names import is_ring, is_url, shown
from mapreduce.records.outputs.publishing import Destination, Output, OutputDirectory
from mapreduce.records.outputs.styles import PARQUET, UPDATING, Style

if TYPE_CHECKING:
    from mapreduce.records.outputs.part_workers import Workers


_LOCAL = ("file://", "local://")


def destination_of(
    path: str | os.PathLike[str],
    style: Style,
    *,
    overwrite: bool = False,
    temp_dir: str | os.PathLike[str] | None = None,
    workers: Workers | None = None,
    inputs: Sequence[str] = (),
) -> Output:
    """Return the destination for an output.

    Args:
        path: It is a directory or an fsspec URL.
        overwrite: An earlier output at the path is replaced.
        temp_dir: Parts are stored here until they are uploaded to a URL.
        workers: They rewrite the parts that are staged at a URL, if these differ in columns or types.
        inputs: The job reads these; see `mapreduce.records.outputs.repeats`.

    Raises:
        OutputError: the path names ring files, which only a ring has.
    """
    path = with_home(os.fspath(path))
    if is_ring(path):
        raise OutputError(
            f"{shown(path)}: an output on the ring needs peers: use 'ringreduce submit', or for a script set "
            f"RINGREDUCE_ON=ring; or write ./{shown(path)} for a local directory"
        )
    path = local_directory(path) or path
    destination: Destination
    if style.table_mode and is_url(path):
        from mapreduce.records.outputs.url_tables import UrlTable

        destination = UrlTable(path, reads_table=style.table_mode == UPDATING, temp_dir=temp_dir)
    elif style.table_mode:
        from mapreduce.records.outputs.local_tables import LocalTable

        destination = LocalTable(path, reads_table=style.table_mode == UPDATING)
    elif is_url(path):
        from mapreduce.records.outputs.url_outputs import UrlDirectory

        destination = UrlDirectory(
            path,
            ending=style.ending,
            in_folders=style.in_folders,
            overwrite=overwrite,
            temp_dir=temp_dir,
            inputs=inputs,
        )
    elif overwrite:
        from mapreduce.records.outputs.replacing import ReplacedDirectory

        destination = ReplacedDirectory(path, ending=style.ending, in_folders=style.in_folders, inputs=inputs)
    else:
        destination = OutputDirectory(path, ending=style.ending, in_folders=style.in_folders)
    return styled(destination, style, workers)


def local_directory(output: str | os.PathLike[str]) -> str | None:
    """Return the path of an output; None if it is on the ring, or below a URL of another machine."""
    path = with_home(os.fspath(output))
    for protocol in _LOCAL:
        if path.startswith(protocol) and "::" not in path:
            path = path.removeprefix(protocol)
    return None if is_ring(path) or is_url(path) else path


def styled(destination: Destination, style: Style, workers: Workers | None = None) -> Output:
    """Return the output that writes files of this style to a destination."""
    if style.in_folders:
        from mapreduce.records.columns.partitioned import PartitionedOutput

        return PartitionedOutput(destination, style, workers)
    if style.format == PARQUET:
        from mapreduce.records.outputs.parquet_parts import ParquetParts

        return ParquetParts(destination, style, workers)
    if style.dialect:
        from mapreduce.records.outputs.csv_parts import CsvDrafts

        return CsvDrafts(destination, style, workers)
    if style.has_layout:
        from mapreduce.records.outputs.csv_parts import CsvParts

        return CsvParts(destination, style, workers)
    if style.by_key:
        from mapreduce.records.outputs.by_key import KeyedOutput

        return KeyedOutput(destination, style, workers)
    return destination
