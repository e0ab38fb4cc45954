"""Gives a join of large files its partitions by their size, so that it need not store its tables.

For `left.map(f).join(right, "id")` over 64 MiB::

    before  [read left, f], [read right] -> [| join, with partitions by the stored bytes]
    after   [read left, f; read right | join, with 8 partitions, or one if the tables turn out small]

Theory
------
A join of a few MiB must stay one part in key order, and a function or a reader may leave that little of large
files. No function may run twice to find that out.

==========================================  ===============================================================
the join                                    gets
==========================================  ===============================================================
hides its order: it is only summed up       its partitions; `fused_joins` does the rest
has all of a large text file as a table     likewise, since it cannot be small
any other                                   likewise, and `may_merge`
==========================================  ===============================================================

With `may_merge`, each map task *weighs* the rows of its table (`attempts.row_attempt`). If all together
would have had one partition, the reduce stage has one task, which reads every partition
(`mapreduce.plan.reduce_tasks`).

Why it cannot show
------------------
1. *A join that had one part keeps it.* A row weighs no more than it takes in a stored table.
2. *That part has the same order.* The task sorts by key. All rows of a key are in one partition, where they
   come in the order of the map tasks.
3. *The slots decide nothing.* A row's weight depends on that row alone, and only the sum counts. A task stops
   weighing only once its own rows are too heavy for one partition. With many slots a slow function keeps
   its own step, whose stored rows weigh the same.
4. *Faults decide nothing.* The weights are a counter, so only winners count. The number of tasks is in the
   job's record from the stage's opening on, and a repeated stage keeps it.
5. *No run is missed.* Only a peer that holds all partitions gets the task, and none is freed before its part
   is committed (`mapreduce.engines.ring.replicas.output_tracker`).
6. *A larger join's order may change*, unless something depends on it (`running.reruns`).

Small files are stored as before. That costs little, and they may be lists of far larger downloads. If only
one table is small, storing costs as much as the large one. It is done where slow functions outweigh that
(`may_outgrow_files`).

Shell: lists inputs.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.fused_joins import can_be_side
from mapreduce.interfaces.datasets.rules.plain_functions import Work
from mapreduce.interfaces.datasets.rules.row_order import with_free_order, with_hidden_order
from mapreduce.interfaces.datasets.rules.step_graph import joins_of, readers_of, stages_of, with_steps
from mapreduce.interfaces.datasets.slicing.quick_steps import has_quick_readers
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.packing.specs.step_inputs import own_inputs
from mapreduce.plan import SPREAD_TASKS, default_partitions
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers

# The rows of a compressed file are taken to be this many times its size.
GROWTH = 4
# Stored rows have the names of their columns too. With fewer partitions, a slow function would lose tasks.
ROW_GROWTH = 2
_MAKING_ROWS = ("map", "flat_map", "map_batches")


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose joins of large files have their partitions."""
    later = readers_of(job)
    joins = [name for name in joins_of(job) if not facts.partitions_of(job.steps[name])]
    joins = [name for name in joins if all(later[one] == [name] for one in job.steps[name].after)]
    joins = [name for name in joins if all(_reads_files(job.steps[one]) for one in job.steps[name].after)]
    if not joins or facts.has_fixed_steps(job):
        return job
    free = with_free_order(job, facts)
    hidden = with_hidden_order(job, free)
    changed: dict[str, PlannedStep | None] = {}
    for name in joins:
        join = job.steps[name]
        sides = [job.steps[one] for one in join.after]
        size_bytes = file_bytes(sides, facts) or 0
        if default_partitions(size_bytes) == 1 or may_outgrow_files(job, name, facts):
            continue
        if name in hidden or (name in free and any(_is_large_text(one, facts) for one in sides)):
            changed[name] = replace(join, partitions=default_partitions(size_bytes, join.width))
        elif can_merge(facts) and not facts.keeps_order():
            partitions = default_partitions(ROW_GROWTH * size_bytes, join.width)
            changed[name] = replace(join, partitions=partitions, may_merge=True)
    return with_steps(job, changed)


def file_bytes(steps: Iterable[PlannedStep], facts: Facts) -> int | None:
    """Return how many bytes these first steps read, uncompressed; None if that is unknown."""
    total_bytes = 0
    for step in steps:
        own = own_inputs(step)
        if not own.paths or "-" in own.paths or (files := facts.files(own)) is None:
            return None
        is_packed = type(step.reader) is readers.Parquet and not step.reader.columns
        total_bytes += sum(
            file.size_bytes * (GROWTH if is_packed or not file.splittable else 1) for file in files
        )
    return total_bytes


def may_outgrow_files(job: PlannedJob, name: str, facts: Facts) -> bool:
    """Whether a function may make a large table of a join's small file, and the join needs to know.

    It does if that function may download, or if a slow one behind the join has a task for each partition.
    """
    join = job.steps[name]
    has_slow_parts = join.pieces != SPREAD_TASKS and not has_quick_readers(job, name)
    for side in (job.steps[one] for one in join.after):
        verdict = verdict_of(side)
        if not any(call.method in _MAKING_ROWS for call in verdict.calls):
            continue
        needs_size = has_slow_parts or verdict.row_work is Work.NOT_PLAIN
        if needs_size and default_partitions(file_bytes([side], facts) or 0) == 1:
            return True
    return False


def can_merge(facts: Facts) -> bool:
    """Whether one task can reduce several partitions. On Dask, Ray and Spark it cannot."""
    return facts.session.engine.is_local or facts.session.engine.outlives_client


def _reads_files(step: PlannedStep) -> bool:
    paths = own_inputs(step).paths
    return bool(paths) and "-" not in paths and can_be_side(step)


def _is_large_text(side: PlannedStep, facts: Facts) -> bool:
    is_text = type(side.reader) in (readers.Csv, readers.JsonLines)
    if not is_text or stages_of(side) or getattr(side.reader, "columns", None):
        return False
    return default_partitions(sum(file.size_bytes for file in facts.files(own_inputs(side)) or ())) > 1
