"""Puts slices into the job of a dataset; `mapreduce.interfaces.datasets.slicing` has the theory.

`sliced` goes through the steps in order, and changes three kinds:

=========================================  ==================================================================
a step that                                gets
=========================================  ==================================================================
reads input with a user's function         slices, and a second step if its splits must be reassembled
spreads its rows over a slow next step     enough pieces for all slots, if their number cannot show
reads only parts with hidden borders       `is_sliceable`, since its tasks already follow from the slots
=========================================  ==================================================================

Shell: lists inputs.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any

from mapreduce.concurrency import dataset_stages
from mapreduce.errors import JobError
from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.slicing import borders
from mapreduce.interfaces.datasets.slicing.cutting import may_be_cut
from mapreduce.interfaces.datasets.slicing.quick_steps import has_quick_readers, has_quick_tasks
from mapreduce.interfaces.datasets.slicing.sizing import (
    Demand,
    can_be_sliced,
    slices_of_batches,
    slices_of_files,
    slices_of_items,
)
from mapreduce.interfaces.datasets.verb_functions import each_value, key_as_partition
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.interfaces.sessions.session import Session
from mapreduce.own_inputs import OwnInputs
from mapreduce.packing.specs.step_inputs import item_starts, own_inputs, splits_of
from mapreduce.plan import (
    DEFAULT_REPLICAS,
    DEFAULT_SPLIT_BYTES,
    LAUNCH_VARIABLE,
    MAX_STEPS,
    SPREAD_TASKS,
    Split,
    default_partitions,
)
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.names import codec_of, is_ring
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.records.readers import Text
from mapreduce.slices import Layout, Slice
from mapreduce.tasks.attempts.slice_records import unpacked

# With fewer, slices could save little, except of one large file. Without them no step is then marked
# `is_sliceable`, so division checks it.
MIN_SLOTS = 3
MIN_PEERS_TO_ALIGN = 3  # with fewer, each holds every block
# Splits that keep this share of the slots busy are left whole.
BUSY_SHARE = 0.85
# Reassembly may double the work of a job that proves quick, so about half of the slots must be free for it.
BUSY_SHARE_BEFORE_REASSEMBLY = 0.6
# With these options of a session, the engine plans other splits than `splits_of` would here.
_OWN_SPLITS = ("split_bytes", "encoding", "errors")


def sliced(session: Session, job: PlannedJob, *, is_written: bool, may_append: bool = False) -> PlannedJob:
    """Return a job with the same result, whose functions of rows have tasks for all slots.

    Args:
        is_written: The result goes to files, so the borders between its parts show.
        may_append: The output's format allows the files of several tasks to be one part.
    """
    slots = _slots_to_fill(session, job)
    if slots < MIN_SLOTS:
        return _with_halved_file(session, job) if slots == 2 and may_append else job
    demand = Demand(slots=slots, busy_share=BUSY_SHARE)
    steps: dict[str, PlannedStep] = {}
    with_hidden_borders: set[str] = set()  # these steps' parts may follow from the slots
    for name, step in job.steps.items():
        if step.after and with_hidden_borders.issuperset(step.after):
            step = replace(step, is_sliceable=True)
            with_hidden_borders.add(name)
        if _spreads_rows(step) and borders.parts_are_unseen(job, name, is_written=is_written):
            if not (has_quick_readers(job, name) or _has_waiting_readers(job, name)):
                step = _with_pieces_for(step, demand)
            with_hidden_borders.add(name)
        step = _with_marked_sides(session, step)
        if not _may_be_sliced(step):
            steps[name] = step
            continue
        hides_borders = borders.output_hides_borders(job, name, is_written=is_written)
        appends = may_append and _can_append(session, job, name)
        own_demand = replace(demand, is_quick=has_quick_tasks(job, name))
        steps |= _sliced_step(session, name, step, own_demand, hides_borders=hides_borders, appends=appends)
        if steps[name].is_sliceable and step.map_only and hides_borders:
            with_hidden_borders.add(name)
    return replace(job, steps=steps)


def has_fixed_tasks(session: Session, job: PlannedJob) -> bool:
    """Whether a named keep reuses the job's tasks, or the session chooses them."""
    has_named_keep = any(
        step.keep and step.keep.name and not step.keep.is_done for step in job.steps.values()
    )
    return has_named_keep or LAUNCH_VARIABLE in os.environ or any(map(session.options.get, _OWN_SPLITS))


def _slots_to_fill(session: Session, job: PlannedJob) -> int:
    """Return for how many slots a job needs tasks; 0 if it stays as it is."""
    if has_fixed_tasks(session, job):
        return 0
    candidates = sum(_may_be_sliced(step) or _spreads_rows(step) for step in job.steps_with_sides.values())
    if not candidates or len(job.steps) + candidates > MAX_STEPS:  # each may become two steps
        return 0
    return session.slots_for_slices()  # last, since it may ask the ring


def _with_halved_file(session: Session, job: PlannedJob) -> PlannedJob:
    """Give both of two slots a slice of the job's only file, if one task would read and write all of it."""
    name = job.last_step
    step = job.steps[name]
    if not (_may_be_sliced(step) and _can_append(session, job, name)):
        return job
    paths = own_inputs(step).paths
    if len(paths) != 1 or not (is_ring(paths[0]) or os.path.isfile(paths[0])):
        return job
    reader = step.reader or Text()
    if reader.splittable and not (codec_of(paths[0]) or getattr(reader, "is_columnar", False)):
        return job
    demand = Demand(slots=2, busy_share=BUSY_SHARE, is_quick=True)  # so bytes decide
    steps = _sliced_step(session, name, step, demand, hides_borders=False, appends=True)
    return replace(job, steps={**job.steps, **steps}) if steps[name].slices else job


def _spreads_rows(step: PlannedStep) -> bool:
    """Whether a step cuts its output into pieces, so that the next step has several tasks."""
    return step.pieces == SPREAD_TASKS


def _has_waiting_readers(job: PlannedJob, name: str) -> bool:
    """Whether a step's rows go to calls that overlap, which need few tasks."""
    readers = (step for step in job.steps.values() if name in step.after)
    return any(stage.call.overlap for step in readers for stage in dataset_stages(step.mapper))


def _with_pieces_for(step: PlannedStep, demand: Demand) -> PlannedStep:
    return replace(step, pieces=demand.tasks) if demand.slots > SPREAD_TASKS else step


def _with_marked_sides(session: Session, step: PlannedStep) -> PlannedStep:
    """Set `is_sliceable` on the tables that a join reads itself. With one slot, they get no slices."""
    if not step.sides:
        return step
    one_slot = Demand(slots=1, busy_share=BUSY_SHARE)
    sides = dict(step.sides)
    for name, side in step.sides.items():
        if _may_be_sliced(side):
            sides[name] = _sliced_step(session, name, side, one_slot, hides_borders=False, appends=False)[
                name
            ]
    return replace(step, sides=sides)


def _may_be_sliced(step: PlannedStep) -> bool:
    """Whether a step reads input with a user's function of rows, and the user has left its tasks to us."""
    inputs = step.inputs
    chain = borders.chain_of(step)
    if chain is None or not isinstance(inputs, OwnInputs):
        return False
    if inputs.split_bytes or inputs.window or inputs.batch_files:
        return False
    if inputs.items is not None and not (inputs.items.may_vary and inputs.items.per_task > 1):
        return False
    if any(stage.call.shares for stage in chain.stages):  # it may be dealt, which knows nothing of slices
        return False
    count, _ = borders.sliceable_stages(chain.stages)
    may_be_slow = any(not stage.call.is_ours for stage in chain.stages[:count])
    return may_be_slow and all(map(borders.takes_whole_task, chain.stages[count:]))


def _can_append(session: Session, job: PlannedJob, name: str) -> bool:
    """Whether a step writes the job's output row by row, and the engine can join its files."""
    step = job.steps[name]
    writes_rows = name == job.last_step and step.map_only and not (step.uses_tables or step.keep)
    return writes_rows and (session.engine.is_local or session.engine.peers_for_ranges() > 0)


def _sliced_step(
    session: Session, name: str, step: PlannedStep, demand: Demand, *, hides_borders: bool, appends: bool
) -> dict[str, PlannedStep]:
    """Return the one or two steps that replace a step which `_may_be_sliced`.

    Args:
        hides_borders: The result is the same however the step's rows are divided among tasks.
        appends: The files of a split's slices can be delivered as one part.
    """
    chain = borders.chain_of(step)
    inputs = step.inputs
    assert chain is not None
    assert isinstance(inputs, OwnInputs)
    if chain.gives == "located":  # a later function asks for the row's file
        return {name: step}
    if not may_be_cut(step, inputs, session.options.get("divisible")):
        return {name: step}

    # The first stages can run on slices. The others are folds, which need all rows of a split.
    sliced_stages, multiple = borders.sliceable_stages(chain.stages)
    folds = chain.stages[sliced_stages:]
    must_reassemble_splits = bool(folds) or not (hides_borders or appends)
    slots = demand.slots
    demand = replace(demand, multiple=multiple, may_divide=verdict_of(step).offers_map_calls)
    if not must_reassemble_splits:
        step, inputs = _aligned_if_unseen(session, step, inputs, demand)
    elif inputs.items is None:  # items fit into one process, and travel anyway
        demand = replace(demand, busy_share=BUSY_SHARE_BEFORE_REASSEMBLY)

    of_batches = None if must_reassemble_splits else demand  # reassembly would take back their gain
    # The embedded engine copies the files that it appends. Only a file that has no splits is worth that.
    is_free = appends and not (session.engine.is_local and (step.reader or Text()).splittable)
    if demand.is_quick and (folds or not is_free):  # its splits are wide, unless they are parts
        demand = replace(demand, slots=1)

    chosen = _splits_and_slices(session, step, inputs, demand, of_batches)
    if chosen is None:
        return {name: step}
    splits, slices = chosen
    if must_reassemble_splits and not can_reassemble(session, step, folds, splits, slots):
        return {name: step}
    step = replace(step, is_sliceable=True)
    if all(one.is_whole for one in slices):  # the splits are enough for these slots
        return {name: step}

    step = replace(step, inputs=replace(inputs, expected_splits=splits, has_part_per_split=step.map_only))
    if must_reassemble_splits:
        return with_reassembly(session, name, step, splits, slices)
    return {name: replace(step, slices=Layout(tuple(slices), is_appended=appends))}


def _aligned_if_unseen(
    session: Session, step: PlannedStep, inputs: OwnInputs, demand: Demand
) -> tuple[PlannedStep, OwnInputs]:
    """Let splits follow the ring's runs of blocks, unless parts or batches would show where they begin."""
    if step.map_only or demand.multiple != 1 or session.engine.peers_for_ranges() < MIN_PEERS_TO_ALIGN:
        return step, inputs
    aligned = replace(inputs, is_aligned=True)
    return replace(step, inputs=aligned), aligned


def _near_slots(session: Session, demand: Demand) -> int:
    """Return how many slots the machines have that hold one file; 0 if that is unknown."""
    if session.engine.is_local:
        return demand.slots
    peers = session.engine.peers_for_ranges()
    return peers and demand.slots * min(peers, DEFAULT_REPLICAS) // peers


def _splits_and_slices(
    session: Session, step: PlannedStep, inputs: OwnInputs, demand: Demand, of_batches: Demand | None
) -> tuple[tuple[Split, ...], list[Slice]] | None:
    """Return a step's splits and their slices; None if no number of slots would get slices.

    Items have no splits until they are written. One slot gets no slices.

    Args:
        of_batches: It is the demand for slices of batches, if those are allowed.
    """
    wants_slices = demand.slots > 1
    step = replace(step, on_bad_record=session.options.get("on_bad_record") or step.on_bad_record)
    demand = replace(demand, skips_bad_records=step.skip_limit > 0)
    try:
        alone = PlannedJob(steps={"first": step})
        if inputs.items is not None:
            starts = item_starts(inputs.items, alone)
            counts = [stop - start for start, stop in pairwise([*starts, len(inputs.items.values)])]
            return (), slices_of_items(counts, demand) if wants_slices else []
        with session.engine.sources(inputs.paths, hidden=hidden_in(session.options)) as sources:
            splits = splits_of(alone, step, sources, DEFAULT_SPLIT_BYTES)
            reader = step.reader or Text()
            slices = slices_of_files(splits, reader, demand) if wants_slices else []
            is_counted = any(one.unit == "records" and not one.is_whole for one in slices)
            if of_batches is not None and not is_counted:
                slices = (
                    slices_of_batches(splits, reader, of_batches, _near_slots(session, of_batches)) or slices
                )
            if all(one.is_whole for one in slices) and not can_be_sliced(splits, reader, demand.multiple):
                return None
            return tuple(splits), slices
    except (JobError, OSError):  # only the job can list this input, or it will say what is wrong with it
        return None


# -- reassembly -----------------------------------------------------------------------------------------
#
# Puts the rows of slices together again, for a step whose result depends on its splits.
#
# The step becomes two, with a shuffle between them that has one partition for each split::
#
#     NAME-slices    a task for each slice    runs the functions of single rows
#     NAME           a task for each split    runs the folds, and the rest of the original step
#
# The second has the tasks and rows that the original would have had. Plans call this the "join of slices".
# It has nothing to do with a join of tables.

# Before a combiner or `reduce`, reassembly moves rows that would never have left their task.
UNCOMBINED_BYTES_PER_SLOT = 256 << 10


def can_reassemble(
    session: Session, step: PlannedStep, folds: Sequence[Stage], splits: Sequence[Split], slots: int
) -> bool:
    """Whether reassembly gives a step's own result, at a bearable cost. Items have no `splits`."""
    if step.map_only and not folds and not step.uses_tables:  # the second step only passes the rows on
        return True
    skips_bad_records = step.skip_limit or session.options.get("on_bad_record") not in (None, "fail")
    if skips_bad_records and (folds or step.uses_tables):  # these would have been applied record by record
        return False
    if any(split.files for split in splits):  # folds, tables and combiners begin anew with each file
        return False
    if not (splits or step.map_only or step.partitions):  # partitions follow from the bytes of the items
        return False
    combines = step.combiner is not None or any(not stage.call.is_ours for stage in folds)
    return not combines or sum(split.size_bytes for split in splits) <= UNCOMBINED_BYTES_PER_SLOT * slots


def with_reassembly(
    session: Session, name: str, step: PlannedStep, splits: Sequence[Split], slices: Sequence[Slice]
) -> dict[str, PlannedStep]:
    """Return the two steps that replace this one."""
    if not (step.map_only or step.partitions or session.options.get("partitions")):
        # The default follows from the bytes that a step reads, and the second step reads other bytes.
        input_bytes = sum(split.size_bytes for split in splits)
        step = replace(step, partitions=default_partitions(input_bytes, step.width))
    first_mapper, second_mapper = _mappers(step)
    first = PlannedStep(
        mapper=first_mapper,
        reducer=each_value,
        partitioner=key_as_partition,
        partitions=slices[-1].split + 1,
        pieces=1,
        reader=step.reader,
        inputs=step.inputs,
        slices=Layout(tuple(slices), is_joined=True),
        on_bad_record=step.on_bad_record,
        max_attempts=step.max_attempts,
        task_timeout_s=step.task_timeout_s,
        needs=step.needs,
        backups=step.backups,
        pickles=step.pickles,
        exact_rows=step.exact_rows,
        divisible=step.divisible,
        is_sliceable=True,
    )
    first_name = f"{name}-slices"
    second = replace(step, reader=None, inputs=(), slices=None, needs=None, on_bad_record="fail")
    return {first_name: first, name: replace(second, mapper=second_mapper, after=(first_name,))}


def _mappers(step: PlannedStep) -> tuple[Any, Chain]:
    """Cut a step's mapper before its first fold. Whichever half has the last stage shapes the output."""
    chain = borders.chain_of(step)
    assert chain is not None
    count, _ = borders.sliceable_stages(chain.stages)
    folds = chain.stages[count:]
    unpacking = Stage(Call("fold", unpacked, label="join of slices", is_ours=True))
    second = Chain(
        (unpacking, *folds), unwraps=True, gives="as is", reads="ROWS", keeps_dtypes=chain.keeps_dtypes
    )
    if not folds:
        return step.mapper, second
    return replace(chain, stages=chain.stages[:count], gives="as is"), replace(second, gives=chain.gives)
