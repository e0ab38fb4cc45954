"""Prepares the reader of a step that reads a dataset's files.

A task sees one file, but all tasks must give the same columns with the same types. So the compiler writes two
kinds of knowledge about the other files into the reader:

- the columns that only some files have, so that the others give None for them;
- the types that some parts record for folders such as `zip=01/`, so that no task guesses another one.

Shell: samples files.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.logical.nodes import Read
from mapreduce.interfaces.datasets.rules.unused_columns import first_columns_read
from mapreduce.interfaces.datasets.verb_functions import counted_table
from mapreduce.planned import PlannedStep
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.readers.rows import plain_name


def first_reader(step: PlannedStep, read: Read, stages: Sequence[Stage], used: Names | None) -> Any:
    """Return the reader for a step that applies these stages to the rows of `read`.

    The job reads only the `used` columns of those rows. None stands for all.
    """
    reader = step.reader or read.reader
    if used is not None and getattr(reader, "separators", None):
        reader = _with_unused_as_text(reader, used)
    is_text = reader is None or type(reader) is readers.Text
    if not is_text and read.inputs.items is None:  # asking for another reader's class would import it
        reader = _with_all_columns(reader, step, read)
    if not read.folder_types:
        return reader
    if type(reader) is readers.Parquet:
        return replace(reader, folder_types={**read.folder_types, **(reader.folder_types or {})})
    # A reader of text gives None for a declared column, unless the step fills it from the folder.
    if type(reader) in (readers.Csv, readers.JsonLines) and _fills_folder_columns(step, read, stages):
        return _with_declared_columns(reader, read.folder_types)
    return reader


def _with_unused_as_text(reader: Any, used: Names) -> Any:
    """A stray field among numbers with separators must not fail a job that never looks at them."""
    wanted = set(map(plain_name, used))
    unused = [
        name for name in reader.inferred if name in reader.separators and plain_name(name) not in wanted
    ]
    return (
        replace(reader, types={name: str if name in unused else kind for name, kind in reader.types.items()})
        if unused
        else reader
    )


def _with_all_columns(reader: Any, step: PlannedStep, read: Read) -> Any:
    if type(reader) is readers.Parquet:
        from mapreduce.interfaces.datasets.columns.of_parquet import with_optional_columns

        reader = replace(reader, opens_cut_files=_may_write_empty_tables(step))
        used = first_columns_read(step)
        return with_optional_columns(reader, read.inputs.paths, read.layouts_on_peers or (), used)
    if type(reader) is readers.Csv:
        from mapreduce.interfaces.datasets.sources.sampling import with_all_columns

        return with_all_columns(reader, read.inputs.paths)
    return reader


def _may_write_empty_tables(step: PlannedStep) -> bool:
    """Whether a table without rows can become a part. Then a file that `where=` rules out still shows."""
    is_count = any(stage.call.function is counted_table for stage in getattr(step.mapper, "stages", ()))
    return step.map_only and step.uses_tables and not is_count


def _fills_folder_columns(step: PlannedStep, read: Read, stages: Sequence[Stage]) -> bool:
    """A ready-made step does that itself, and any other by one of the read's `folder_stages`."""
    if step.operation is not None and step.mapper is None:
        return True
    fillers = [stage.call.function for stage in read.folder_stages or ()]
    return any(stage.call.function is filler for stage in stages for filler in fillers)


def _with_declared_columns(reader: Any, folder_types: dict[str, type]) -> Any:
    """Add the folders' types to the `types=` of a reader of CSV or JSON. The user's own ones win."""
    types = dict(reader.types or {})
    added = [name for name in folder_types if name not in types and name in (reader.columns or [name])]
    if type(reader) is readers.Csv:
        reader = replace(reader, all_columns=tuple(dict.fromkeys([*reader.all_columns, *added])))
    return replace(reader, types=types | {name: folder_types[name] for name in added} or None)
