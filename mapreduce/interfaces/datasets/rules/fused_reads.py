"""Lets the steps behind a bare `read(…, with_path=True)` read its files themselves, and store no copy.

For `read(files, with_path=True).map(f, max_attempts=1)`::

    before  [read, add paths] -> [f]
    after   [read, add paths, f]

Theory of operation
-------------------
The compiler gives such a read a step if a map with options follows, or if several datasets read it. The next
step's tasks and partitions follow from the stored bytes: an empty part gets no task, and a large one several.
Those decide the parts of an output, which released programs rely on. So the step is dropped only where the
result stays the same:

======================================  ====================================================================
the next step                           the result is the same because
======================================  ====================================================================
maps single rows for the client, or     it does not depend on the tasks; see `slicing.borders`
for an exact shuffle with `partitions`
gets a row for each file (`WholeFile`)  the files' sizes show that each split would become one task. Its
                                        mapper gets the split's files at once, as it would get the part
======================================  ====================================================================

Shell: lists inputs.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import replace

from mapreduce.errors import JobError
from mapreduce.interfaces.datasets.chains import Chain, RecordChain
from mapreduce.interfaces.datasets.compiling.flows import only_adds_paths
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.step_graph import stages_of
from mapreduce.interfaces.datasets.slicing import borders
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.interfaces.sessions.session import Session
from mapreduce.job import TotalOrder
from mapreduce.packing.specs.step_inputs import own_inputs, splits_of
from mapreduce.plan import DEFAULT_SPLIT_BYTES, MAX_TASKS, Split, default_partitions
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers
from mapreduce.records.inputs.names import is_on_peers
from mapreduce.records.inputs.remarks import hidden_in

# More than a part needs for one row besides its name and content, even if the row has a block of its own.
ROW_OVERHEAD_BYTES = 128
# One byte of a file becomes at most so many in UTF-8, as with errors="backslashreplace".
TEXT_GROWTH = 4


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job with the same result, without the steps that only add paths where it can."""
    if not (reads := bare_reads(job, facts)):
        return job
    steps = dict(job.steps)
    for read in reads:
        later = [name for name, step in job.steps.items() if read in step.after]
        fused = {name: step for name in later if (step := _fused(facts, job, name))}
        if later and len(fused) == len(later):
            del steps[read]
            steps |= fused
    return replace(job, steps=steps)


def bare_reads(job: PlannedJob, facts: Facts) -> list[str]:
    """Return the steps that only add paths, unless the job's steps must stay."""
    reads = [name for name, step in job.steps.items() if _is_bare_read(step)]
    return [] if not reads or facts.has_fixed_steps(job) or facts.option("split_bytes") else reads


def _is_bare_read(step: PlannedStep) -> bool:
    chain = step.mapper
    if not isinstance(chain, Chain) or not only_adds_paths(chain.stages):
        return False
    return step.map_only and step.keep is None and chain.gives in ("rows", "located")


def with_own_read(job: PlannedJob, name: str, *, joins_files: bool = False) -> PlannedStep | None:
    """Return a step that does the work of the read before it too, in other tasks; None if it cannot."""
    step = job.steps[name]
    chain = step.mapper.chain if isinstance(step.mapper, RecordChain) else step.mapper
    if len(step.after) > 1 or not isinstance(chain, Chain):
        return None
    if isinstance(step.partitioner, TotalOrder):  # it samples files otherwise than parts
        return None
    if chain.reads == "LOCATED" and chain.has_batches:  # `task.input_path` would name a batch's last file
        return None
    read = job.steps[step.after[0]]
    assert isinstance(read.mapper, Chain)
    own = own_inputs(read)
    if step.needs and any(map(is_on_peers, own.paths)):  # the peer with the file may lack what is needed
        return None
    chain = replace(chain, stages=read.mapper.stages + chain.stages, unwraps=False, reads="")
    if joins_files:
        chain = replace(chain, joins_files=True)
        own = replace(own, whole_files=True)  # slices would begin anew with each file
    mapper = RecordChain(chain) if isinstance(step.mapper, RecordChain) else chain
    return replace(step, mapper=mapper, after=(), reader=read.reader, inputs=own)


def _fused(facts: Facts, job: PlannedJob, name: str) -> PlannedStep | None:
    """Return `with_own_read` unless that could show."""
    fused = with_own_read(job, name)
    if fused is None or _hides_tasks(job, name, is_written=facts.is_written):
        return fused
    step = job.steps[name]
    if not _has_same_tasks(facts.session, job.steps[step.after[0]], step):
        return None
    return with_own_read(job, name, joins_files=True)


def _hides_tasks(job: PlannedJob, name: str, *, is_written: bool) -> bool:
    step = job.steps[name]
    if not all(stage.takes_single_rows for stage in stages_of(step)) or verdict_of(step).has_state:
        return False
    if not (step.map_only or step.partitions):
        return False
    return borders.output_hides_borders(job, name, is_written=is_written)


def _has_same_tasks(session: Session, read: PlannedStep, step: PlannedStep) -> bool:
    """Whether each split of a read would become one task of the next step, with the same partitions."""
    if type(read.reader) is not readers.WholeFile:
        return False
    own = replace(own_inputs(read), window=None)
    read = replace(read, inputs=own)
    try:
        with session.engine.sources(own.paths, hidden=hidden_in(session.options)) as sources:
            splits = splits_of(PlannedJob(steps={"read": read}), read, sources, DEFAULT_SPLIT_BYTES)
    except (JobError, OSError):  # only the job can list this input, or it will say what is wrong with it
        return False
    has_known_sizes = all(source.splittable for source in sources)  # a compressed file has not
    if not (has_known_sizes and 0 < len(splits) <= MAX_TASKS):
        return False
    # A part is cut where a block begins, so its last row does not count.
    if any(_most_stored_bytes(read, split.files[:-1]) >= DEFAULT_SPLIT_BYTES for split in splits):
        return False
    if step.map_only or step.partitions:
        return True
    files = [file for split in splits for file in split.files or (split,)]
    return default_partitions(_most_stored_bytes(read, files)) == 1


def _most_stored_bytes(read: PlannedStep, files: Iterable[Split]) -> int:
    """A row may hold its file's name twice: in the pair, and for `task.input_path`."""
    growth = TEXT_GROWTH if getattr(read.reader, "encoding", None) else 1
    return sum(
        growth * file.size_bytes + 2 * len(os.fsencode(file.name)) + ROW_OVERHEAD_BYTES for file in files
    )
