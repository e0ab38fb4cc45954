"""Rewrites a job so that its steps say what is kept. Both engines then run it like any other.

The number of partitions follows the size of the input, so shuffled runs would be of no use once a file is
added. A kept first step with a shuffle is therefore cut in two::

    NAME.map   mapper and combiner; its parts are the combined pairs of each split
    NAME       shuffles these pairs, and reduces them

The reducer gets the same values in the same order as without the cut.

A named step without a shuffle also keeps the steps that it reads. Its tasks can then be reused one by one,
because their input is the same in the next run.

Parts name the classes of their rows, and their digests say nothing of these classes' methods. So a step that
reads parts names the classes that they may have.

Shell: looks at the user's code.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import is_dataclass, replace
from enum import Enum
from typing import Any

from mapreduce.errors import UsageError
from mapreduce.job import MAP_SIDE, Job, Keep, Step, TotalOrder
from mapreduce.kept.fingerprints import own_definitions
from mapreduce.plan import execution_order, lineage
from mapreduce.specs.options import JobOptions

__all__ = ["marked", "row_classes"]

_NAME_CHARS = 64


def marked(job: Job, options: JobOptions) -> Job:
    """Return the job with the option `keep` applied to all its steps, and its kept first steps cut in two.

    Raises:
        JobDefinitionError: the option is no name.
    """
    steps = dict(job.steps)
    for name, step in steps.items():
        # Only a session needs the random ids, with which a repeated submission would be another job.
        if step.keep and step.keep.id and options.get("kept") is None:
            steps[name] = replace(step, keep=replace(step.keep, id=name))
    if options["keep"] is not None:
        if options["limit"]:
            raise UsageError("--keep cannot be combined with --limit: a part of the input is never kept")
        keep, _, version = options["keep"].partition("@")
        for name, step in steps.items():
            if step.keep is None or step.keep.name is None:
                given = replace(step.keep or Keep(), name=keep, version=version or None)
                steps[name] = replace(step, keep=given)
    if isinstance(options["records"], Iterable) and iter(options["records"]) is options["records"]:
        options["records"] = list(options["records"])  # they are read twice
    for name in reversed(execution_order(steps)):
        if (named := steps[name].keep) and named.name is not None and steps[name].map_only:
            for before in steps[name].after:
                own = steps[before].keep or Keep()
                if own.name is None and not own.is_done:
                    own = replace(own, name=named.name, version=named.version)
                    steps[before] = replace(steps[before], keep=own)
    result: dict[str, Step] = {}
    for name, step in steps.items():
        if _can_be_cut(name, step, steps) and not options["limit"]:
            result[name + MAP_SIDE], result[name] = _halves(name, step)
        else:
            result[name] = step
    result = {name: _with_definitions(step, options) for name, step in result.items()}
    _add_row_classes(result)
    is_same = all(job.steps.get(name) is step for name, step in result.items())
    return job if is_same else replace(job, steps=result)


def _can_be_cut(name: str, step: Step, steps: dict[str, Step]) -> bool:
    if step.keep is None or step.keep.name is None or step.after or step.map_only or step.uses_tables:
        return False
    # The second half's map tasks run neither hook, and the borders of a total order come from the input.
    may_need_hooks = callable(step.partitioner) or callable(step.sort_values)
    has_hooks = callable(step.setup) or callable(step.teardown)
    if (may_need_hooks and has_hooks) or isinstance(step.partitioner, TotalOrder):
        return False
    return name + MAP_SIDE not in steps and len(name + MAP_SIDE) <= _NAME_CHARS


def _halves(name: str, step: Step) -> tuple[Step, Step]:
    assert step.keep is not None
    first = replace(step, reducer=None, partitioner=None, partitions=None, sort_values=False)
    second = replace(
        step, mapper=None, combiner=None, reader=None, inputs=(), on_bad_record="fail", needs=None
    )
    return (
        replace(first, keep=Keep(name=step.keep.name, version=step.keep.version, side="map")),
        replace(second, after=(name + MAP_SIDE,), keep=replace(step.keep, side="reduce")),
    )


def _with_definitions(step: Step, options: JobOptions) -> Step:
    """Let a step that reads values from memory name their classes: pickles hold only the names."""
    items = getattr(step.inputs, "items", None)
    values: Any = options["records"] if items is None else items.values
    if step.after or not isinstance(values, Iterable) or (step.keep and step.keep.definitions):
        return step
    found = tuple(own_definitions(values))
    return replace(step, keep=replace(step.keep or Keep(), definitions=found)) if found else step


def row_classes(steps: Iterable[Step]) -> tuple[type, ...]:
    """Return the user's classes that the parts of some steps may name, in a fixed order."""
    steps = list(steps)
    held = [(it.mapper, it.combiner, it.reducer, it.reader, it.keep and it.keep.definitions) for it in steps]
    classes = [one for one in own_definitions(held) if isinstance(one, type)]
    mappers = [one for step in steps for one in getattr(step.mapper, "mapper_classes", ())]
    has_pickles = any(step.pickles for step in steps)
    classes = [
        one
        for one in classes
        if is_dataclass(one) or issubclass(one, Enum | tuple) or (has_pickles and one not in mappers)
    ]
    return tuple(sorted(classes, key=lambda one: (one.__module__, one.__qualname__)))


def _add_row_classes(steps: dict[str, Step]) -> None:
    for name, step in steps.items():
        if step.keep and step.keep.name is not None and step.after:
            before = [steps[one] for one in lineage(steps, step.after)]
            if (classes := row_classes(before)) != step.keep.definitions:
                steps[name] = replace(step, keep=replace(step.keep, definitions=classes))
