"""Gives the stages of a large job enough tasks for many cores.

For `orders.map(f).join(items, "id").aggregate(…, by="shop")` over 100 MiB::

    before  [read, f, in 16 tasks] -> [| join, in 7 tasks] -> [7 tasks | aggregate]
    after   [read, f, in 48 tasks] -> [| join, in 48 tasks] -> [48 tasks | aggregate]

The rule
--------
A stage gets a task for each 2 MiB that it reads, up to its *width*, and never fewer tasks than it would have
without one (`mapreduce.plan.wide_tasks`). The width depends on where the borders between its tasks show:

============================================================  ================================================
they show                                                     the width is
============================================================  ================================================
nowhere                                                       the number of slots (`for_slots`)
in the last digits of floats, or the order of a key's values  `FIXED_WIDTH`, on any number of slots (`apply`)
the same, but ahead of a keep, a cache or a later job         none: those values may be the keys of results
in parts, the order of the result, a sample, or a function    none
============================================================  ================================================

Three kinds of stages have one: the map tasks of a first step (`OwnInputs.width`), the reduce tasks of a
shuffle (`PlannedStep.width`), and the map tasks behind a shuffle (`PlannedStep.piece_width`). Steps on Arrow
columns have none, as their tasks are short already. Nor have tasks that the user has chosen.

Why it cannot show
------------------
Map tasks are widened only if all functions up to the next shuffle take single rows and have no state. That
shuffle then gets the same rows in the same order, and only its combiner is given other runs of values. A sort
would draw another sample of stored parts, so those stay as they are.

Reduce tasks are widened only if the order of their rows ends in a count, or in a shuffle that gives one row
for each key (`row_order.with_inner_order`). That shuffle's own partitions follow from the bytes of the same
rows, which differ only by the framing of their blocks. This does not hold for an aggregate's combined states,
since each task may store every key. So a step that may store those stays as it is, unless the aggregate's
partitions are chosen or cannot show.

Shell: looks at the user's functions, and asks the engine for its slots.
"""

from __future__ import annotations

from dataclasses import replace

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import TableChain
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.plain_functions import Work
from mapreduce.interfaces.datasets.rules.row_order import is_top, with_inner_order
from mapreduce.interfaces.datasets.rules.step_graph import is_aggregate, readers_of, with_steps
from mapreduce.interfaces.datasets.slicing import borders
from mapreduce.interfaces.datasets.slicing.quick_steps import has_quick_tasks
from mapreduce.interfaces.datasets.slicing.rewriting import has_fixed_tasks
from mapreduce.interfaces.datasets.slicing.sizing import SMALL_INPUT_BYTES
from mapreduce.interfaces.datasets.verb_functions import Reducing
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.own_inputs import OwnInputs
from mapreduce.packing.specs.step_inputs import has_users_reader, own_inputs
from mapreduce.plan import lineage
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.columns.checks import runs_on_arrow

# It fills the slots of three large machines, and whole waves on 2, 3, 4, 6, 8, 12, 16 and 24 slots.
FIXED_WIDTH = 48


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job with `FIXED_WIDTH` where that shows only in floats, or in the order of a key's values."""
    if facts.feeds_job or facts.has_fixed_steps(job) or has_fixed_tasks(facts.session, job):
        return job
    ahead = _ahead_of_stored_results(job)
    steps = {name: step for name, step in job.steps.items() if name not in ahead}
    shuffles = [name for name, step in steps.items() if _has_default_tasks(job, step, facts)]
    inner = with_inner_order(job, set(steps)) if shuffles else set()
    changed = {}
    for name, step in steps.items():
        if _may_cut_input(step, facts) and _splits_show_only_in_floats(job, name, facts):
            step = _with_wide_splits(job, name, step, FIXED_WIDTH)
        if name in shuffles and name in inner and _may_get_partitions(job, name, facts, inner):
            step = replace(step, width=FIXED_WIDTH)
        if name in shuffles and _parts_only_feed_shuffles(job, name):
            step = replace(step, piece_width=FIXED_WIDTH)
        if step is not steps[name]:
            changed[name] = step
    return with_steps(job, changed)


def for_slots(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose map tasks have the slots as their width, where their borders do not show."""
    if has_fixed_tasks(facts.session, job):
        return job
    changed = {}
    for name, step in job.steps.items():
        if step.sides:
            sides = {one: side_for_slots(one, side, facts) for one, side in step.sides.items()}
            step = replace(step, sides=sides)
        elif _may_cut_input(step, facts) and _hides_splits(job, name, facts):
            step = _with_wide_splits(job, name, step, facts.session.slots_for_slices())
        elif _hides_splits_of_columns(job, name, facts):
            step = replace(step, inputs=replace(own_inputs(step), hides_splits=True))
        if _has_default_tasks(job, step, facts) and _hides_pieces(job, name, facts):
            step = replace(step, piece_width=facts.session.slots_for_slices())
        if step is not job.steps[name]:
            changed[name] = step
    return with_steps(job, changed)


def side_for_slots(name: str, side: PlannedStep, facts: Facts) -> PlannedStep:
    """Return a table that a join reads itself, with the slots as its width. A join hides all borders."""
    if not (_may_cut_input(side, facts) and borders.maps_single_rows(side)):
        return side
    return _with_wide_splits(PlannedJob(steps={name: side}), name, side, facts.session.slots_for_slices())


def _ahead_of_stored_results(job: PlannedJob) -> set[str]:
    """Return the steps whose rows may reach a cache. Kept rows may do so in a later job."""
    storing = [
        name
        for name, step in job.steps.items()
        if step.has_caches or (step.keep and not step.keep.out_format)
    ]
    return set(lineage(job.steps, storing)) if storing else set()


# -- map tasks ---------------------------------------------------------------------------------------------


def _may_cut_input(step: PlannedStep, facts: Facts) -> bool:
    """Whether a step reads files as Python rows, and neither the user nor its functions fix its splits."""
    own = step.inputs
    if not isinstance(own, OwnInputs) or own.items is not None:
        return False
    if own.split_bytes or own.window or own.whole_files or own.has_stateful_function:
        return False
    if False in (step.divisible, facts.option("divisible")):
        return False
    return not has_users_reader(step) and (_maps_any_run(step) or _summarizes_python_rows(step))


def _summarizes_python_rows(step: PlannedStep) -> bool:
    """Whether a first step is an aggregate or a `top` without functions, whose reader gives no columns."""
    if step.mapper is not None or not (is_aggregate(step) or is_top(step)):
        return False
    return not runs_on_arrow(PlannedJob(steps={"first": step}), step)


def _maps_any_run(step: PlannedStep) -> bool:
    """Whether a mapper takes Python rows, and cannot tell where they begin and end."""
    chain = borders.chain_of(step)
    if chain is None or step.gives_tables or (step.uses_tables and step.operation is None):
        return False
    return all(map(_takes_any_run, chain.stages)) and not verdict_of(step).has_state


def _takes_any_run(stage: Stage) -> bool:
    return stage.takes_single_rows or isinstance(stage.call.function, Reducing)


def _with_wide_splits(job: PlannedJob, name: str, step: PlannedStep, width: int) -> PlannedStep:
    # A small input may be a list of slow calls, for which splits must not take the place of slices.
    from_bytes = 0 if has_quick_tasks(job, name) else SMALL_INPUT_BYTES
    inputs = replace(own_inputs(step), width=width, wide_from_bytes=from_bytes)
    return replace(step, inputs=inputs, split_width=width)


def _hides_splits(job: PlannedJob, name: str, facts: Facts) -> bool:
    if _summarizes_python_rows(job.steps[name]):
        return True
    chain = borders.chain_of(job.steps[name])
    if chain is None or not chain.takes_single_rows:
        return False
    return borders.output_hides_borders(job, name, is_written=facts.is_written)


def _hides_splits_of_columns(job: PlannedJob, name: str, facts: Facts) -> bool:
    """Whether a step reads CSV files as columns, and may cut them; see `packing.specs.csv_splits`."""
    step = job.steps[name]
    if not (hasattr(step.reader, "multiline") and isinstance(step.inputs, OwnInputs)):
        return False
    if step.mapper is not None:
        if not (isinstance(step.mapper, TableChain) and all(map(_takes_any_tables, step.mapper.stages))):
            return False
        if verdict_of(step).has_state:
            return False
    if step.map_only:
        return not facts.feeds_job and borders.parts_are_unseen(job, name, is_written=facts.is_written)
    from mapreduce.steps.operations import Aggregate, CountDistinct, Distinct, Top

    return isinstance(step.operation, Aggregate | CountDistinct | Distinct | Top)


def _takes_any_tables(stage: Stage) -> bool:
    return stage.call.method == "per_row" or (stage.call.is_ours and stage.only_reads is not None)


def _hides_pieces(job: PlannedJob, name: str, facts: Facts) -> bool:
    is_read = any(name in step.after for step in job.steps.values())
    return is_read and borders.parts_are_unseen(job, name, is_written=facts.is_written)


def _splits_show_only_in_floats(job: PlannedJob, name: str, facts: Facts) -> bool:
    step = job.steps[name]
    if _hides_splits(job, name, facts):
        return False
    if not step.map_only:
        return True
    if not readers_of(job)[name]:  # the client reduces the results of the tasks
        return not (facts.is_written or step.keep)
    return _parts_only_feed_shuffles(job, name)


def _parts_only_feed_shuffles(job: PlannedJob, source: str) -> bool:
    """Whether all ways from a step lead to shuffles that take its rows in any runs, and are no sorts."""
    readers = readers_of(job)
    sources = [source]  # it grows by the map-only steps that pass the rows on
    for name in sources:
        if not readers[name] or job.steps[name].keep:
            return False
        for later in readers[name]:
            step = job.steps[later]
            takes_rows = not runs_on_arrow(job, step) if step.mapper is None else _maps_any_run(step)
            if not takes_rows or step.partitioner is not None or step.divisible is False:
                return False
            if step.map_only and later not in sources:
                sources.append(later)
    return True


# -- reduce tasks ------------------------------------------------------------------------------------------


def _has_default_tasks(job: PlannedJob, step: PlannedStep, facts: Facts) -> bool:
    """Whether a step shuffles Python rows, and the user has left its partitions and pieces to us."""
    if step.map_only or step.pieces == 1 or facts.partitions_of(step):
        return False
    return False not in (step.divisible, facts.option("divisible")) and not runs_on_arrow(job, step)


def _may_get_partitions(job: PlannedJob, name: str, facts: Facts, inner: set[str]) -> bool:
    if job.steps[name].partitioner is not None:  # a sort would pay for a sample
        return False
    return all(
        _hides_partitions(job, later, facts, inner)
        for later in readers_of(job)[name]
        if _may_get_states(job.steps[later])
    )


def _may_get_states(step: PlannedStep) -> bool:
    """Whether `fused_functions` may have the shuffle before this step do its combining."""
    return is_aggregate(step) and bool(verdict_of(step).calls) and verdict_of(step).work < Work.NOT_PLAIN


def _hides_partitions(job: PlannedJob, name: str, facts: Facts, inner: set[str]) -> bool:
    """Whether the bytes that an aggregate reads decide nothing that shows."""
    if facts.partitions_of(job.steps[name]):
        return True
    return name in inner and _may_get_partitions(job, name, facts, inner)
