"""Where the order of a shuffle's rows may change. Unknown means no.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from mapreduce.interfaces.datasets.chain_stages import Stage
from mapreduce.interfaces.datasets.chains import Chain, TableChain
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.step_graph import is_aggregate, readers_of, stages_of
from mapreduce.interfaces.datasets.verb_functions import (
    First,
    FirstTables,
    Reducing,
    Sampled,
    counted,
    counted_table,
)
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.job import batch_kind
from mapreduce.planned import PlannedJob, PlannedStep


def with_free_order(job: PlannedJob, facts: Facts) -> set[str]:
    """Return the steps behind which nothing picks, numbers or batches rows by their position.

    Their order may still reach the result, as the order of its rows or of a group's values.
    """
    if facts.has_fixed_steps(job):
        return set()
    readers = readers_of(job)
    free: set[str] = set()
    accepting: set[str] = set()  # these may get their input in another order
    for name, step in reversed(list(job.steps.items())):
        is_read_later = (step.keep and not step.keep.out_format) or (facts.feeds_job and not readers[name])
        is_free = not is_read_later and accepting.issuperset(readers[name])
        if is_free and (step.then is None or _maps_any_order(step.then)):
            free.add(name)
        has_own_order = is_aggregate(step) and (facts.partitions_of(step) or step.may_shrink)
        may_accept = step.after and (name in free or has_own_order)
        if may_accept and _maps_any_order(step) and _reduces_any_order(step) and not _picks_among_ties(step):
            accepting.add(name)
    return free


def with_hidden_order(job: PlannedJob, free: set[str]) -> set[str]:
    """Return those of the free steps whose rows are only counted or aggregated, so that no order shows."""
    readers = readers_of(job)
    hidden: set[str] = set()
    hiding: set[str] = set()
    for name, step in reversed(list(job.steps.items())):
        ends_in_summary = is_count(step.then or step) or (readers[name] and hiding.issuperset(readers[name]))
        if name in free and ends_in_summary:
            hidden.add(name)
        if is_aggregate(step) or (name in hidden and step.map_only):
            hiding.add(name)
    return hidden


def with_inner_order(job: PlannedJob, among: set[str]) -> set[str]:
    """Return those of these steps whose partitions can only change the order of a later key's values.

    All ways from them end in a count, or in a shuffle that makes one row of each key's values.
    """
    readers = readers_of(job)
    inner: set[str] = set()
    accepting: set[str] = set()  # these may get their input in another order
    for name, step in reversed(list(job.steps.items())):
        if name not in among or _sees_partitions(step):
            continue
        is_passed_on = readers[name] and accepting.issuperset(readers[name]) and not step.keep
        if is_passed_on or is_count(step.then or step):
            inner.add(name)
        may_accept = step.after and (name in inner or _combines_values(step))
        if may_accept and _maps_any_order(step) and _reduces_any_order(step) and not _picks_among_ties(step):
            accepting.add(name)
    return inner


def _combines_values(step: PlannedStep) -> bool:
    return is_aggregate(step) or is_top(step) or is_reduce_by_key(step)


def is_reduce_by_key(step: PlannedStep) -> bool:
    """Whether a step is that of `Dataset.reduce_by_key`."""
    return isinstance(getattr(step.reducer, "__self__", None), Reducing)


def is_count(step: PlannedStep) -> bool:
    """Whether a step ends by counting its rows."""
    return any(one.call.function is counted or one.call.function is counted_table for one in stages_of(step))


def _maps_any_order(step: PlannedStep) -> bool:
    if not all(map(_maps_any_order, (step.sides or {}).values())):
        return False
    if step.mapper is None:
        return True
    if not isinstance(step.mapper, Chain | TableChain) or getattr(step.mapper, "limit", None) is not None:
        return False
    if step.gives_tables and step.after:  # each task infers the types of its own rows
        return False
    return all(map(_takes_any_order, step.mapper.stages)) and not verdict_of(step).has_state


def _takes_any_order(stage: Stage) -> bool:
    call = stage.call
    if call.method == "map_tables":
        return stage.only_reads is not None
    return stage.takes_single_rows or call.method == "per_row" or isinstance(call.function, Reducing)


def _reduces_any_order(step: PlannedStep) -> bool:
    if _sees_partitions(step) or getattr(step.operation, "keeps_first", False):
        return False
    return not isinstance(getattr(step.reducer, "__self__", None), First | FirstTables | Sampled)


def _sees_partitions(step: PlannedStep) -> bool:
    """Whether a step's functions could tell which keys share a reduce task."""
    if callable(step.partitioner) or batch_kind(step.reducer):
        return True
    return bool(step.other_rows) and verdict_of(step).reducer_has_state


def is_top(step: PlannedStep) -> bool:
    """Whether a step is that of `Dataset.top`."""
    if step.operation is None:
        return False
    from mapreduce.steps.operations import Top

    return isinstance(step.operation, Top)


def _picks_among_ties(step: PlannedStep) -> bool:
    """Whether a step is a `top` that keeps the first of equal rows."""
    return is_top(step) and not getattr(step.operation, "ties", ())
