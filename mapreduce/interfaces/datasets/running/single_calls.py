"""Finds what an action must store first, so that it calls no *unrepeatable* function twice for a row.

That is one with effects, or a declared one (`mapreduce.packing.specs.repeatable`), unless it has a cache.

An action would repeat a function that two of its jobs need, such as that of a broadcast join's right table.
It would also repeat one in a job that is given up for a second plan (`reruns`). Two kinds of nodes are
*doubts*, for which that can happen: a verb that picks rows from tables, and a join that may have to rename.

====================================  =======================================================================
an unrepeatable function is           so
====================================  =======================================================================
needed by two jobs                    an earlier job stores its rows
before a doubt, or beside one         likewise
behind a verb on tables               nothing is needed: if that verb fails, its step has not begun
behind such a join                    the join runs alone first, and learns its columns
====================================  =======================================================================

Rows are not stored where `take` stops early, or where a named keep reuses them. Slices and dealt rows are not
given up either, since slow functions need them most. If such a job fails after an unrepeatable call, the
action fails with it (`called_before`).

Shell: looks at the user's functions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.logical.nodes import Grouped, Kept, Mapped, Node, Read, in_order
from mapreduce.interfaces.datasets.rules.step_graph import stages_of
from mapreduce.packing.specs.repeatable import may_repeat
from mapreduce.packing.user_code.state.bytecode import ASSIGNS, CALLS, changes_of
from mapreduce.packing.user_code.state.reach import reach
from mapreduce.plan import execution_order
from mapreduce.planned import PlannedJob, PlannedStep


def is_unrepeatable(node: Node, *, is_declared: bool) -> bool:
    """Whether a node has such a function. With `is_declared`, the session has declared all functions."""
    match node:
        case Mapped():
            step = PlannedStep(mapper=Chain((node.stage,)), backups=node.settings.get("backups"))
        case Grouped():
            step = node.step
        case Read():
            step = PlannedStep(reader=node.reader)
        case _:
            return False
    return not _may_run_again(step, is_declared=is_declared)


def _may_run_again(step: PlannedStep, *, is_declared: bool = False) -> bool:
    if step.has_caches:
        uncached = tuple(stage for stage in stages_of(step) if not stage.cached)
        step = replace(step, mapper=Chain(uncached), backups=None, divisible=None)
    return may_repeat(replace(step, divisible=True) if is_declared else step)


def called_before(job: PlannedJob, failed_step: str = "") -> bool:
    """Whether a job may have called an unrepeatable function.

    A session's `divisible=True` does not count here: it also declares each key's function.

    Args:
        failed_step: The job has ended there. With "", all steps count.
    """
    for name in execution_order(job.steps):
        if not _may_run_again(job.steps[name]):
            return True
        if name == failed_step:
            break
    return False


def to_store(
    ends: Sequence[Node], functions: Iterable[Node], doubts: Iterable[Node], jobs: Iterable[Collection[Node]]
) -> list[Node]:
    """Return the nodes whose rows an earlier job must store, parents first.

    Args:
        functions: These nodes are unrepeatable, and the action needs all their rows.
        jobs: Each job of the action computes these nodes.
    """
    nodes = in_order(ends)
    job_counts = Counter(node for job in jobs for node in job)
    doubted = set(doubts)
    wanted = {one for one in functions if job_counts[one] > 1 or not doubted <= set(in_order(one.parents))}
    for node in reversed(nodes):
        if isinstance(node, Kept) and node.keep.name is not None:  # it may spare the calls before it
            before = set(in_order(node.parents))
            if wanted & before:
                wanted = wanted - before | {node}
        elif any(definition.asks_for_path for definition in node.definitions):  # stored rows have no file
            wanted -= set(in_order(node.parents))
    if len(ends) == 1 and isinstance(ends[0], Kept):  # this job is the one that stores them
        wanted -= {ends[0], *ends[0].parents}
    return [node for node in nodes if node in wanted]


def may_change_rows(node: Node) -> bool:
    """Whether the code of a node's function shows that it changes its row, which fails a verb on tables."""
    functions = reach([definition.function for definition in node.definitions], through_data=False).functions
    for code in (function.__code__ for function in functions):
        parameters = [name for name in code.co_varnames[: code.co_argcount] if name not in ("self", "cls")]
        for how, path in changes_of(code):
            changes_item = how != ASSIGNS and (how != CALLS or len(path) == 1)
            if changes_item and path[0] in parameters[:1]:
                return True
    return False
