"""The processes that have run the calls of one client's channel, and how they end with it.

This module ends processes.
"""

from __future__ import annotations

from mapreduce.tasks.parent.child_pool import ChildPool
from mapreduce.tasks.parent.child_process import Child


class CallWorkers:
    """The workers of direct calls on one peer. A `caller` is the id of a channel."""

    def __init__(self, executor: ChildPool) -> None:
        self._executor = executor

    def exist(self, caller: int) -> bool:
        """Whether any has not ended yet."""
        return bool(self._of(caller))

    def have_exit_work(self, caller: int) -> bool:
        """Whether any has threads or finalizers to finish."""
        return any(child.has_exit_work for child in self._of(caller))

    def dismiss(self, caller: int) -> None:
        """Let the idle ones exit."""
        for child in self._of(caller):
            if not child.orders and not child.killed_for:
                self._executor.dismiss(child)

    def kill(self, caller: int) -> None:
        """End all at once, also those that are exiting."""
        for child in self._of(caller):
            child.exit_timeout_s = 0.0
            if child.orders:
                child.kill(child.killed_for or "its pool was terminated")
            else:
                self._executor.dismiss(child)

    def _of(self, caller: int) -> list[Child]:
        return [child for child in self._executor.children if child.caller == caller]
