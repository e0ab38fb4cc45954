"""Which files each first step reads, and how they are cut into tasks.

A job has one list of sources. Those that a step names itself (`Step(inputs=…)`) are marked with their owner;
the others are the job's, and are read by the first steps that name none. If all first steps name the same
inputs, those are a default, which the job's inputs replace.

Like all planning, this depends on the job and its input alone, never on the number of workers. Only the
slices that a dataset has put into its job follow those.

Shell: builds on the planning of inputs, and writes values from memory to files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields, replace
from functools import partial
from itertools import pairwise
from math import log2
from typing import Any, BinaryIO

from mapreduce.errors import InputError, UsageError
from mapreduce.own_inputs import Items, OwnInputs
from mapreduce.plan import (
    DEFAULT_SPLIT_BYTES,
    SAMPLE_SPLIT_BYTES,
    SPREAD_TASKS,
    Split,
    wide_shares,
    wide_tasks,
)
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.columns.checks import reads_named_columns, runs_on_arrow
from mapreduce.records.inputs.names import is_ring
from mapreduce.records.inputs.remarks import Hidden, Remarks
from mapreduce.records.inputs.split_planning import (
    InputSource,
    Reader,
    expand,
    one_split,
    outline_splits,
    paths_of,
    plan_splits,
)
from mapreduce.records.inputs.stretches import LazySplits

# But each of so many files stays one part of an output, as scripts rely on.
UNCUT_FILES = 8
# Columns are summed so fast that even this much is a task of a few seconds.
MAX_SUMMED_BYTES = 256 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class _OwnSource(InputSource):
    owner: Items | tuple[str, ...] = ()


def own_inputs(step: PlannedStep) -> OwnInputs:
    """Return what a step says about its inputs."""
    return (
        step.inputs if isinstance(step.inputs, OwnInputs) else OwnInputs(paths=tuple(paths_of(step.inputs)))
    )


def item_starts(items: Items, job: PlannedJob) -> Sequence[int]:
    """Return the position of each task's first value in a job that reads them."""
    from mapreduce.packing.specs.given_records import stable_starts

    readers = [
        own_inputs(step) for step in job.steps.values() if step.inputs and own_inputs(step).owner is items
    ]
    batch_rows = max(one.batch_rows for one in readers) if items.may_vary else 1
    if items.may_vary and any(one.is_stable for one in readers):
        return stable_starts(items.values, batch_rows)
    return range(0, len(items.values) or 1, -(-items.per_task // batch_rows) * batch_rows)


def paths_of_steps(job: PlannedJob) -> list[str]:
    """Return the inputs that a job's steps name themselves."""
    return [path for step in job.steps.values() if step.inputs for path in own_inputs(step).paths]


def has_users_reader(step: PlannedStep) -> bool:
    """Whether the user's code reads a step's files. It may be slow, or notice where a split begins."""
    if step.reader is None:
        return False
    return hasattr(step.reader, "function") or not type(step.reader).__module__.startswith("mapreduce.")


def is_among(name: str, paths: Sequence[str]) -> bool:
    """Whether an input file may be one that these paths stand for. Of a glob, only the beginning counts."""
    for path in paths:
        stem = re.split(r"[*?\[]", path)[0]
        if name == path or name.startswith(stem if stem != path else path.rstrip("/") + "/"):
            return True
    return False


def is_from_memory(source: InputSource) -> bool:
    """Whether a source is a temporary file with items."""
    return isinstance(source, _OwnSource) and isinstance(source.owner, Items)


def sources_to_plan(
    job: PlannedJob, inputs: Sequence[str], work: str, *, hidden: Hidden
) -> list[InputSource]:
    """Return `all_sources` without warnings, for a job that is only planned."""
    find = partial(expand, hidden=hidden)
    return all_sources(
        job, find(inputs), inputs, expand=find, directory=lambda: work, remarks=Remarks(), warn=lambda _: None
    )


def all_sources(
    job: PlannedJob,
    given: list[InputSource],
    named: Sequence[str],
    *,
    expand: Callable[[Sequence[str]], list[InputSource]],
    directory: Callable[[], str],
    remarks: Remarks,
    warn: Callable[[str], Any],
    items_file: Callable[[], BinaryIO | None] = lambda: None,
    here: bool = False,
) -> list[InputSource]:
    """Return the job's sources and those of its steps, checked against their readers.

    Args:
        given, named: They are the job's sources, and the inputs by which the user has named them.
        expand: It returns the files that some paths stand for.
        directory: It makes a folder for temporary files.
        remarks, warn: They receive what the user should know.
        items_file: If it returns a file, all items are written there in order, instead of to their sources'
            paths.
        here: The tasks run in this process.

    Raises:
        UsageError: an input is missing, does not fit its reader, or would not be read.
    """
    steps = job.steps_with_sides
    owners = list(dict.fromkeys(own_inputs(step).owner for step in steps.values() if step.inputs))
    if given and not job.needs_inputs:
        given, owners = _without_overlap(given, named, owners)
    sources: list[InputSource] = []
    for number, owner in enumerate(owners):
        if isinstance(owner, Items):
            prefix = os.path.join(directory(), f"items-{number}")
            found = _written(owner, prefix, job, items_file(), here=here)
        else:
            reading_steps = {
                name: step for name, step in steps.items() if step.inputs and own_inputs(step).owner == owner
            }
            found = _checked_by_step(reading_steps, expand(owner), owner, remarks, warn)
        sources += _owned_by(owner, found)
    if given and owners:
        reading_steps = {name: step for name, step in job.steps.items() if not (step.after or step.inputs)}
        given = _checked_by_step(reading_steps, given, named, remarks, warn)
    elif given:
        given = _checked(job, given, named, remarks, warn)
    return given + sources


def _without_overlap(
    given: list[InputSource], named: Sequence[str], owners: list[Items | tuple[str, ...]]
) -> tuple[list[InputSource], list[Items | tuple[str, ...]]]:
    """Keep either the given inputs or the steps' own, for a job whose first steps all name theirs."""
    if len(owners) == 1 and not isinstance(owners[0], Items):
        return given, []  # the given inputs replace the only paths that the job names
    own_paths = {path for owner in owners if isinstance(owner, tuple) for path in owner}
    if named and set(named) <= own_paths:
        return [], owners  # the steps read them anyway
    raise UsageError("every first step of this job names its own inputs, so give the job none")


def _owned_by(owner: Items | tuple[str, ...], sources: list[InputSource]) -> list[InputSource]:
    """Tag sources with the step input that they came from, so that only its steps read them."""
    names = [one.name for one in fields(InputSource)]
    return [_OwnSource(owner=owner, **{name: getattr(source, name) for name in names}) for source in sources]


def _checked_by_step(
    steps: dict[str, PlannedStep],
    sources: list[InputSource],
    named: Sequence[str],
    remarks: Remarks,
    warn: Callable[[str], object],
) -> list[InputSource]:
    """Check sources against these steps only: the job's other steps read other files."""
    for name, step in steps.items():
        sources = _checked(PlannedJob(steps={name: step}), sources, named, remarks, warn)
    return sources


def _checked(
    job: PlannedJob,
    sources: list[InputSource],
    named: Sequence[str],
    remarks: Remarks,
    warn: Callable[[str], Any],
) -> list[InputSource]:
    if not reads_named_columns(job):
        return sources
    from mapreduce.steps.input_checks import checked_sources

    return checked_sources(job, sources, named, remarks, warn)


def _written(
    items: Items, prefix: str, job: PlannedJob, into: BinaryIO | None, *, here: bool
) -> list[InputSource]:
    from mapreduce.packing.specs.given_records import written_items

    count = len(items.values)
    write = partial(written_items, items.values, here=here)
    return [
        replace(write(start, stop, f"{prefix}-{task:05d}", into), name=f"items/{task:05d}")
        for task, (start, stop) in enumerate(pairwise([*item_starts(items, job), count]))
    ]


def sources_of(job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource]) -> Sequence[InputSource]:
    """Return the files that a first step reads: its own, else the job's, unless a later join names some."""
    if step.sides:
        return [file for side in step.sides.values() for file in sources_of(job, side, sources)]
    if any(one.inputs for one in job.steps.values()):
        marked = [one for one in sources if isinstance(one, _OwnSource)]
        if step.inputs and marked:
            owner = own_inputs(step).owner
            return [one for one in marked if one.owner == owner]
        sources = [one for one in sources if not isinstance(one, _OwnSource)]
    if not any(one.operation for one in job.steps.values()):
        return sources
    from mapreduce.steps.file_joins import divided_sources

    return divided_sources(job, step, sources)


def splits_of(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource], split_bytes: int
) -> list[Split]:
    """Return the splits of a first step, given all sources of its job."""
    if step.sides:
        _check_sides(job, step.sides.values(), sources)
        return [split for side in step.sides.values() for split in splits_of(job, side, sources, split_bytes)]
    splits = list(lazy_splits(job, step, sources, split_bytes))
    if not hasattr(step.reader, "multiline"):  # few jobs need the modules for CSV
        return splits
    from mapreduce.packing.specs.csv_splits import with_cut_files

    own = own_inputs(step)
    fitting_bytes = _fitting_split_bytes(job, step, sources_of(job, step, sources), split_bytes)
    return list(with_cut_files(job, step, own, splits, own.split_bytes or fitting_bytes))


def lazy_splits(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource], split_bytes: int, growth: int = 1
) -> LazySplits:
    """Like `splits_of`, but it searches no file for borders of rows.

    Splits whose size the step has not chosen are `growth` times as large.
    """
    from mapreduce.records.readers import Text

    if step.sides:
        _check_sides(job, step.sides.values(), sources)
        sides = [lazy_splits(job, side, sources, split_bytes, growth) for side in step.sides.values()]
        return LazySplits([split for side in sides for split in side.outline])
    own = own_inputs(step)
    reader = step.reader or Text()
    files = sources_of(job, step, sources)
    if own.whole_files:
        files = [replace(file, splittable=False) for file in files]
    if step.skips_damaged_files:
        from mapreduce.records.readers.file_checks import for_checks

        files = for_checks(files, reader)
    split_bytes = growth * _fitting_split_bytes(job, step, files, split_bytes)
    if own.items is not None or own.has_part_per_file:  # each file is a task, however many there are
        splits = [split for file in files for split in plan_splits([file], reader, split_bytes)]
    else:
        is_kept = bool(step.keep and step.keep.name and step.map_only)
        splits = outline_splits(files, reader, own.split_bytes or split_bytes, is_stable=is_kept)
        if own.width and not own.split_bytes and growth == 1:
            splits = _wide_splits(splits, own, files, reader, split_bytes)
        if own.batch_files and not own.split_bytes and growth == 1:
            from mapreduce.packing.specs.batch_splits import packed_for_batches

            splits = packed_for_batches(splits, reader, own.batch_files, is_stable=is_kept)
    planned = LazySplits(_without(own.skipped, splits) if own.skipped else splits)
    if own.window is None:
        return planned
    own.window.total = len(planned)
    return LazySplits(planned[own.window.start : own.window.stop])


def _without(names: frozenset[str], splits: list[Split]) -> list[Split]:
    """Drop some files from splits. One split stays in any case, to give the rows their columns."""
    shares = ([file for file in split.files or (split,) if file.name not in names] for split in splits)
    return [one_split(files) for files in shares if files] or splits[:1]


def _fitting_split_bytes(
    job: PlannedJob, step: PlannedStep, files: Sequence[InputSource], split_bytes: int
) -> int:
    """Return a smaller split size for a function that may be slow, or a larger one for sums."""
    own = own_inputs(step)
    size_bytes = sum(file.size_bytes for file in files)
    is_one_file = len(files) == 1 and own.paths == (files[0].name,)
    has_own_parts = (step.map_only or own.has_part_per_split) and len(files) >= UNCUT_FILES
    may_be_cut = not has_own_parts and (is_one_file or not own.is_stable)
    if own.spreads and may_be_cut:
        spread_bytes = size_bytes // SPREAD_TASKS + 1
        if own.is_aligned and size_bytes > DEFAULT_SPLIT_BYTES:
            spread_bytes = 1 << round(log2(spread_bytes))
        return min(split_bytes, spread_bytes)
    growth = size_bytes / (SPREAD_TASKS * DEFAULT_SPLIT_BYTES)
    if growth <= 1 or not _sums_columns(job, step, files):
        return split_bytes
    # Each task may shuffle every key, and more cores do not make up for that. So from `SPREAD_TASKS`
    # tasks on they grow in size, up to eightfold, and only then in number.
    larger_bytes = int(split_bytes * min(growth, MAX_SUMMED_BYTES / DEFAULT_SPLIT_BYTES))
    return max(split_bytes, min(larger_bytes, MAX_SUMMED_BYTES))


def _wide_splits(
    splits: list[Split], own: OwnInputs, files: Sequence[InputSource], reader: Reader, split_bytes: int
) -> list[Split]:
    """Cut the files anew if their splits are too few or too uneven for the input's `width`."""
    sizes = [file.size_bytes for file in files]
    if sum(sizes) <= own.wide_from_bytes or any(split.files for split in splits):
        return splits
    wanted = wide_tasks(sum(sizes), own.width)
    is_even = min(split_bytes, max(sizes)) * wanted <= 2 * sum(sizes)  # small files keep no slot busy
    if is_even and len(LazySplits(splits)) >= wanted:
        return splits
    wide = []
    for file, tasks in zip(files, wide_shares(sizes, own.width), strict=True):
        own_bytes = min(split_bytes, file.size_bytes // tasks + 1)
        wide += outline_splits([file], reader, own_bytes, is_stable=False)
    return wide


def _check_sides(job: PlannedJob, sides: Iterable[PlannedStep], sources: Sequence[InputSource]) -> None:
    """Refuse a new file that a task would take for one of the other table; the client has seen the others."""
    left, right = sides
    for side in (left, right):
        for file in sources_of(job, side, sources):
            if is_among(file.name, own_inputs(left).paths) != (side is left):
                raise InputError(f"join: {file.name} has appeared while the job began; run it again")


def sample_splits(job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource]) -> LazySplits:
    """Return the splits among which a consecutive sample chooses. A function with state needs whole ones."""
    own = own_inputs(step)
    if own.width:  # it may follow the slots, and the sample decides the parts
        step = replace(step, inputs=replace(own, width=0))
    split_bytes = DEFAULT_SPLIT_BYTES if own.has_stateful_function else SAMPLE_SPLIT_BYTES
    return lazy_splits(job, step, sources, split_bytes)


def task_inputs(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource], split_bytes: int
) -> list[Split]:
    """Return what each map task of a first step opens: a split, or one of the step's `slices`."""
    splits = splits_of(job, step, sources, split_bytes)
    if step.slices is None:
        return splits
    from mapreduce.slices import sliced_splits

    return sliced_splits(splits, step.slices, own_inputs(step).expected_splits)


def _sums_columns(job: PlannedJob, step: PlannedStep, files: Sequence[InputSource]) -> bool:
    """Whether a step is an aggregate on columns, and nothing needs its tasks to be small."""
    # Tasks on the ring run where their block is stored.
    is_bound = (
        job.keeps or job.task_timeout_s or step.task_timeout_s or any(is_ring(one.name) for one in files)
    )
    is_aggregate = hasattr(step.operation, "results") and step.mapper is None
    return is_aggregate and not is_bound and runs_on_arrow(job, step)
