"""Stores no copy of a large `read(…, with_path=True)` whose rows only go on to shuffles.

For `read(files, with_path=True).map(f, max_attempts=1).reduce_by_key(add)`::

    before  [read, add paths] -> [f] -> [| add]
    after   [read, add paths, f] -> [| add]

`fused_reads` leaves that copy, since it decides the tasks of a combiner and the default partitions.

Why it cannot show
------------------
The functions up to the shuffles take single rows and have no state, so each shuffle gets the same rows in the
same order. Only a combiner's runs of values and the default partitions can differ, and nothing behind picks
rows by their order. A sort would draw another sample, so its input stays stored.

The files are read whole, so a shuffle that counted the copy's bytes was large before too. They are not
compressed, so a slow function gets the tasks that it would have without `with_path`.

Shell: lists inputs.
"""

from __future__ import annotations

from dataclasses import replace

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.fused_reads import bare_reads, with_own_read
from mapreduce.interfaces.datasets.rules.row_order import with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import readers_of, with_steps
from mapreduce.packing.specs.step_inputs import own_inputs
from mapreduce.plan import default_partitions
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose steps before a shuffle read large files themselves."""
    for read in bare_reads(job, facts):
        if not (_is_only_shuffled(job, read) and read in with_free_order(job, facts)):
            continue
        later = readers_of(job)[read]
        fused = {name: _spread(step, facts) for name in later if (step := with_own_read(job, name))}
        if len(fused) == len(later) and _reads_large_files(job.steps[read], facts):
            job = with_steps(job, {read: None, **fused})
    return job


def _is_only_shuffled(job: PlannedJob, read: str) -> bool:
    later = readers_of(job)
    waiting = [read]
    for name in waiting:
        step = job.steps[name]
        if step.keep or step.partitioner is not None or (step.map_only and not later[name]):
            return False
        if step.map_only:
            waiting += [one for one in later[name] if one not in waiting]
    return True


def _reads_large_files(read: PlannedStep, facts: Facts) -> bool:
    own = own_inputs(read)
    if type(read.reader or readers.Text()) not in (readers.Text, readers.WholeFile) or "-" in own.paths:
        return False
    files = facts.files(own) or ()
    is_large = default_partitions(sum(file.size_bytes for file in files)) > 1
    return is_large and all(file.splittable for file in files)


def _spread(step: PlannedStep, facts: Facts) -> PlannedStep:
    if step.divisible is False or facts.option("divisible") is False:  # the user wants few calls at once
        return step
    return replace(step, inputs=replace(own_inputs(step), spreads=True))
