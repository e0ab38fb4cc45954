"""Decides whether a program has become worse.

It must succeed with the right answer. Each figure is then compared with that of the last release, unless that
run failed or skipped work. Where a higher cost has been accepted, the earlier figure is first raised to it.
"""

from __future__ import annotations

from dataclasses import dataclass

from tools.release.compat.ordinary.programs import Program

MAX_TIME_RATIO = 1.5
IGNORED_S = 0.5
MAX_CALLS_RATIO = 1.1
WORKER_START_S = 0.3  # of CPU


@dataclass(frozen=True, slots=True, kw_only=True)
class _Factors:
    cpu: float = 1.0
    longest: float = 1.0


# By program and slots: today's cost, as a multiple of the last release's. Each entry says why.
_ACCEPTED: dict[tuple[str, int], _Factors] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """What one run of a program has shown.

    Attributes:
        problem: How it failed or what was wrong with its answer; "" if it was right.
        calls: Those of its slow function.
        workers: So many slots ran an attempt.
        cpu_s: The time of all its processes.
        longest_s: Its longest attempt, which bounds its time on any number of slots.
    """

    problem: str = ""
    calls: int = 0
    workers: int = 1
    cpu_s: float = 0.0
    longest_s: float = 0.0


def complaints(program: Program, slots: int, new: Figures, earlier: Figures) -> list[str]:
    """Say in which ways a run is worse than that of an earlier release."""
    if new.problem:
        return [new.problem]
    if earlier.problem or program.only_answer:
        return []
    factors = _ACCEPTED.get((program.name, slots), _Factors())
    found = []
    if new.calls > MAX_CALLS_RATIO * earlier.calls + program.spare_calls * slots:
        found.append(f"{new.calls} calls instead of {earlier.calls}")
    for what, new_s, old_s in (
        ("CPU time", new.cpu_s, earlier.cpu_s * factors.cpu + _starts_s(program, new, earlier)),
        ("longest attempt", new.longest_s, earlier.longest_s * factors.longest),
    ):
        if new_s > MAX_TIME_RATIO * old_s and new_s - old_s >= IGNORED_S:
            found.append(f"{what} {new_s:.1f} s instead of {old_s:.1f}")
    return found


def _starts_s(program: Program, new: Figures, earlier: Figures) -> float:
    """Return the CPU time that a run may spend on further workers.

    A sleeping function takes no CPU time, so spreading it would otherwise always count as worse.
    """
    return 0.0 if program.computes else WORKER_START_S * max(0, new.workers - earlier.workers)
