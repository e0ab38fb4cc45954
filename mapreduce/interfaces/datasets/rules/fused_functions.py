"""Runs the functions behind a join, sort or distinct in its reduce tasks, so that its rows are not stored.

For `left.join(right, "id").map(f)`::

    before  … -> [| join] -> [f, in 16 tasks]
    after   … -> [| join, f]

=========================  ==================================================================================
the functions' rows go to  the reduce tasks store
=========================  ==================================================================================
the client, or to lines    those rows; the functions' step goes away
an aggregate               its combined states, which its map tasks only pass on (`attempts.combined_rows`)
`reduce_by_key`            those pairs, if the join is of large files and each row gives at most one
=========================  ==================================================================================

Why it cannot show
------------------
The functions take single rows, have no state, and cannot ask for their task (`plain_functions`). They get
each row once, in the same order, and as a copy. A slow one still spreads: the reducer is ours, so the reduce
task can be divided.

An output gets a part for each default partition. An aggregate is exact wherever it combines. The next
shuffle's default partitions now follow from about its own bytes, so a small one has one.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from dataclasses import replace

from mapreduce.interfaces.datasets.chains import Chain
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.plain_functions import Work, divides_behind, small_work
from mapreduce.interfaces.datasets.rules.row_order import is_reduce_by_key, with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import is_aggregate, joins_of, readers_of, with_steps
from mapreduce.interfaces.datasets.slicing.borders import files_can_be_appended
from mapreduce.interfaces.datasets.verb_functions import each_value, first_pair
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.planned import PlannedJob, PlannedStep


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job whose shuffles run the plain functions behind them."""
    joins = joins_of(job)
    pairs = [
        (name, later[0])
        for name, later in readers_of(job).items()
        if len(later) == 1 and _can_follow(job, name, later[0], facts, is_join=name in joins)
    ]
    free = with_free_order(job, facts) if pairs else set()
    changed: dict[str, PlannedStep | None] = {}
    for name, later in pairs:
        if name not in free:
            continue
        step = job.steps[later]
        assert isinstance(step.mapper, Chain)
        then = PlannedStep(mapper=replace(step.mapper, follows_reducer=True), operation=step.operation)
        changed[name] = replace(job.steps[name], then=then, pieces=0)
        passing = Chain(gives="as is", reads_states=is_aggregate(step))
        changed[later] = None if step.map_only else replace(step, mapper=passing)
    return with_steps(job, changed)


def _can_follow(job: PlannedJob, name: str, later: str, facts: Facts, *, is_join: bool) -> bool:
    shuffle = job.steps[name]
    step = job.steps[later]
    if not (is_join or _only_moves_rows(shuffle)) or step.after != (name,) or not verdict_of(step).calls:
        return False
    ends_job = (
        later == job.last_step and step.map_only and not step.keep and _keeps_parts(shuffle, step, facts)
    )
    only_narrows = shuffle.may_merge and is_reduce_by_key(step) and verdict_of(step).work is Work.SHORT
    if not (ends_job or is_aggregate(step) or only_narrows):
        return False
    return divides_behind(shuffle, facts) and has_plain_functions(step, is_join=is_join)


def has_plain_functions(step: PlannedStep, *, is_join: bool) -> bool:
    """Whether a step's functions are plain, with small work."""
    return verdict_of(step).work <= small_work(is_join=is_join)


def _only_moves_rows(step: PlannedStep) -> bool:
    is_repartition = callable(step.partitioner)  # the user has asked for the next step's tasks
    return (step.reducer is each_value and not is_repartition) or step.combiner is first_pair


def _keeps_parts(shuffle: PlannedStep, last: PlannedStep, facts: Facts) -> bool:
    """Whether the parts are unseen, or are lines and have a default number."""
    if not facts.is_written:
        return True
    # Only a join of Python rows gives the next step a task, and so a part, for an empty partition.
    keeps_empty_parts = getattr(last.mapper, "reads", "") == "NAMED"
    return keeps_empty_parts and files_can_be_appended(facts.run_options) and not facts.partitions_of(shuffle)
