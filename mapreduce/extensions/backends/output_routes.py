"""Chooses who writes a job's parts before its first task runs, and tells the user of any detour.

The first of these that works on all workers is taken:

1. The task's process, if the output is at a URL and the job brings variables or packages, which only that
   process has (`mapreduce.tasks.child.staged_parts`).
2. The worker, with its own credentials (`mapreduce.extensions.backends.direct_parts`).
3. The driver, which gets the parts through the store.

Shell: talks to a cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from mapreduce.extensions.backends import remote_calls
from mapreduce.extensions.backends.backend import Backend
from mapreduce.extensions.backends.driver_messages import Call
from mapreduce.packing.user_code.environment import Environment
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import is_remote, is_shared_url, is_url, shown
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.outputs.detours import detour_line
from mapreduce.records.outputs.publishing import Output
from mapreduce.records.outputs.staging import Staging
from mapreduce.system.own_secrets import own_mask
from mapreduce.system.plain_text import size_text


class OutputRoute:
    """How one job's parts reach its output.

    Attributes:
        staging: Workers put the parts there. It is None if the parts pass through the driver.
        stages_in_task: The task's process uploads the parts, instead of the worker.
    """

    def __init__(
        self,
        job: PlannedJob,
        target: Output | None,
        environment: Environment,
        sources: Sequence[InputSource],
        tell: Callable[[str], None],
    ) -> None:
        self.staging: Staging | None = None
        self.stages_in_task = False
        self._job = job
        self._target = target
        self._environment = environment
        self._input = f"{size_text(sum(source.size_bytes for source in sources))} of input"
        self._reads_urls = any(is_remote(source.path) for source in sources)
        self._tell = tell
        self._has_warned = False

    def choose(self, backend: Backend, call: Call) -> None:
        """Try the prepared output on all workers. `call` is one of the job's, without orders."""
        target = self._target
        is_at_url = target is not None and is_url(target.path)
        keeps_more = any(step.keep and not step.keep.is_done for step in self._job.steps.values())
        if keeps_more and (is_at_url or self._reads_urls):
            self._tell(
                f"warning: what the job keeps of {self._input} passes through this machine, which holds the "
                f"kept steps of {backend.name}; to avoid that, write one dataset at a time to a URL and read "
                "it from there, without keep or broadcast=True"
            )
        if target is None or self._job.steps[self._job.last_step].keep:
            return
        what = f"the output of {self._input}"
        if (staging := target.staging()) is None:
            if is_at_url:
                self._warn(f"warning: {what} passes through this machine: {target.why_no_staging()}")
            return
        problem = self._problem(backend, replace(call, staging=staging))
        if not problem:
            self.staging = staging
        elif is_at_url:
            self._warn(detour_line(what, problem, target.path, dict(self._environment.variables)))
        else:
            remedy = "to avoid that, write to a URL, or to a directory that all workers mount"
            self._warn(f"{what} passes through this machine: {problem}; {remedy}")

    def note_unstaged(self, size_bytes: int) -> None:
        """Warn of the first part that comes to the driver although its task was to upload it."""
        if self.staging is not None and size_bytes and not self._has_warned:
            self._warn(
                f"warning: a task has failed to upload a part of {size_text(size_bytes)}; "
                "such parts pass through this machine"
            )

    def _problem(self, backend: Backend, call: Call) -> str:
        """Return why workers cannot stage parts; "" if they can."""
        staging = call.staging
        assert staging is not None
        of_tasks: dict[str, str | None] = {}
        if is_shared_url(staging.output) and (self._environment.variables or self._environment.block):
            of_tasks = remote_calls.broadcast(backend, "probe_in_task", call)
        if set(of_tasks.values()) == {""}:
            self.stages_in_task = True
            return ""
        of_workers = remote_calls.broadcast(backend, "probe", staging)
        if not any(of_workers.values()):
            return ""
        for worker, problem in (of_tasks or of_workers).items():
            if problem:
                return f"{backend.name} worker {worker} cannot write to {shown(staging.output)} ({problem})"
        self.stages_in_task = True  # no task was refused, and one that fails to upload loses nothing
        return ""

    def _warn(self, line: str) -> None:
        self._has_warned = True
        self._tell(own_mask(dict(self._environment.variables)).text(line))
