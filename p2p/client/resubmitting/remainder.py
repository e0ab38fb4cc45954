"""When a lost job is submitted again, leaves the tasks whose parts have arrived out of that *successor*.

They enter the plan as reused tasks with empty parts. So the other tasks keep their numbers, and peers add the
counters of the lost job to the successor's.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from mapreduce.packing.specs.spec import InputSplit, JobPlan, JobSpec, KeptPart, Reuse
from mapreduce.records.inputs.split_planning import InputSource

_NO_JOB = "0" * 32
_NO_SPLIT = InputSplit(path="", name="", key="")


def has_independent_tasks(plan: JobPlan) -> bool:
    """Whether each part depends on one split alone. A limit on bad records is shared by all tasks."""
    first = plan.steps[0]
    return len(plan.steps) == 1 and first.map_only and bool(first.splits) and not first.skip_limit


@dataclass(frozen=True, slots=True)
class Arrived:
    """Tasks of a job that `has_independent_tasks`, and what they have counted.

    Attributes:
        is_in_use: The user's program already has the parts of these tasks.
    """

    tasks: frozenset[int] = frozenset()
    counters: Mapping[str, int] = field(default_factory=dict)
    output_bytes: int = 0
    output_records: int = 0
    is_in_use: bool = False

    def needed(self, sources: Sequence[InputSource], whole: JobPlan) -> list[InputSource]:
        """Return the inputs that the other tasks read."""
        splits = [split for task, split in enumerate(whole.steps[0].splits) if task not in self.tasks]
        names = {file.name for split in splits for file in split.each}
        return [source for source in sources if source.name in names]

    def uncounted_in(self, plan: JobPlan) -> int:
        """Return how many of these tasks are missing from the sums of a plan that `left_out_of` has made."""
        reused = plan.steps[0].reused
        if not self.tasks or self.tasks.issuperset(part.task for part in reused):
            return 0
        return len([part for part in reused if part.job == _NO_JOB])

    def left_out_of(self, spec: JobSpec) -> JobSpec:
        """Return a spec in which these tasks do not run."""
        if not self.tasks:
            return spec
        (step,) = spec.plan.steps
        reuse = spec.plan.reuse or Reuse(input_bytes=sum(split.size_bytes for split in step.splits))
        # Only sums are known, and those of kept and of arrived tasks may overlap.
        if self.tasks.issuperset(part.task for part in step.reused):
            tally = {**reuse.tally, **self.counters}
            reuse = replace(
                reuse, tally=tally, output_bytes=self.output_bytes, output_records=self.output_records
            )
        reused = {task: KeptPart(task=task, job=_NO_JOB, stage=0, attempt=0) for task in self.tasks}
        reused.update((part.task, part) for part in step.reused)
        splits = [_NO_SPLIT if task in reused else split for task, split in enumerate(step.splits)]
        step = replace(step, splits=tuple(splits), reused=tuple(reused[task] for task in sorted(reused)))
        return replace(spec, plan=replace(spec.plan, steps=(step,), reuse=reuse))
