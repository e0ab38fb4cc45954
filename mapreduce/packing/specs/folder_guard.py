"""Refuses a job that would replace folders such as `day=1/` with rows that lack their column.

`partition_by` stores that column only in the folders' names, and a mapper does not get it. If
such rows replace their own input, nothing can bring the column back. A job may go on if it gets the column,
chooses its columns, or reads its files' paths.

Shell: looks into inputs.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from mapreduce.errors import OutputError
from mapreduce.own_inputs import OwnInputs
from mapreduce.packing.specs.step_inputs import sources_of
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers
from mapreduce.records.inputs.names import is_ring, shown
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.inputs.streams import open_source
from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.records.outputs.destinations import local_directory
from mapreduce.records.outputs.listed_files import marked_parts
from mapreduce.records.outputs.publishing import SUCCESS
from mapreduce.records.outputs.repeats import may_read
from mapreduce.records.outputs.styles import is_part
from mapreduce.records.readers.folders import folder_columns

MAX_LINE_BYTES = 1 << 20


def check_job_reads_folders(job: PlannedJob, sources: Sequence[InputSource], output: str) -> None:
    """Raise `OutputError` if a job would lose a column by replacing `output`."""
    if not any("=" in source.name for source in sources):
        return
    for step in job.steps.values():
        is_of_dataset = isinstance(step.inputs, OwnInputs)  # which is checked before its first job
        if not (step.after or is_of_dataset) and _ignores_folders(step):
            check_no_column_is_lost(sources_of(job, step, sources), output)


def omits_folder_columns(reader: object) -> bool:
    """Whether a reader leaves these columns out, although the user has not chosen its columns."""
    return not isinstance(reader, readers.Parquet) and getattr(reader, "columns", None) is None


def check_no_column_is_lost(files: Iterable[InputSource], output: str, kept: Collection[str] = ()) -> None:
    """Raise `OutputError` if these files have a column only in folders inside `output`, and not in `kept`."""
    first_parts: dict[str, InputSource] = {}
    for file in files:
        folder, _, last = file.name.rpartition("/")
        if "=" in folder and file.size_bytes and is_part(last) and not last.endswith(".parquet"):
            first_parts.setdefault(folder, file)
    replaced = [file for file in first_parts.values() if may_read(file.name, output)]
    # An output in folders also replaces a table whose `_SUCCESS` lists none.
    if not (replaced and (kept or _may_be_partitioned(output))):
        return
    staying = {*kept, *folder_columns(f"{output}/"), *folder_columns(f"{os.path.realpath(output)}/")}
    for file in replaced:
        columns = folder_columns(file.name).keys() - staying
        if columns and (lost := _missing_in(file, columns)):
            raise OutputError(
                f"{shown(output)}: replacing it would lose the column {min(lost)!r}, which is only in its "
                "folders' names; use read_csv or read_json without folder_columns=False, take the column "
                "from task.input_path, or choose another output"
            )


def _may_be_partitioned(output: str) -> bool:
    """Whether `partition_by` may have written an output, or one around it."""
    directory = local_directory(output)
    if directory is None:  # nothing else makes folders in a ring's output
        return is_ring(output) or _may_be_marked(output.rstrip("/"))
    directory = os.path.realpath(directory)
    for one in (directory, *outputs_around(directory)):
        with suppress(OSError):
            if marked_parts(Path(one, SUCCESS).read_bytes()):
                return True
    return False


def _may_be_marked(url: str) -> bool:
    from mapreduce.records.outputs.url_outputs import UrlStorage

    try:
        return any(marked_parts(UrlStorage(one).read(SUCCESS)) for one in (url, *outputs_around(url)))
    except PermissionError:  # then `overwrite` cannot read the list either, and removes no folder
        return False
    except OSError:
        return True


def _ignores_folders(step: PlannedStep) -> bool:
    from mapreduce.packing.user_code.state.reach import reach

    if not omits_folder_columns(step.reader):
        return False
    if step.operation is not None and step.mapper is None:  # a ready-made step adds them for these readers
        return not (type(step.reader) in (readers.Csv, readers.JsonLines) or hasattr(step.reader, "sides"))
    return "input_path" not in reach([step.mapper], through_data=False).names


def _missing_in(file: InputSource, columns: set[str]) -> set[str]:
    """Return the columns that a file's first line does not name, as a JSON object or as a header."""
    if is_ring(file.name):  # this process cannot open it
        return columns
    with open_source(file.path, file.name) as stream:
        line = stream.readline(MAX_LINE_BYTES).decode("utf-8-sig", "replace")
    if not line.startswith("{"):
        return columns - {name.strip('"\r\n') for name in re.split(r"[,;|\t]", line)}
    with suppress(ValueError):
        return columns.difference(json.loads(line))
    return columns
