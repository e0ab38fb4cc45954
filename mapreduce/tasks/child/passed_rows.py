"""Keeps a process from going on with what discarded rows have left in its functions' state.

A function with state, such as a set of the rows that it has seen, is right only if the output of those rows
counts. So a process whose functions may have state (`function_state`) follows this table:

===================================================  ========================================================
event                                                the process
===================================================  ========================================================
an attempt fails                                     reports that, and ends
it is to run a task that it has run before           begins anew first
it has sampled a sort, and is to run another task    begins anew first
its peer has discarded one of its attempts           begins anew before its next task
a task's last attempt fails at its very first row    runs that attempt once more, and warns if that succeeds
===================================================  ========================================================

Why it is safe
--------------
1. *No attempt sees what a failed one has left.* The process ends with its report, and the orders that were
   queued in it go to others. To move only the retry would leave the state to the next task.
2. *No process gets a task's rows twice.* It knows each task that it has finished since its job was loaded.
   One that ends with a tape does not count, since only a function without state is divided.
3. *A revoked attempt leaves nothing.* If it is running, its peer kills the process. If it is queued there or
   has finished, the peer notes it in a file, which the process reads before each task.
4. *A new process has the job as it was submitted*, also its `params`: it gets the very bytes again.
5. *The one exception is announced.* A function may renew a token and then raise, and so fail in every new
   process. It gets a second call only where the job would otherwise fail, and only one row is seen twice.
   To a reader that has given no record yet, its file is that row, unless the job has a container that
   began empty.

The samples of one sort share their processes. They decide only where its parts end, and each new process
may have to load a model. `mapreduce.engines.protocol.failure_streaks` saves such loads after a mistake.

Shell: reads a file, and looks at the user's functions.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from mapreduce.fragments import Restart
from mapreduce.planned import PlannedJob
from mapreduce.system.optional_files import bytes_in
from mapreduce.tasks.common.orders import (
    MapOrder,
    Order,
    StepSetup,
    TaskDone,
    TaskError,
    discarded_path,
    pack_report,
    task_kind,
    unpack_report,
)
from mapreduce.tasks.noticing.notices import URGENT, Notice

__all__ = ["PassedRows", "restart_after", "with_warning"]


class PassedRows:
    """The tasks that this process has run since it has loaded a job."""

    def __init__(self, job: PlannedJob) -> None:
        self._job = job
        # By step and kind, the attempt of each (work directory, task). A later job has another directory, and
        # finds this one's code still loaded only if its session wants the state.
        self._tasks: dict[tuple[str, str], dict[tuple[str, int], int]] = {}
        self._with_rows: set[tuple[str, str]] = set()  # see `has_passed_rows`
        self._verdicts: dict[tuple[str, str], bool] = {}

    def may_have_state(self, step: str, kind: str) -> bool:
        """See `function_state`. It reads the code, so a calm job does not ask."""
        from mapreduce.tasks.child.function_state import may_have_state

        if (step, kind) not in self._verdicts:
            self._verdicts[step, kind] = may_have_state(self._job.steps[step], kind)
        return self._verdicts[step, kind]

    def is_warm(self, step: str, order: Order) -> bool:
        """Whether the order's functions have run here, and so have loaded what they need."""
        return (step, task_kind(order)) in self._tasks

    def has_passed_rows(self, step: str, order: Order) -> bool:
        """Whether they have surely got a row here. A reduce without keys or a map without output may not."""
        return (step, task_kind(order)) in self._with_rows

    def note(self, setup: StepSetup, order: Order, ending: TaskDone | TaskError) -> None:
        """An order has run. Unless it has ended with a tape or an error, it has given its task's output."""
        kind = task_kind(order)
        tasks = self._tasks.setdefault((setup.step, kind), {})
        if isinstance(ending, TaskDone) and ending.tape is None:
            tasks[setup.work_dir, order.task] = order.attempt
        if isinstance(ending, TaskError) or (ending.records_in if kind == "reduce" else ending.bytes_out):
            self._with_rows.add((setup.step, kind))

    def would_show(self, setup: StepSetup, order: Order) -> bool:
        """Whether an order could see rows that count no more."""
        if isinstance(order, MapOrder) and order.fragment is not None:
            return False
        kind = task_kind(order)
        tasks = self._tasks.get((setup.step, kind), {})
        is_spoiled = (setup.work_dir, order.task) in tasks or _is_any_discarded(setup, tasks.values())
        if is_spoiled and self.may_have_state(setup.step, kind):
            return True
        others = (stage for stage in self._tasks if stage != (setup.step, kind))
        return any(earlier == "sample" and self.may_have_state(step, earlier) for step, earlier in others)


def _is_any_discarded(setup: StepSetup, attempts: Iterable[int]) -> bool:
    path = discarded_path(setup.work_dir, os.getpid())
    if not (setup.peer and os.access(path, os.F_OK)):
        return False
    return not set(map(int, bytes_in(path).split())).isdisjoint(attempts)


def restart_after(order: Order, error: TaskError, *, took_s: float, cpu_s: float, was_warm: bool) -> Restart:
    """Say how long a failure takes in a process that stays, if that can be told.

    A new process cannot tell a load from a call. If the job would otherwise fail of an outage, it guesses:
    a load computes, and a call waits. To guess too long only delays the job's failure.
    """
    if order.is_last_try and error.looks_like_outage and not was_warm:
        return Restart(max(0.0, took_s - cpu_s), excludes_load=True)
    return Restart(took_s, excludes_load=was_warm)


def with_warning(packed: bytes, step: str, error: TaskError) -> bytes:
    """Return the report of a last attempt's second run. If that has succeeded, it warns of the first."""
    report = unpack_report(packed)
    if isinstance(report, TaskDone):
        text = (
            f"step {step!r} has seen the row at {error.position or 'the start of a task'} twice in one "
            "process, so a function with state may have given a wrong result. If your functions need no "
            f"earlier rows, pass divisible=True. The first time, it had failed: {error.message}"
        )
        report.notices.append(Notice(URGENT, text, f"seen twice in {step}").line())
    return pack_report(report)
