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

from mapreduce import readers
from mapreduce.columns.rows import Names
from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.inputs.planning import Source
from mapreduce.job import Job, Step, identity
from mapreduce.steps.operations import LEFT, RIGHT, Join, Read, depth_of_match


def joined_with_file(steps: Mapping[str, Step], last: str, step: Step) -> tuple[dict[str, Step], Step] | None:
    """Return the step that reads the file of a join behind `last`, by its name, and the join that reads both.

    Returns:
        None unless the step is a join of which exactly one side names `last`.

    Raises:
        JobDefinitionError: the join has a mapper, or no reader for the file is known.
    """
    join = step.operation
    if not isinstance(join, Join) or join.may_match(LEFT, last) == join.may_match(RIGHT, last):
        return None
    side = RIGHT if join.may_match(LEFT, last) else LEFT
    pattern = join.table_name(side)
    if pattern in steps:  # an earlier step, which `then` does not connect
        return None
    reader = step.reader.sides[side] if hasattr(step.reader, "sides") else step.reader  # type: ignore[union-attr]
    reader = reader or _reader_like(steps, join.key)
    if reader is None or step.mapper is not None:
        raise JobDefinitionError(
            f"join: to join step {last!r} with {pattern!r}, give it a reader= and no mapper"
        )
    name = next(name for name in (f"read-{number}" for number in count(1)) if name not in steps)
    operation = Read(key=join.key, pattern=pattern, use_arrow=join.use_arrow)
    read = Step(reducer=identity, reader=reader, on_bad_record=step.on_bad_record, operation=operation)
    join = replace(join, left=name) if side == LEFT else replace(join, right=name)
    return {name: read}, replace(step, reader=None, after=(last, name), operation=join)


def _reader_like(steps: Mapping[str, Step], key: Names) -> Any:
    """Return the reader that all first steps have, with the key's types only; None if they differ."""
    found = set()
    types: dict[str, type] = {}
    for step in (step for step in steps.values() if not step.after):
        typed_key = set(key) - set(step.operation.undeclared if step.operation else ())
        sides: Any = getattr(step.reader, "sides", (step.reader,))
        for reader in sides:
            if type(reader) is readers.Parquet:
                types |= {name: kind for name, kind in (reader.folder_types or {}).items() if name in key}
                found.add(readers.Parquet())
            elif type(reader) in (readers.Csv, readers.JsonLines) and getattr(reader, "header", True) is True:
                types |= {name: kind for name, kind in (reader.types or {}).items() if name in typed_key}
                found.add(replace(reader, columns=None, types=None))
            else:
                return None
    if len(found) != 1:
        return None
    only: Any = found.pop()
    option = "folder_types" if type(only) is readers.Parquet else "types"
    return replace(only, **{option: types}) if types else only


def divided_sources(job: Job, step: Step, sources: Sequence[Source]) -> Sequence[Source]:
    """Return the inputs that a first step reads.

    Raises:
        InputError: there are none.
    """
    patterns = [one.operation.pattern for one in job.steps.values() if isinstance(one.operation, Read)]
    if not patterns:
        return sources
    if isinstance(operation := step.operation, Read):
        if found := [source for source in sources if depth_of_match(operation.pattern, source.name)]:
            return found
        raise InputError(f"join: no input matches {operation.pattern!r}; name it among the job's inputs")
    # A first join that names a file reads it even if a later one does, too.
    own = (operation.left, operation.right) if isinstance(operation, Join) else ()
    taken = [pattern for pattern in patterns if pattern not in own]
    if found := [one for one in sources if not any(depth_of_match(pattern, one.name) for pattern in taken)]:
        return found
    raise InputError(
        f"all inputs belong to a later join ({', '.join(map(repr, taken))}); name the first step's too"
    )
