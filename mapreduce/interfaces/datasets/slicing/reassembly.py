"""Puts the rows of slices together again, for a step whose result depends on its splits.

The step becomes two, with a shuffle between them that has one partition for each split::

    NAME-slices    a task for each slice    runs the functions of single rows
    NAME           a task for each split    runs the folds, and the rest of the original step

The second has the tasks and rows that the original would have had. Plans call this the "join of slices".
It has nothing to do with a join of tables.

Shell: reads a session's options.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.slicing import borders
from mapreduce.interfaces.datasets.verb_functions import each_value, key_as_partition
from mapreduce.interfaces.sessions.session import Session
from mapreduce.plan import Split, default_partitions
from mapreduce.planned import PlannedStep
from mapreduce.slices import Layout, Slice
from mapreduce.tasks.attempts.slice_records import unpacked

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
