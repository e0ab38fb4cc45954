"""Gives a job's Parquet readers the types that Delta tables declare for their partition columns.

Tasks see only data files, so the submitter reads the log, and the types travel in `folder_types`.

Shell: lists inputs.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from mapreduce.errors import InputError
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.names import is_on_peers, is_ring
from mapreduce.records.inputs.remarks import Hidden
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.readers.lake_tables import with_partition_types
from mapreduce.records.readers.parquet import Parquet
from mapreduce.steps.file_joins import divided_sources
from mapreduce.steps.step_readers import SideReaders


def with_declared_folders(
    job: PlannedJob, step: PlannedStep, paths: Sequence[str], *, hidden: Hidden
) -> PlannedStep:
    """Return a first step that reads these paths, or the same object if no log declares a type for it."""
    reader = step.reader
    try:
        files = expand(
            [path for path in paths if not (is_ring(path) or is_on_peers(path) or path == "-")],
            hidden=hidden,
        )
        files = files if step.inputs else list(divided_sources(job, step, files))
        if isinstance(reader, SideReaders):
            sides = list(reader.sides)
            for side, one in enumerate(reader.sides):
                if type(one) is Parquet:
                    of_side = [file for file in files if reader.join.side_of(file.name) == side]
                    sides[side] = with_partition_types(one, of_side)
            reader = replace(reader, sides=(sides[0], sides[1]))
        elif type(reader) is Parquet:
            reader = with_partition_types(reader, files)
    except (InputError, OSError):  # planning reports it
        return step
    return step if reader == step.reader else replace(step, reader=reader)
