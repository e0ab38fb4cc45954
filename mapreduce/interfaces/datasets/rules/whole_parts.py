"""Gives a quick function between two shuffles one task for each partition, instead of 16 small ones.

For `links.join(ranks).flat_map(f).reduce_by_key(add)`::

    before  … -> [| join] -> [f and the combiner, in 16 tasks | add]
    after   … -> [| join] -> [f and the combiner, in a task for each partition | add]

The compiler cuts a shuffle's output for 16 tasks (`PlannedStep.pieces`), in case the next function is slow. A
quick one loses by that: its combiner seldom sees a key twice in so few rows, and a loop pays for 16 tasks in
every round. So this rule takes the cut back if

1. every function up to the next shuffle is known to do little work for a row (`plain_functions`);
2. the next shuffle is no sort, which would draw another sample of its keys;
3. nothing later picks, numbers or batches rows by their position (`row_order`);
4. the engine can still divide the larger tasks, should a function be slow after all.

Why it cannot show
------------------
The functions take single rows and have no state, and the next shuffle gets their rows in the same order. Only
its combiner is given other runs of values; it is associative, but for the last digits of floats.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from dataclasses import replace

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.plain_functions import Work, divides_behind, small_work
from mapreduce.interfaces.datasets.rules.row_order import with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import joins_of, readers_of, with_steps
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.plan import SPREAD_TASKS
from mapreduce.planned import PlannedJob, PlannedStep


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job in which quick functions between two shuffles get whole partitions."""
    shuffles = [
        name
        for name, step in job.steps.items()
        if _is_cut_for_this_job(step) and divides_behind(step, facts) and _only_quick_work_follows(job, name)
    ]
    free = with_free_order(job, facts) if shuffles else set()
    return with_steps(job, {name: replace(job.steps[name], pieces=0) for name in shuffles if name in free})


def _is_cut_for_this_job(step: PlannedStep) -> bool:
    return step.pieces == SPREAD_TASKS and not step.keep  # kept rows may get other readers


def _only_quick_work_follows(job: PlannedJob, shuffle: str) -> bool:
    """Whether all ways from a shuffle lead through small work to another one, which is no sort.

    Every step on the way counts, since it gets a task for each task of the step before it.
    """
    most_work = small_work(is_join=shuffle in joins_of(job))
    readers = readers_of(job)
    sources = [shuffle]  # it grows by the map-only steps that pass the shuffle's rows on
    for source in sources:
        is_result = not readers[source]  # then its tasks decide which files are written
        if is_result:
            return False
        for name in readers[source]:
            step = job.steps[name]
            is_sort = step.partitioner is not None
            if is_sort or _work_on(source, step) > most_work:
                return False
            if step.map_only and name not in sources:
                sources.append(name)
    return True


def _work_on(source: str, step: PlannedStep) -> Work:
    """Return a step's work for a row of one of its inputs. A join may have a mapper for each."""
    sides = [side for side in (step.sides or {}).values() if source in side.after]
    mapping = sides[0] if sides else step
    return Work.SHORT if mapping.mapper is None else verdict_of(mapping).work
