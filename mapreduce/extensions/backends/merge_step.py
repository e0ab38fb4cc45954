"""The driver's side of `merge_plan`: it runs the merges while reduce orders wait.

Shell: talks to a cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from dataclasses import replace
from typing import Any

from mapreduce.extensions.backends import remote_calls
from mapreduce.extensions.backends.backend import Backend
from mapreduce.extensions.backends.indexed_merges import IndexedBlock, IndexedOutputs, IndexedPlan
from mapreduce.extensions.backends.merge_plan import Block, MergePlan, plan_merges
from mapreduce.extensions.backends.run_index import IndexedOutput, RunIndex
from mapreduce.extensions.backends.store import Store, UrlStore, unique_name
from mapreduce.records.inputs.names import one_line
from mapreduce.records.shuffle.run_table import RunTable
from mapreduce.tasks.common.orders import Order, ReduceOrder, StepSetup, TaskDone

# Up to so many maps x partitions, the driver holds the runs, at 300 bytes each. That saves the requests for
# indexes, which are up to half of all.
MAX_HELD_RUNS = 500_000


class MergeStep:
    """The merges of one step's shuffle.

    Args:
        wake: It is called, from any thread, when a merge has ended.

    Attributes:
        running: It maps each running merge to its key in the plan.
        indexed_partitions: It is the number of the step's partitions if its runs are listed in the store, and
            otherwise 0.
    """

    def __init__(
        self,
        backend: Backend,
        store: Store,
        setup: StepSetup,
        tell: Callable[[str], None],
        wake: Callable[[], None],
    ) -> None:
        self._backend = backend
        self._store = store
        self._tell = tell
        self._wake = wake
        self._tables: dict[int, RunTable] = {}
        is_large = setup.partitions > 1 and setup.map_tasks * setup.partitions > MAX_HELD_RUNS
        self.indexed_partitions = setup.partitions if is_large else 0
        self.indexed = IndexedOutputs(setup.partitions)
        self._plan: MergePlan | IndexedPlan | None = None
        self._waiting: Iterator[tuple[tuple[int, int], Block | IndexedBlock]] | None = None
        self._has_warned = False
        self.running: dict[Future[Any], tuple[int, int]] = {}

    def mapped(self, done: TaskDone, output: IndexedOutput | None) -> None:
        """Take note of a map task's output."""
        if output is not None:
            self.indexed.add(done.task, output)
        elif isinstance(self._store, UrlStore):
            self._tables[done.task] = RunTable.of(done.ranges)

    def advance(self, cores: int) -> bool:
        """After the last map task: collect and start merges. Return whether all have ended."""
        if self._waiting is None:
            self._plan = self._planned(cores)
            self._waiting = self._plan.blocks() if self._plan else iter(())
        for future in [future for future in self.running if future.done()]:
            self._collect(future, self.running.pop(future))
        while len(self.running) < cores and (item := next(self._waiting, None)):
            label = f"ringreduce-merge-{unique_name()}"
            function = "merge_indexed" if self.indexed_partitions else "merge"
            future = remote_calls.submit(self._backend, label, function, self._store.root, item[1])
            self.running[future] = item[0]
            future.add_done_callback(lambda _: self._wake())
        return not self.running

    def relocated(self, order: ReduceOrder) -> ReduceOrder:
        """Return an order that reads what was merged."""
        if not isinstance(self._plan, MergePlan):
            return order
        return replace(order, runs=self._plan.relocated(order.task, order.runs))

    def indexes_for(self, orders: Iterable[Order]) -> dict[int, list[RunIndex]]:
        """Return the indexes in which reduce orders find their runs, by task."""
        if not isinstance(self._plan, IndexedPlan):
            return {}
        return {order.task: self._plan.indexes_of(order.task) for order in orders}

    def paths(self) -> list[str]:
        """Return the indexes, and the objects that the merges wrote."""
        if self._plan is None:
            return []
        indexes = list(self.indexed.indexes.values())
        if isinstance(self._plan, IndexedPlan):
            indexes += [merged.stored for merged in self._plan.merged.values()]
        copies = [merged.path for merged in self._plan.merged.values() if merged.path]
        return copies + [self._store.path(index.name) for index in indexes]

    def _planned(self, cores: int) -> MergePlan | IndexedPlan | None:
        plan: MergePlan | IndexedPlan | None
        if self.indexed_partitions:
            plan = self.indexed.plan(cores, may_copy=isinstance(self._store, UrlStore))
        else:
            plan = plan_merges([self._tables[task] for task in sorted(self._tables)], cores)
        if plan and (isinstance(plan, MergePlan) or plan.copies):
            runs = self.indexed.runs + sum(map(len, self._tables.values()))
            self._tell(f"merging {runs:,} small runs into {len(plan):,} for fewer requests")
        return plan

    def _collect(self, future: Future[Any], key: tuple[int, int]) -> None:
        assert self._plan is not None, "a merge comes from a plan"
        if future.cancelled():  # the cluster was stopped, which the next call reports
            return
        if (error := future.exception()) is None:
            self._plan.merged[key] = remote_calls.decode(future.result(), f"a {self._backend.name} worker")
        elif not self._has_warned:
            self._has_warned = True
            self._tell(f"warning: a merge failed, so its runs are read one by one: {one_line(error)}")
