"""Tells each step whether code that may look a column up gets its rows later; see `PlannedStep.exact_rows`.

Shell: looks at the mappers of datasets.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from mapreduce.concurrency import dataset_stages
from mapreduce.interfaces.datasets.verb_functions import counted, first_pair
from mapreduce.planned import PlannedStep


def with_exact_rows(steps: Mapping[str, PlannedStep], feeds_job: bool) -> dict[str, PlannedStep]:
    """Return the steps of a dataset. With `feeds_job`, another job gets the rows of the last."""
    passed_on = _passed_on(steps, feeds_job)
    return {
        name: replace(step, exact_rows="out" if name in passed_on else "in") for name, step in steps.items()
    }


def _passed_on(steps: Mapping[str, PlannedStep], feeds_job: bool) -> set[str]:
    wanted = set(list(steps)[-1:] if feeds_job else ())
    found = set()
    for name, step in reversed(list(steps.items())):
        is_kept = step.keep is not None and not step.keep.out_format
        has_users_reducer = step.other_rows or step.combiner not in (None, first_pair)
        is_wanted = name in wanted or is_kept or has_users_reducer or (step.then and _looks(step.then))
        if is_wanted and not step.gives_tables:
            found.add(name)
        if name in found or _looks(step):
            wanted.update(step.after)
    return found


def _looks(step: PlannedStep) -> bool:
    return any(stage.call.function is not counted for stage in dataset_stages(step.mapper))
