"""Runs the surveys and rewrites of `mapreduce.records.outputs.finishing` as small jobs, on any engine.

Their input is the names of staged parts. They get the variables and the script block of the job that wrote
the parts, and run none of its functions. As jobs, they have retries, and one winning attempt for each task.

Shell: runs jobs.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from mapreduce.errors import BadValue, EnvironmentFailed, TaskFailed, UsageError
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records.inputs.names import one_line
from mapreduce.records.outputs.part_workers import EachPart, line_of
from mapreduce.system.plain_text import size_text

if TYPE_CHECKING:
    from mapreduce.records.outputs.staging import StagedPart
    from mapreduce.reports.report.result import Result


MAX_TASKS = 4096
_INHERITED = ("env", "send_imports", "on_message", "priority", "history")


class FinishingJobs:
    """The `Workers` of an output.

    Args:
        run: It takes a job, its inputs and options, and runs the job where the parts were written.
        options: They come from the job that has written the parts.
    """

    def __init__(self, run: Callable[..., Result], options: Mapping[str, Any]) -> None:
        self._run = run
        self._options = options
        self._has_failed = False

    def map(self, mapper: EachPart, parts: Sequence[StagedPart]) -> list[Any] | None:
        """See `Workers.map`."""
        if self._has_failed:
            return None
        try:
            return self._results(
                PlannedJob(steps={"finish": PlannedStep(mapper=mapper)}, name="finish-parts"), parts
            )
        except BadValue:  # it would fail here too
            raise
        except (EnvironmentFailed, TaskFailed, UsageError) as error:
            # The finished job is worth a detour.
            self._has_failed = True
            size = size_text(sum(part.size_bytes for part in parts))
            tell = self._options.get("on_message") or (lambda line: print(line, file=sys.stderr))
            tell(
                f"warning: the workers cannot finish the output's files, so up to {size} pass through "
                f"this machine ({one_line(error)})"
            )
            return None

    def _results(self, job: PlannedJob, parts: Sequence[StagedPart]) -> list[Any]:
        code = pack(job)
        if original := self._options.get("code"):
            code = replace(code, environment=original.environment)
        lines = list(map(line_of, parts))
        split_bytes = (max(map(len, lines)) + 1) * -(-len(lines) // MAX_TASKS)
        options = {name: self._options.get(name) for name in _INHERITED}
        distinct: dict[Any, Any] = {}  # most parts have the same survey, which may be large
        with self._run(job, [], lines=lines, split_bytes=split_bytes, code=code, **options) as result:
            found = {name: distinct.setdefault(value, value) for name, value in result}
        return [found[part.name] for part in parts]
