"""Which steps are known to be so quick that their bytes tell their time. Unknown means no.

Slices spread slow rows, and cost a quick function more than they save. It gets its tasks from `rules.widths`.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from mapreduce.interfaces.datasets.rules.plain_functions import Work, small_work
from mapreduce.interfaces.datasets.rules.step_graph import joins_of, readers_of
from mapreduce.interfaces.datasets.verdicts import verdict_of
from mapreduce.packing.specs.step_inputs import has_users_reader
from mapreduce.planned import PlannedJob


def has_quick_tasks(job: PlannedJob, name: str) -> bool:
    """Whether a first step's functions are quick, and those of the steps that get a task for each of its."""
    step = job.steps[name]
    if has_users_reader(step) or verdict_of(step).row_work > Work.ROW_LOOP:
        return False
    return not step.map_only or _most_work_behind(job, name) <= Work.ROW_LOOP


def has_quick_readers(job: PlannedJob, shuffle: str) -> bool:
    """Whether the functions between a shuffle and the next one, or the end, are quick."""
    return _most_work_behind(job, shuffle) <= small_work(is_join=shuffle in joins_of(job))


def _most_work_behind(job: PlannedJob, source: str) -> Work:
    readers = readers_of(job)
    most = Work.SHORT
    sources = [source]  # it grows by the map-only steps that pass the rows on
    for name in sources:
        for later in readers[name]:
            step = job.steps[later]
            most = max(most, *(verdict_of(one).row_work for one in (step, *(step.sides or {}).values())))
            if step.map_only and later not in sources:
                sources.append(later)
    return most
