"""Lets a join of pairs read stored pairs itself, although its partitions are not known. Loops do that a lot.

For `links.keep().join(ranks)`::

    before  [links] -> [make rows of pairs] -> [| join]
    after   [links] -> [make rows of pairs | join]

Why it cannot show
------------------
The step that goes away runs no user code: it only puts each pair into a row, which makes it larger. The
join's default partitions now follow from the pairs. So they can only become fewer, and one stays one. Nothing
behind the join picks rows by their order.

Shell: looks at the mappers of datasets.
"""

from __future__ import annotations

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.fused_joins import can_be_side, with_later_sides
from mapreduce.interfaces.datasets.rules.row_order import with_free_order
from mapreduce.interfaces.datasets.rules.step_graph import joins_of, stages_of, with_steps
from mapreduce.interfaces.datasets.verb_functions import JoinSide
from mapreduce.planned import PlannedJob, PlannedStep


def apply(job: PlannedJob, facts: Facts) -> PlannedJob:
    """Return a job without the steps that only prepare stored pairs for a join."""
    joins = [name for name in joins_of(job) if not job.steps[name].sides]
    free = with_free_order(job, facts) if joins else set()
    changed: dict[str, PlannedStep | None] = {}
    for name in filter(free.__contains__, joins):
        join = job.steps[name]
        fused = with_later_sides(
            join, {one: job.steps[one] for one in join.after if _only_wraps(job.steps[one])}
        )
        if fused.sides:
            changed |= {**dict.fromkeys(fused.sides), name: fused}
    return with_steps(job, changed)


def _only_wraps(step: PlannedStep) -> bool:
    if [type(stage.call.function) for stage in stages_of(step)] != [JoinSide]:
        return False
    return getattr(step.mapper, "reads", "") in ("PAIRS", "ROWS") and can_be_side(step)
