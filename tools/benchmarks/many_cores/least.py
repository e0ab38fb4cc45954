"""The least time of a job on given machines, calculated from a run on others. Pure.

A run with 48 slots on two cores has the plan of 48 cores, and uses about their CPU time. Only its elapsed
time means nothing. So we ask how soon that work could end. It cannot end before

- its stages, one after another, with each stage's tasks laid on all slots;
- its busiest thread, which has one core;
- its busiest machine, which has all of its cores for tasks and everything else;
- its busiest link.

The longest of the four is the least time. It assumes that they overlap perfectly, and that nothing waits.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple


class Case(NamedTuple):
    """What to run.

    Attributes:
        scale: of the standard job's inputs.
        peers: 0 for the embedded engine.
        slots: of each machine.
        quota: each machine's share of a core; 0 for no limit.
        mbit: the speed of each link; 0 for no limit.
    """

    job: str
    scale: float
    peers: int
    slots: int
    quota: float = 0
    mbit: int = 0

    @property
    def machines(self) -> int:
        """How many machines run tasks."""
        return max(1, self.peers)


class Thread(NamedTuple):
    """A thread's CPU time. Timers have caused `timers_s` of it, only because the run lasted so long."""

    name: str
    cpu_s: float
    timers_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """What a job has used of one machine. `threads` are the client's or the peer's, and no worker's."""

    cpu_s: float
    threads: tuple[Thread, ...]
    sent_bytes: int
    received_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """What one run has measured.

    Attributes:
        build: the commit.
        lines: of the input.
        stages: the CPU seconds of each stage's attempts, in the order of their tasks.
        extra_attempts: those that were divided, lost, cancelled or have failed.
        written_bytes: the outputs of all attempts, without their second copies.
        machines: the client's, and then each peer's.
    """

    case: Case
    build: str
    wall_s: float
    stages: tuple[tuple[float, ...], ...]
    extra_attempts: int
    written_bytes: int
    machines: tuple[Usage, ...]
    answer: tuple[int, float]
    lines: int = 0

    @property
    def tasks(self) -> int:
        """The attempts of all stages."""
        return sum(map(len, self.stages))

    @property
    def tasks_s(self) -> float:
        """The CPU time of all attempts."""
        return sum(map(sum, self.stages))


class Bound(NamedTuple):
    """The parts of a least time. `thread_s` is that of the thread named `thread`, without its timers."""

    stages_s: float
    thread: str
    thread_s: float
    thread_with_timers_s: float
    machine_s: float
    link_bytes: int

    def link_s(self, bits_per_s: float) -> float:
        """Return the time of the busiest link, in its busier direction."""
        return 8 * self.link_bytes / bits_per_s

    def least_s(self, bits_per_s: float) -> float:
        """Return the least time with links of this speed."""
        return max(self.stages_s, self.thread_s, self.machine_s, self.link_s(bits_per_s))


def stage_s(tasks_s: Iterable[float], slots: int) -> float:
    """Return when a stage ends, if each task in turn takes the slot that is free first."""
    free_at_s = [0.0] * slots
    for task_s in tasks_s:
        heapq.heapreplace(free_at_s, free_at_s[0] + task_s)
    return max(free_at_s)


def usable_cores(run: Run) -> float:
    """Return how many cores the run's stages keep busy on average, if each slot has one."""
    return run.tasks_s / bound_of(run, run.case.slots).stages_s


def bound_of(run: Run, cores: float) -> Bound:
    """Return the bound on machines of so many cores each. Less than 1 stands for one slower core."""
    speed = min(1, cores)
    slots = run.case.machines * min(run.case.slots, max(1, int(cores)))
    threads = [thread for machine in run.machines for thread in machine.threads]
    busiest = max(threads, key=lambda thread: thread.cpu_s - thread.timers_s)
    return Bound(
        stages_s=sum(stage_s(tasks_s, slots) for tasks_s in run.stages) / speed,
        thread=busiest.name,
        thread_s=max(0, busiest.cpu_s - busiest.timers_s) / speed,
        thread_with_timers_s=max(thread.cpu_s for thread in threads) / speed,
        machine_s=max(machine.cpu_s for machine in run.machines) / cores,
        link_bytes=max(max(machine.sent_bytes, machine.received_bytes) for machine in run.machines),
    )


def break_even_s(one_s: float, ring_s: float, lines: int, cores: int, machines: int) -> float:
    """Return how much longer each line must take for a ring to draw level with one machine; 0 if it wins.

    That time is spread over all cores, and overlaps with nothing. `cores` are those of each machine.
    """
    saved_share = 1 / cores - 1 / (machines * cores)
    return max(0, ring_s - one_s) / (lines * saved_share)
