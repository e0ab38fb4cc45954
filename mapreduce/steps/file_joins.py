"""Joins of an earlier step with a file: `counts.then(steps.join("count", "cities.csv", on="city"))`.

`Job.then` gives the file a first step of its own, with the operation `Read`. That step reads the inputs that
match the join's pattern, and the job's other first steps read the rest.

Shell: looks at readers, which open files.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from typing import Any

from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.job import identity
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.inputs.split_planning import InputSource, Reader
from mapreduce.steps.operations import LEFT, RIGHT, Join, Read, depth_of_match


def joined_with_file(
    steps: Mapping[str, PlannedStep], last: str, step: PlannedStep
) -> tuple[dict[str, PlannedStep], PlannedStep] | None:
    """Split a join of step `last` with a file into a step that reads the file and a join of two steps.

    Returns:
        ({name: reading step}, new join), or None if `step` does not join `last` with a file.

    Raises:
        JobDefinitionError: the join has a mapper, or no reader for the file is known.
    """
    join = step.operation
    if not isinstance(join, Join):
        return None
    last_is_left = join.may_match(LEFT, last)
    last_is_right = join.may_match(RIGHT, last)
    if last_is_left == last_is_right:
        return None
    file_side = RIGHT if last_is_left else LEFT
    pattern = join.table_name(file_side)
    if pattern in steps:  # an earlier step, which `then` does not connect
        return None
    side_readers = getattr(step.reader, "sides", None)
    given_reader = step.reader if side_readers is None else side_readers[file_side]
    reader = given_reader or _inherited_reader(steps, join.key)
    if reader is None or step.mapper is not None:
        raise JobDefinitionError(
            f"join: to join step {last!r} with {pattern!r}, give it a reader= and no mapper"
        )
    candidates = (f"read-{number}" for number in count(1))
    name = next(name for name in candidates if name not in steps)
    operation = Read(key=join.key, pattern=pattern, use_arrow=join.use_arrow)
    read = PlannedStep(reducer=identity, reader=reader, on_bad_record=step.on_bad_record, operation=operation)
    join = replace(join, left=name) if file_side == LEFT else replace(join, right=name)
    return {name: read}, replace(step, reader=None, after=(last, name), operation=join)


def _inherited_reader(steps: Mapping[str, PlannedStep], key: Names) -> Reader | None:
    """Return the reader that all first steps share, or None if they differ.

    The joined file has other columns, so only the declared types of the key carry over.
    """
    plain_readers = set()
    types: dict[str, type] = {}
    first_steps = [step for step in steps.values() if not step.after]
    for step in first_steps:
        typed_key = set(key) - set(step.operation.undeclared if step.operation else ())
        sides: Any = getattr(step.reader, "sides", (step.reader,))
        for reader in sides:
            if type(reader) is readers.Parquet:
                types |= {name: kind for name, kind in (reader.folder_types or {}).items() if name in key}
                plain_readers.add(readers.Parquet())
            elif type(reader) in (readers.Csv, readers.JsonLines) and getattr(reader, "header", True) is True:
                types |= {name: kind for name, kind in (reader.types or {}).items() if name in typed_key}
                plain_readers.add(replace(reader, columns=None, types=None))
            else:
                return None
    if len(plain_readers) != 1:
        return None
    shared: Reader = plain_readers.pop()
    if not types:
        return shared
    if isinstance(shared, readers.Csv | readers.JsonLines):
        return replace(shared, types=types)
    return readers.Parquet(folder_types=types)


def divided_sources(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource]
) -> Sequence[InputSource]:
    """Return the inputs that a first step reads.

    Raises:
        InputError: no input is left for the step.
    """
    operations = [other.operation for other in job.steps.values()]
    patterns = [read.pattern for read in operations if isinstance(read, Read)]
    if not patterns:
        return sources
    operation = step.operation
    if isinstance(operation, Read):
        matching = [source for source in sources if depth_of_match(operation.pattern, source.name)]
        if not matching:
            raise InputError(f"join: no input matches {operation.pattern!r}; name it among the job's inputs")
        return matching
    if isinstance(operation, Join):
        # A join reads the files that it names, even if a later join names them too.
        patterns = [pattern for pattern in patterns if pattern not in (operation.left, operation.right)]
    unclaimed = [
        source for source in sources if not any(depth_of_match(pattern, source.name) for pattern in patterns)
    ]
    if unclaimed:
        return unclaimed
    raise InputError(
        f"all inputs belong to a later join ({', '.join(map(repr, patterns))}); name the first step's too"
    )
