"""Larger default splits for a ring's step that would have more than `MAX_TASKS` map tasks.

Theory
------
Splits can show in a result: a step without a shuffle writes a part for each, and a combiner may round floats.
A job that can run with the usual splits must keep that result. Other engines can run any number of tasks, so
their splits never grow. A ring cannot run such a job at all, so the splits of all its first steps grow, to
`GROWN_TASKS` together.

Splits double, so that a little more input seldom moves the borders of kept tasks. Tasks are counted, not
estimated from bytes, since each file's remainder adds one. A sort's samples do not change.

Shell: builds on the planning of inputs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from mapreduce.packing.specs.step_inputs import lazy_splits, own_inputs, sources_of
from mapreduce.plan import DEFAULT_SPLIT_BYTES, GROWN_TASKS, Split
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.split_planning import InputSource

# The smaller inputs of a large job keep so many tasks. Small files are dealt to nearly as many anyway.
LEAST_TASKS = 512
# Rows are often larger between steps than in their files, and each cut takes room in the job's record.
LATER_GROWTH = 4


def grown_for_ring(
    job: PlannedJob, sources: Sequence[InputSource], splits: Mapping[str, Sequence[Split]]
) -> tuple[dict[str, Sequence[Split]], int]:
    """Return fewer splits for the first steps, and the split size of the later ones."""
    total = sum(map(len, splits.values()))
    grown = {}
    later_bytes = DEFAULT_SPLIT_BYTES
    for name, own in splits.items():
        share = max(LEAST_TASKS, GROWN_TASKS * len(own) // total)
        grown[name], growth = _doubled(job, job.steps[name], sources, own, share)
        later_bytes = max(later_bytes, LATER_GROWTH * growth * DEFAULT_SPLIT_BYTES)
    return grown, later_bytes


def _doubled(
    job: PlannedJob, step: PlannedStep, sources: Sequence[InputSource], splits: Sequence[Split], most: int
) -> tuple[Sequence[Split], int]:
    """Double a first step's splits until `most` are left, if possible; return them and the factor."""
    own = own_inputs(step)
    growth = 1
    if own.split_bytes or own.items or own.window or step.slices:
        return splits, growth
    size_bytes = sum(file.size_bytes for file in sources_of(job, step, sources))
    while len(splits) > most and growth * DEFAULT_SPLIT_BYTES < size_bytes:
        growth *= 2
        splits = lazy_splits(job, step, sources, DEFAULT_SPLIT_BYTES, growth)
    return splits, growth
