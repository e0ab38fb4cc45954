"""Says for `explain` why a join's tables or rows are stored, and which verb is the cause.

It describes a finished plan. The rules themselves are `join_partitions`, `fused_joins` and `fused_functions`.

Shell: lists inputs, and looks at the user's functions.
"""

from __future__ import annotations

from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.interfaces.datasets.rules.fused_joins import can_be_side
from mapreduce.interfaces.datasets.rules.join_partitions import can_merge, file_bytes, may_outgrow_files
from mapreduce.interfaces.datasets.rules.plain_functions import Work
from mapreduce.interfaces.datasets.rules.step_graph import is_aggregate, joins_of, readers_of, stages_of
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.plan import default_partitions
from mapreduce.planned import PlannedJob, PlannedStep


def stored_lines(job: PlannedJob, facts: Facts) -> dict[str, list[str]]:
    """Return the lines of each join."""
    lines = {}
    for name in joins_of(job):
        join = job.steps[name]
        tables = [one for one in join.after if not join.sides and _only_maps(job.steps[one])]
        lines[name] = [f"{one} is stored first, since {_why_table(job, name, one, facts)}" for one in tables]
        if reason := _why_rows(job, name, facts):
            lines[name].append(f"its rows are stored, since {reason}")
    return lines


def _only_maps(step: PlannedStep) -> bool:
    return step.map_only and not step.keep


def _why_table(job: PlannedJob, name: str, table: str, facts: Facts) -> str:
    step = job.steps[table]
    both = [job.steps[one] for one in job.steps[name].after]
    if facts.has_fixed_steps(job):
        return "a named keep, or an option of the session, applies to each step"
    if len(readers := readers_of(job)[table]) > 1:
        return f"{' and '.join(readers)} both read it"
    if culprit := next((one for one in both if one.map_only and not one.keep and not can_be_side(one)), None):
        return f"{_verbs(culprit)} has state or options, or asks for its task"
    if any(one.after or one.keep for one in both):
        return "the join reads rows of another step, whose size decides its partitions; give it partitions="
    size_bytes = file_bytes(both, facts)
    if size_bytes is None or default_partitions(size_bytes) == 1:
        return "the join's input is small, or its size is unknown"
    if not (facts.session.optimizes and can_merge(facts)):
        return "its size decides the join's partitions here; give the join partitions="
    if user := facts.keeps_order():
        return f"{user} depends on the order of the join's rows"
    if verdict_of(step).calls and verdict_of(step).work > Work.TABLE_LOOP:
        return f"{_verbs(step)} may be slow, and gets more tasks that way"
    if not facts.partitions_of(job.steps[name]) and may_outgrow_files(job, name, facts):
        return "a function may make a large table of a small file; give the join partitions="
    return "the other table needs tasks of its own, or its tasks could not tell the tables by their files"


def _why_rows(job: PlannedJob, name: str, facts: Facts) -> str:
    """Return "" if they are the result, or if the join's tasks run what follows."""
    readers = readers_of(job)[name]
    if job.steps[name].then or not readers:
        return ""
    if len(readers) > 1:
        return f"{' and '.join(readers)} both read them"
    step = job.steps[readers[0]]
    if not verdict_of(step).calls:
        own_step = f"{readers[0]} is a step of its own"
        if getattr(job.steps[name].operation, "used", None) is not None:
            return f"{own_step}, which gets only the columns that it uses"
        user = facts.keeps_order() if is_aggregate(step) else ""
        return f"{own_step}, which gets all columns for the sake of {user}" if user else own_step
    if verdict_of(step).work > Work.ROW_LOOP:
        return f"{_verbs(step)} may be slow or have side effects, and so gets tasks of its own"
    return f"{_verbs(step)} runs in the map tasks of {readers[0]}"


def _verbs(step: PlannedStep) -> str:
    return (
        ", ".join(map(str, verdict_of(step).calls or [stage.call for stage in stages_of(step)]))
        or "its reader"
    )
