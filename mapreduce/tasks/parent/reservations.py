"""Reserves resources such as GPUs for the children that run a step with `needs`, as long as they live.

Theory
------
A model stays in its process between tasks, and so in the memory of its GPU. So resources belong to a child,
not to a task. Such a child serves one step of one job, and the sum over all of them never exceeds what the
machine has, but for the cores of extra slots (`mapreduce.engines.ring.worker.slots`):

=================================================  ======================================================
a task with needs finds                            it gets
=================================================  ======================================================
an idle child of its step                          that child, with its instance and its devices
enough free resources                              a new child
enough once idle children of other steps end       a new child, after those have been reaped
none of these                                      nothing yet
=================================================  ======================================================

The child is a new interpreter. CUDA reads `CUDA_VISIBLE_DEVICES` once, perhaps while the job file is
imported, and a process cannot raise its memory limit.

Shell: starts and ends child processes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from mapreduce.needs import CPU, GPU, MEMORY, Amounts, device_variables, slots_taken
from mapreduce.system.resources import Resources
from mapreduce.tasks.parent.child_process import Child, Reservation

if TYPE_CHECKING:
    from mapreduce.tasks.parent.child_pool import ChildPool


class Reservations:
    """Gives out the resources of one pool.

    Args:
        resources: They are the total, including what is already given out.
        memory_limit_bytes: This limit applies unless a task's needs name more memory; 0 means no limit.
    """

    def __init__(self, pool: ChildPool, resources: Resources, memory_limit_bytes: int) -> None:
        self.resources = resources
        self._pool = pool
        self._memory_limit_bytes = memory_limit_bytes

    def child_for(self, job: str, step: str, needs: Amounts, *, is_extra: bool = False) -> Child | None:
        """Return an idle child that holds these needs for this step; None while they are not free.

        Args:
            is_extra: The task has an extra slot, so its core need not be free.

        Raises:
            OSError: no process can be started.
        """
        holders = [child for child in self._pool.children if child.reservation is not None]
        idle = [one for one in holders if not one.orders and one.takes_more and not one.killed_for]
        for child in idle:
            if child.job == job and child.reservation is not None and child.reservation.step == step:
                return child
        wanted = {**needs, CPU: slots_taken(needs, self.resources.amounts)}
        if not is_extra and not self._fits(wanted, [child for child in holders if child not in idle]):
            return None
        for child in sorted(idle, key=lambda child: child.busy_since):
            if not self._fits(wanted, holders):
                self._pool.dismiss(child)
                holders.remove(child)
        taken = {device for child in holders if child.reservation for device in child.reservation.devices}
        devices = tuple([one for one in self.resources.devices if one not in taken][: needs.get(GPU, 0)])
        limit_bytes = self._memory_limit_bytes and max(self._memory_limit_bytes, needs.get(MEMORY, 0))
        child = Child.start(limit_bytes, device_variables(devices))
        child.job = job
        child.reservation = Reservation(step, wanted, devices)
        return self._pool.start(child)

    def _fits(self, wanted: Amounts, holders: Sequence[Child]) -> bool:
        held = [child.reservation.amounts for child in holders if child.reservation is not None]
        return all(
            amount + sum(one.get(name, 0) for one in held) <= self.resources.amounts.get(name, 0)
            for name, amount in wanted.items()
        )
