"""Decides which child process gets each waiting order, and when to start another child.

No more than `slots` children have tasks, since each task may use its share of the machine. The worker may
allow one more (`RunTask.is_extra`).

A task with needs waits for a child that holds them (`mapreduce.tasks.parent.reservations`). Such a child runs
nothing else.

*Checks* of submitted jobs do not wait for tasks, which may take long. If all children are busy, one more is
started. If that one takes long too, up to `MAX_CHECKERS` are.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from math import inf

from mapreduce.engines.protocol.outcome import FailureKind
from mapreduce.errors import EnvironmentFailed, describe_os_error
from mapreduce.system.failpoints import failpoint
from mapreduce.system.machine import usable_cores
from mapreduce.tasks.common.orders import (
    TaskError,
)
from mapreduce.tasks.parent.child_pool import ChildPool
from mapreduce.tasks.parent.child_process import Child
from mapreduce.tasks.parent.reservations import Reservations
from p2p.storage.job_files import JobFiles
from p2p.tasks.child_events import ChildEvents
from p2p.tasks.events import (
    TemplateLost,
)
from p2p.tasks.idle_children import IdleChildren
from p2p.tasks.order_queues import OrderQueues, Run
from p2p.tasks.preloading import STANDBY_DELAY_S, Preloading

MAX_CHECKERS = 4
ANOTHER_CHECKER_S = 0.5
FORK_POLL_S = 0.005


class Dispatcher:
    """Moves orders from a `TaskRunner`'s queues to its children."""

    def __init__(
        self,
        *,
        slots: int,
        executor: ChildPool,
        queues: OrderQueues,
        files: JobFiles,
        idle: IdleChildren,
        reservations: Reservations,
        preloading: Preloading,
        news: ChildEvents,
    ) -> None:
        self._slots = slots
        self._executor = executor
        self._queues = queues
        self._files = files
        self._idle = idle
        self._reservations = reservations
        self._preloading = preloading
        self._news = news
        self.usable_cores = usable_cores()
        self._awaits_fork = False
        self._checker_began_at = -inf

    def until_deadline(self, most_s: float) -> float:
        """Return when `hand_out` is due at the latest, in seconds from now."""
        if self._queues.unchecked:
            most_s = min(most_s, ANOTHER_CHECKER_S)
        if self._awaits_fork:
            most_s = min(most_s, FORK_POLL_S)
        if self._preloading.has_put_off:
            most_s = min(most_s, STANDBY_DELAY_S)
        return most_s

    def hand_out(self) -> None:
        """Give children as many waiting orders as they have room for."""
        now = time.monotonic()
        while self._queues.unchecked and self._may_begin_check(now):
            self.begin(self._queues.unchecked.popleft())
        if self._queues.needy:
            self._hand_out_needy()
        self._hand_out_waiting(now)
        self._idle.dismiss_surplus(now)
        self._tick_templates(now)

    def _hand_out_waiting(self, now: float) -> None:
        """Fill the free slots, and then the queues of busy children, until no task can be handed out."""
        self._awaits_fork = False
        while self._queues.waiting and not self._idle.awaits_worker(self._queues.waiting[0].job):
            at_work = [
                child for child in self._idle.in_slots() if child.orders and self._queues.has_task(child)
            ]
            if self._has_free_slot(at_work):
                is_handed_out = self._begin_next(now)
            else:
                is_handed_out = self._queue_next(at_work)
            if not is_handed_out:
                return

    def _has_free_slot(self, at_work: Sequence[Child]) -> bool:
        # Spent children keep their slots, or slow exits would pile up.
        spent = [child for child in self._executor.children if child.is_spent and child.is_leaving]
        return len(at_work) + len(spent) < self._slots

    def _begin_next(self, now: float) -> bool:
        """Begin the first waiting task whose job may have a child; return whether there was one."""
        jobs = dict.fromkeys(run.job for run in self._queues.waiting)
        job = next((job for job in jobs if self._may_have_child(job, now)), None)
        if job is None:
            return False
        run = next(run for run in self._queues.waiting if run.job == job)
        self._queues.waiting.remove(run)
        self.begin(run)
        return True

    def _queue_next(self, at_work: Sequence[Child]) -> bool:
        """Queue the first waiting task in a busy child of its job; return whether one had room."""
        of_job = [child for child in at_work if child.job == self._queues.waiting[0].job]
        usable = [child for child in of_job if not child.killed_for and not child.reservation]
        child = self._executor.child_with_room(len(self._queues.waiting), usable)
        if child is None:
            return False
        self._submit(child, self._queues.waiting.popleft())
        return True

    def _tick_templates(self, now: float) -> None:
        if any(child.orders for child in self._executor.children):
            self._preloading.busy_at = now
        self._preloading.tick(now)
        while self._preloading.losses:
            self._news.events.append(TemplateLost(self._preloading.losses.pop(0)))

    def _may_have_child(self, job: str, now: float) -> bool:
        """Whether a job waits neither for its template or a fork of it, nor for a worker of its pool."""
        if self._idle.awaits_worker(job):
            return False
        opened = self._files.get(job)
        if opened is None:
            return True
        is_template_coming = self._preloading.is_worth_waiting(opened, now)
        is_crowded = len(self._executor.children) > self.usable_cores
        if not (is_template_coming or is_crowded) or self._idle.child_for(job) is not None:
            return True
        if is_template_coming:
            return False
        awaits_fork = self._preloading.awaits_fork(opened, now)
        self._awaits_fork |= awaits_fork
        return not awaits_fork

    def _hand_out_needy(self) -> None:
        for run in list(self._queues.needy):
            assert run.task is not None, "a check has no needs"
            try:
                child = self._reservations.child_for(
                    run.job, run.task.setup.step_name, run.task.setup.needs, is_extra=run.task.is_extra
                )
            except OSError as error:
                self._queues.needy.remove(run)
                self._news.not_begun(run.task, FailureKind.ENVIRONMENT_FAILED, describe_os_error(error))
                continue
            if child is not None:
                self._queues.needy.remove(run)
                self._submit(child, run)

    def begin(self, run: Run) -> None:
        """Give an order to an idle child of its job or its session, or else to a clean one."""
        opened = self._files.get(run.job)
        child = self._idle.child_for(run.job)
        if child is None:
            try:
                forked = self._preloading.fork(opened, time.monotonic()) if opened else None
                child = self._executor.start(forked)
            except OSError as error:
                kind = EnvironmentFailed.__name__
                order = run.order
                self._news.failed(run, TaskError(order.task, order.attempt, kind, describe_os_error(error)))
                return
        self._submit(child, run)

    def _may_begin_check(self, now: float) -> bool:
        extra = sum(bool(child.orders) for child in self._idle.in_slots()) - self._slots
        if extra > 0 and (extra >= MAX_CHECKERS or now - self._checker_began_at < ANOTHER_CHECKER_S):
            return False
        self._checker_began_at = now
        return True

    def _submit(self, child: Child, run: Run) -> None:
        failpoint("task.begin")
        if child.job != run.job and (opened := self._files.get(run.job)) is not None:
            child.session = opened.session
            child.share = opened.plan.share
            if opened.plan.stays_loaded and child.code == run.load.code:
                child.code = run.load.code  # only another object is sent
        child.job = run.job
        if run.task is not None and run.task.batch is not None:
            child.caller = run.task.batch.caller
        self._queues.under_way[id(run.order)] = run
        self._executor.submit(child, run.order, run.load)
