"""A pool whose children run one batch of calls at a time; see `calls.direct.local_sites`.

Shell: feeds and watches child processes.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator

from mapreduce.system.whole_files import discard
from mapreduce.tasks.child.descendants import modules_path
from mapreduce.tasks.common.orders import CallOrder, ScriptAnswer, crash_path
from mapreduce.tasks.common.worker_numbers import take_number
from mapreduce.tasks.parent.child_pool import ChildPool
from mapreduce.tasks.parent.child_process import Child
from mapreduce.tasks.parent.loads import Load


class CallPool(ChildPool):
    """A `ChildPool` for calls. It starts a child whenever none is idle, so its user limits the orders.

    Args:
        memory_bytes: Each child may allocate this much.
        forks: Several children are expected, so they are forked from a template.
    """

    _is_for_calls = True

    def __init__(self, memory_bytes: int, *, forks: bool) -> None:
        super().__init__(None, workers=1, memory_limit_bytes=memory_bytes)
        self._forks = forks

    @property
    def is_busy(self) -> bool:
        """Whether an order is unanswered, or a child is exiting."""
        return any(child.orders or child.is_leaving for child in self.children)

    def run(self, order: CallOrder, load: Load) -> None:
        """Give an order to an idle child, if possible to one that holds its code.

        Raises:
            OSError: there is no room for another process or descriptor.
        """
        idle = list(self._idle())
        candidates = [child for child in idle if child.code is load.code] or idle
        if candidates:
            child = candidates[0]
        else:
            child = self.start(self._forked(1))
            order = order._replace(worker_number=take_number())
        self.submit(child, order, load)

    def answer_batch(self, batch: int, answer: ScriptAnswer) -> None:
        """Answer the child that runs a batch, if any does."""
        for child in self.children:
            if child.orders and child.orders[0].task == batch:
                self.answer(child, answer)

    def limit_batch(self, batch: int, limit_s: float) -> None:
        """Give a time limit to the child that runs a batch, if any does."""
        for child in self.children:
            if child.orders and child.orders[0].task == batch:
                child.limit_order(limit_s)

    def held_code(self, code: bytes) -> bytes:
        """Return the equal code that a child holds, if any: it would load another object again."""
        return next((child.code for child in self.children if child.code == code), code)

    def shrink(self, workers: int) -> None:
        """Dismiss idle children while there are more than so many."""
        surplus = sum(1 for child in self.children if _is_healthy(child)) - workers
        if surplus > 0:
            for child in list(self._idle())[-surplus:]:
                self.dismiss(child)

    def _idle(self) -> Iterator[Child]:
        return (child for child in self.children if not child.orders and _is_healthy(child))

    def _is_worth_forking(self, waiting: int) -> bool:  # noqa: ARG002  # orders come one by one
        return self._forks


def remove_files_of(child: Child) -> None:
    """Remove what a dead child has left in its work directory, which may outlast thousands of children."""
    if child.work_dir:
        discard(crash_path(child.work_dir, child.pid))
        shutil.rmtree(modules_path(child.work_dir, child.pid), ignore_errors=True)


def _is_healthy(child: Child) -> bool:
    return child.closed_at is None and not child.killed_for and not child.is_leaving
