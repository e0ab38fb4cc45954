"""Looks at the files of a table in folders: for the types that they record, their states, and for slips.

A *slip* is a likely mistake of a script that writes straight into a folder such as `visits/day=1`.

Shell: lists files, and warns.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache, partial

from mapreduce.errors import JobError, RingreduceError
from mapreduce.interfaces.datasets.columns.known import columns_of
from mapreduce.interfaces.datasets.columns.of_sources import columns_of_reader
from mapreduce.interfaces.datasets.logical.nodes import Node, Read
from mapreduce.interfaces.sessions.session import Session, current_session
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.inputs.names import is_ring, is_url, shown, without_secrets
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.records.outputs.changed_folders import States, digest_of, noted, one_write
from mapreduce.records.readers.field_samples import FieldSample
from mapreduce.records.readers.folders import agreed_types, folder_columns, folder_type
from mapreduce.system.warning_lines import warn

MANY_PARTS = 8
SMALL_PART_BYTES = 1 << 20


def types_recorded_in(session: Session, paths: Iterable[str]) -> dict[str, type]:
    """Return the types of folder columns on which the files of these inputs agree."""
    return agreed_types(file_sizes(session, paths))


def file_sizes(session: Session, paths: Iterable[str]) -> dict[str, int]:
    """Return the name and size of each file of those inputs that can be listed."""
    return {file.name: file.size_bytes for path in paths for file in _files(session, path)}


def dates_in_folders(read: Read, columns: Names) -> dict[str, FieldSample]:
    """Return the values of each of these columns that has no declared type, and whose folders name dates."""
    is_parquet = type(read.reader) is readers.Parquet
    declared = getattr(read.reader, "folder_types" if is_parquet else "types", None) or ()
    wanted = [name for name in columns if name not in declared and (is_parquet or name in read.folder_names)]
    if not wanted:
        return {}
    try:
        folders = [folder_columns(file.name) for file in _files_in_folders(current_session(), read)]
    except RingreduceError:  # the action reports it
        return {}
    samples = {name: FieldSample(is_whole=True) for name in wanted}
    for name, sample in samples.items():
        sample.add(list({text: None for one in folders if (text := one.get(name))}))
    return {name: sample for name, sample in samples.items() if sample.begins_with_dates}


def folders_of_input(session: Session, read: Read) -> States:
    """Return the path and state of each folder such as `day=1` in an input, unless `where=` rules it out."""
    files = _files_in_folders(session, read)
    if files and type(read.reader) is readers.Parquet:
        from mapreduce.interfaces.datasets.sources.ruled_out import ruled_out

        unread = ruled_out(read.reader, [file.name for file in files])
        files = [file for file in files if file.name not in unread]
    states_on_ring = cache(partial(ring_states, session))
    versions: dict[str, dict[str, str]] = {}
    for file in files:
        folder, _, last = _path_of(file).rpartition("/")
        if is_ring(folder):
            table = min(outputs_around(folder), key=len)
            version = states_on_ring(table).get(folder.removeprefix(f"{table}/"), "")
        else:
            version = file.version if is_url(folder) else _local_version(file.path)
        versions.setdefault(folder, {})[last] = version
    return {folder: digest_of(own) for folder, own in versions.items()}


def ring_states(session: Session, table: str) -> States:
    """Return the present states of a table on the ring; none if they cannot be read."""
    with one_write(), suppress(JobError):
        session.engine.note_folders(table)
        return noted(table.removesuffix("/")) or {}
    return {}


def _local_version(path: str) -> str:
    try:
        status = os.stat(path)
    except OSError:  # it has just been replaced
        return ""
    return f"{status.st_ino} {status.st_size} {status.st_mtime_ns}"


def _files_in_folders(session: Session, read: Read) -> list[InputSource]:
    # No job writes a table to a web server, and each of its files would cost a request.
    paths = [path for path in read.inputs.paths if not path.startswith(("http://", "https://"))]
    files = (file for path in paths for file in _files(session, path))
    return [
        file for file in files if "=" in file.name and any(outputs_around(_path_of(file).rpartition("/")[0]))
    ]


def _path_of(file: InputSource) -> str:
    return file.name if is_ring(file.name) else file.path


def _files(session: Session, path: str) -> Sequence[InputSource]:
    # If the files are needed, a job reports the problem.
    with suppress(JobError, OSError), session.engine.sources([path], hidden=False) as files:
        return files
    return []


def warn_of_slips(session: Session, rows: Node, path: str, partition_by: Names) -> None:
    """Look at an output that has just been written, if it is a folder of a table."""
    path = path.rstrip("/")
    around = list(outputs_around(path))
    if not around:
        return
    values = folder_columns(f"{path.removeprefix(around[-1])}/")
    columns = list(dict.fromkeys([*values, *partition_by]))
    remedy = f"write to {_shown(around[-1])} with partition_by={columns} and replace_partitions=True"
    for column in values.keys() & set(partition_by):
        warn(f"{_shown(path)}: gets a second level of {column}= folders, which readers may miss; {remedy}")
    for folder in (path, *around[:-1]):
        if (twin := _other_spelling(folder)) and _files(session, twin):
            warn(f"{_shown(folder)} and {_shown(twin)} name one value, and both are read; keep to one name")
    if partition_by:
        return
    files = _files(session, path)
    if len(files) >= MANY_PARTS and sum(file.size_bytes for file in files) < len(files) * SMALL_PART_BYTES:
        warn(f"{_shown(path)}: has {len(files)} small parts; for one, {remedy}", kind="small parts")
    if not (files and files[0].name.endswith(".parquet")):
        return
    stored = columns_of_reader(readers.Parquet(), [path]) or columns_of(rows)
    for column, text in values.items():
        guessed = folder_type(text or "")
        if stored and stored.types.get(column) in ("str", "string") and guessed is not str:
            warn(
                f"{_shown(path)}: its files store column {column!r} as text, but in folders whose files lack "
                f"it, readers may take it for {guessed.__name__}; leave the column out, or {remedy}",
                kind=f"stored folder column {column}",
            )


def _other_spelling(folder: str) -> str:
    """Return `month=1` for `month=01`, and the reverse; else ""."""
    text = os.path.basename(folder).partition("=")[2]
    if folder_type(text) is not int:
        return ""
    other = f"0{text}" if len(text) == 1 else str(int(text))
    return "" if other == text else folder.removesuffix(text) + other


def _shown(path: str) -> str:
    return shown(without_secrets(path))
