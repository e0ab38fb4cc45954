"""Marks the tasks that the user has chosen, so that they are not divided while they run.

A choice also holds for the steps that read those tasks' parts, up to the next shuffle.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from mapreduce.plan import DEFAULT_SPLIT_BYTES, execution_order
from mapreduce.planned import PlannedStep

if TYPE_CHECKING:
    from mapreduce.packing.specs.options import JobOptions


ONE_PARTITION = "partitions=1"
ONE_REPARTITION = "repartition(1)"
OWN_SPLITS = "split_bytes="
PER_TASK = "per_task="
WHOLE_FILES = "whole_files=True"
OF_STATE = (ONE_PARTITION, ONE_REPARTITION, WHOLE_FILES)
"""With these a user says that a function needs earlier rows."""
OF_TASKS = (PER_TASK, WHOLE_FILES)
"""With these a user says that it needs only those of its task, or of its file."""


def asks_for_one_partition(step: PlannedStep) -> bool:
    """Whether a step has `partitions=1`. A summary of all rows has it without anybody's asking."""
    if step.partitions != 1 or step.map_only:
        return False
    if step.operation is None or step.operation.key:
        return True
    from mapreduce.steps.operations import Distinct, Rearrange

    return isinstance(step.operation, Distinct | Rearrange)  # their key is the whole row


def inherited(steps: Mapping[str, PlannedStep], after: tuple[str, ...]) -> str:
    """Return the option that keeps the tasks whole which read these steps, or ""."""
    uncut = (steps[name] for name in after if steps[name].pieces <= 1)
    options = (step.whole_maps if step.map_only else step.whole_reduces for step in uncut)
    return max(filter(None, options), key=OF_STATE.__contains__, default="")


def with_division_options(steps: Mapping[str, PlannedStep], options: JobOptions) -> dict[str, PlannedStep]:
    """Apply a run's `divisible`, `split_bytes` and `partitions`. An unchanged step stays the same object."""
    marked = dict(steps)
    for name in execution_order(steps):
        marked[name] = _marked(steps[name], inherited(marked, steps[name].after), marked, options)
    return marked


def _marked(
    step: PlannedStep, of_input: str, steps: Mapping[str, PlannedStep], options: JobOptions
) -> PlannedStep:
    changes: dict[str, Any] = {}
    if step.divisible is not False and options["divisible"] not in (None, step.divisible):
        changes["divisible"] = changes["is_declared_by_run"] = bool(options["divisible"])
    if options["split_bytes"] != DEFAULT_SPLIT_BYTES and step.divisible is not False:
        of_input = of_input or OWN_SPLITS
    if of_input and not step.whole_maps:
        changes["whole_maps"] = of_input
    if not step.whole_reduces and _has_chosen_one_partition(step, options):
        changes["whole_reduces"] = ONE_PARTITION
    if step.then is not None:
        then = _marked(step.then, changes.get("whole_reduces", step.whole_reduces), steps, options)
        if then is not step.then:
            changes["then"] = then
    if step.sides:
        sides = {
            name: _marked(side, inherited(steps, side.after), steps, options)
            for name, side in step.sides.items()
        }
        if any(sides[name] is not side for name, side in step.sides.items()):
            changes["sides"] = sides
    return replace(step, **changes) if changes else step


def _has_chosen_one_partition(step: PlannedStep, options: JobOptions) -> bool:
    if step.partitions is None:
        return options["partitions"] == 1 and not step.map_only
    # A dataset marks its own steps, since it also sets partitions that the user has not asked for.
    is_of_dataset = hasattr(step.mapper, "names_rows")
    return asks_for_one_partition(step) and not is_of_dataset
