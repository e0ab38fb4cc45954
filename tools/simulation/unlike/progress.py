"""Lets simulated attempts report their progress, as real ones do from the sampler's thread."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from math import inf

from mapreduce.reports.traces.sampler import REPORT_INTERVAL_S
from mapreduce.reports.traces.stack_times import StackTimes
from mapreduce.tasks.attempts import order_running, watching
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kernel import Kernel


class _Sampler:
    """As much of a `Sampler` as an attempt uses. It has no thread, and takes no stacks."""

    def __init__(self, kernel: Kernel) -> None:
        self.stacks = StackTimes()
        self._kernel = kernel
        self._report: Callable[[], None] = lambda: None
        self._due_at = inf

    def begin(self, report: Callable[[], None]) -> None:
        self._report = report
        self._due_at = self._kernel.now + REPORT_INTERVAL_S

    def end(self) -> bytes:
        self._report = lambda: None
        return b""

    def resident_bytes(self) -> int:
        return 0

    def report_if_due(self) -> None:
        if self._kernel.now >= self._due_at:
            self._due_at = self._kernel.now + REPORT_INTERVAL_S
            self._report()


def install_samplers(interception: Interception, kernel: Kernel) -> Callable[[], None]:
    """Give each child a sampler. A job's functions call the result whenever time has passed."""
    samplers: defaultdict[int, _Sampler] = defaultdict(lambda: _Sampler(kernel))
    for clock in ("monotonic", "process_time"):
        interception.replace(watching, clock, lambda: kernel.now)
    run_order = order_running.run_order
    interception.replace(order_running, "sampler", lambda: samplers[id(kernel.current)])
    interception.replace(
        order_running, "run_order", lambda *given, **named: run_order(*given, **named | {"is_sampled": True})
    )

    def report_if_due() -> None:
        samplers[id(kernel.current)].report_if_due()

    return report_if_due
