"""Moves the steps that feed a shuffled join into its map tasks, so that their rows are not stored.

For `left.map(f).join(right, "id", partitions=8)`::

    before  [read left, f], [read right] -> [| join]
    after   [read left, f; read right | join]

Theory of operation
-------------------
The compiler gives each table of a join a step. Such a step becomes one of the join's `sides` if only the join
reads it, and its functions cannot tell. The join's map tasks then read the same splits and get the same rows.

But by default, the number of a join's partitions follows from the bytes that those steps store, and it
decides the parts of an output. So it must be known beforehand:

==================================================  ========================================================
the join                                            its tables
==================================================  ========================================================
has `partitions`, or its session has                are not stored
gets them from its files (`join_partitions`)        are not stored
reads large files on a ring, with no user function  are *measured* by a job that stores nothing
otherwise                                           are stored
==================================================  ========================================================

A step reads either files or other steps. So a table from files is stored unless the other one comes from
files too. A table is also stored:

- if it is joined with itself;
- if its function has state or options other than `divisible`, or reads `task.task_id` or `task.step`;
- with a named `keep`, in a launched script, or in a session that sets `encoding` or `errors`, or skips bad
  input;
- if its function may be slow, and gets more tasks in a step of its own.

The joined rows are stored if the next step is a shuffle or a slow function. An aggregate gets only its own
columns, and the pairs for `reduce_by_key` are made in the join's tasks.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from mapreduce.interfaces.datasets.chains import Chain, TableChain
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.step_graph import joins_of, readers_of, with_steps
from mapreduce.interfaces.datasets.rules.widths import side_for_slots
from mapreduce.interfaces.datasets.slicing.rewriting import sliced
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.interfaces.sessions.session import Session
from mapreduce.own_inputs import OwnInputs
from mapreduce.packing.specs.repeatable import may_repeat
from mapreduce.packing.specs.step_inputs import is_among
from mapreduce.plan import default_partitions
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.names import is_url

Sides = Mapping[str, PlannedStep]
# Storing smaller files costs less than another job.
MIN_MEASURED_BYTES = 1 << 20
# The paths of the left table travel with the job, and each task searches them.
MAX_PATHS = 256
_OF_ROWS_OR_TABLES = ("map", "flat_map", "filter", "map_batches", "map_tables", "per_row")


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job with the same result, whose joins run the steps before them where they can."""
    joins = joins_of(job)
    if not joins or facts.has_fixed_steps(job):
        return job
    readers = readers_of(job)
    changed: dict[str, PlannedStep | None] = {}
    for name in joins:
        join = job.steps[name]
        own = {one: job.steps[one] for one in join.after if readers[one] == [name]}
        fused = _fused(facts, join, {one: step for one, step in own.items() if can_be_side(step)})
        if fused.sides:
            changed |= {**dict.fromkeys(fused.sides), name: fused}
    return with_steps(job, changed)


def _fused(facts: Facts, join: PlannedStep, sides: Sides) -> PlannedStep:
    """Return a join that runs these steps itself, or else the join as it is."""
    if len(sides) == len(join.after) and not any(side.after for side in sides.values()):
        return _of_files(facts, join, sides)
    return with_later_sides(join, sides) if facts.partitions_of(join) else join


def can_be_side(step: PlannedStep) -> bool:
    """Whether a step only maps, has no settings of its own, and would do the same in another step's tasks."""
    mapper = step.mapper
    if not isinstance(mapper, Chain | TableChain):
        return False
    placed = {name: getattr(step, name) for name in ("reader", "inputs", "after", "pickles", "pieces")}
    if step != PlannedStep(mapper=mapper, **placed):
        return False
    if any(stage.call.shares for stage in mapper.stages):
        return False
    if any(stage.call.method not in _OF_ROWS_OR_TABLES for stage in mapper.stages):
        return False
    verdict = verdict_of(step)
    return not (verdict.asks_for_task or verdict.has_state)


def with_later_sides(join: PlannedStep, candidates: Sides) -> PlannedStep:
    """Return a join that runs those of the candidates which read other steps."""
    sides = {name: side for name, side in candidates.items() if side.after}
    after = [before for name in join.after for before in (sides[name].after if name in sides else (name,))]
    if not sides or len(set(after)) < len(after):  # a task tells its table by the step that it reads
        return join
    return replace(join, after=tuple(after), sides=sides)


def _of_files(facts: Facts, join: PlannedStep, sides: Sides) -> PlannedStep:
    """Return a join that reads both tables' files itself, if it can."""
    session = facts.session
    measure = None if join.partitions or facts.partitions_of(join) else facts.measure
    inputs = [side.inputs for side in sides.values() if isinstance(side.inputs, OwnInputs)]
    left, right = inputs
    paths = (*left.paths, *right.paths)
    if not (0 < len(left.paths) <= MAX_PATHS and right.paths) or "-" in paths:
        return join
    with_functions = {name: side for name, side in sides.items() if verdict_of(side).calls}
    if measure and (with_functions or not _may_read_twice(session, paths)):
        return join
    if measure and not all(map(may_repeat, sides.values())):
        return join
    left_files, right_files = map(facts.files, inputs)
    if left_files is None or right_files is None:
        return join
    if not all(is_among(file.name, left.paths) for file in left_files):
        return join
    if any(is_among(file.name, left.paths) for file in right_files):  # a task tells its table by its file
        return join
    if any(_is_sliced(facts, name, side) for name, side in with_functions.items()):
        return join
    if measure:
        if sum(file.size_bytes for file in (*left_files, *right_files)) < MIN_MEASURED_BYTES:
            return join
        join = replace(join, partitions=default_partitions(measure(sides), join.width))
    split_bytes = min(filter(None, (left.split_bytes, right.split_bytes)), default=0)
    return replace(join, after=(), inputs=OwnInputs(paths=paths, split_bytes=split_bytes), sides=sides)


def _may_read_twice(session: Session, paths: Sequence[str]) -> bool:
    """Whether a second reading beats storing. On one machine, stored rows cross no link."""
    return not (session.engine.is_local or any(map(is_url, paths)))


def _is_sliced(facts: Facts, name: str, side: PlannedStep) -> bool:
    """Whether a step's function needs more tasks than it has splits, which the map tasks of a join cannot."""
    steps = sliced(
        facts.session, PlannedJob(steps={name: side_for_slots(name, side, facts)}), is_written=True
    ).steps
    return any(step.slices for step in steps.values())
