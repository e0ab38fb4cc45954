"""What a rule may know besides the steps of a job.

Shell: lists inputs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from mapreduce.errors import JobError
from mapreduce.interfaces.sessions.session import Session
from mapreduce.own_inputs import OwnInputs
from mapreduce.plan import LAUNCH_VARIABLE
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.remarks import hidden_in
from mapreduce.records.inputs.split_planning import InputSource

if TYPE_CHECKING:
    from mapreduce.steps.operations import Join


Measure = Callable[[Mapping[str, PlannedStep]], int]
"""Returns how many bytes these steps would store for a join. It may run a job."""
Weigh = Callable[["Join", PlannedStep], Callable[..., Any] | None]
"""Returns the `SmallTable` of a join's right step, if its rows are small. It may run a job."""

# These options of a session change each step that reads files, or count for each by itself.
_OPTIONS_OF_STEPS = ("encoding", "errors", "keep", "limit", "on_bad_record", "skip_damaged_files")


class Facts(NamedTuple):
    """The circumstances of one job.

    Attributes:
        keeps_order: It names what depends on the order of a join or an aggregate; see `running.reruns`.
        feeds_job: Its rows go to a later job of the same action.
        may_slice: No earlier run has failed for its slices.
        may_broadcast: No earlier run has failed with a `small_table`.
        compared_columns: This job or a later one of its action compares these.
        takes_any_order: See `planning.Action`.
        run_options: The action passes these to `Job.run`. Only the rules on steps know them.
    """

    session: Session
    measure: Measure
    small_table: Weigh
    keeps_order: Callable[[], str] = str
    feeds_job: bool = False
    may_slice: bool = True
    may_broadcast: bool = True
    compared_columns: frozenset[str] = frozenset()
    takes_any_order: bool = False
    run_options: Mapping[str, Any] = {}

    @property
    def is_written(self) -> bool:
        """Whether the last step's parts are the files of an output."""
        return "output" in self.run_options

    def option(self, name: str) -> Any:
        """Return an option of the session, or None."""
        return self.session.options.get(name)

    def partitions_of(self, step: PlannedStep) -> int | None:
        """Return the number of a step's reduce tasks, unless it will follow from the bytes that it reads."""
        if step.may_merge:
            return None
        partitions: int | None = step.partitions or self.option("partitions") or None
        return partitions

    def files(self, own: OwnInputs) -> Sequence[InputSource] | None:
        """Return an input's files; None if only the job can list them, or will say what is wrong."""
        try:
            with self.session.engine.sources(own.paths, hidden=hidden_in(self.session.options)) as sources:
                return sources
        except (JobError, OSError):
            return None

    def has_fixed_steps(self, job: PlannedJob) -> bool:
        """Whether steps must stay as they are: a named keep reuses them, or an option applies to each."""
        keeps = [step.keep for step in job.steps.values() if step.keep and not step.keep.is_done]
        return any(keep.name for keep in keeps) or self.has_options_of_steps

    @property
    def has_options_of_steps(self) -> bool:
        """Whether an option of the session, or a launch, applies to each step by itself."""
        has_option = any(self.option(name) not in (None, False, "fail") for name in _OPTIONS_OF_STEPS)
        return has_option or LAUNCH_VARIABLE in os.environ
