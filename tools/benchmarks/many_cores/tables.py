"""The tables of the benchmark: which cases each needs, and its Markdown. Figures are medians. Pure."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from tools.benchmarks.many_cores.least import Bound, Case, Run, bound_of, break_even_s, usable_cores
from tools.benchmarks.standard.results import is_same_answer

BYTES_AT_SCALE_1 = {"parse": 120e6, "wordcount": 38.7e6, "join": 93.7e6, "sort": 100e6}
PEERS, CORES = 3, 16
GIGABITS = (0.1, 1, 10)
MBIT = 200  # so slow that peers compress although all their slots share two cores
QUOTA = 0.45  # three peers and the laptop fit into two cores
SMALL_BYTES = 400_000

Runs = Mapping[Case, Sequence[Run]]


class Table(NamedTuple):
    """`show` takes at least one run of each case."""

    cases: Sequence[Case]
    show: Callable[[Runs], str]


def gain(jobs: Sequence[str], size_bytes: int, mbit: int = MBIT) -> Table:
    """The least times on one machine and on three, their parts, and from when the three win."""
    ones = [Case(job, _scale(job, size_bytes), 0, CORES) for job in jobs]
    rings = {one: [_ring(one, gigabits, mbit) for gigabits in GIGABITS] for one in ones}
    cases = list(dict.fromkeys(case for one in ones for case in (one, *rings[one])))
    speeds = [f"{gigabits} Gbit/s" for gigabits in GIGABITS]

    def show(runs: Runs) -> str:
        measured = [["job", "machines", "runs", "tasks", "extra attempts", "tasks' CPU s", "all CPU s"]]
        measured[0] += "MB written", "MB on the busiest link", "elapsed s", "tasks by stage, first run"
        parts = [["job", "machines", "stages", "busiest thread", "which", "with timers", "busiest machine"]]
        parts[0] += (f"link, {speed}" for speed in speeds)
        for case in cases:
            title = f"{case.machines}, at {case.mbit} Mbit/s" if case.mbit else str(case.machines)
            measured.append([case.job, title, *_measured(runs[case])])
            parts.append([case.job, title, *_parts(_median_bound(runs[case], CORES))])
        least = [["job", "one machine, s"]]
        least[0] += (title for speed in speeds for title in (f"three, {speed}", "times as fast"))
        wins = [["job", "million lines", *speeds]]
        for one in ones:
            lines = runs[one][0].lines
            wins.append([one.job, f"{lines / 1e6:.1f}"])
            one_s = _least_s(runs[one], CORES)
            row = [one.job, f"{one_s:.1f}"]
            for gigabits, three in zip(GIGABITS, rings[one], strict=True):
                three_s = _least_s(runs[three], CORES, gigabits * 1e9)
                row += f"{three_s:.1f}", f"{one_s / three_s:.2f}"
                wins[-1].append(f"{1e6 * break_even_s(one_s, three_s, lines, CORES, PEERS):.1f}")
            least.append(row)
        return "\n\n".join(
            [
                _markdown(f"Measured on {size_bytes / 1e6:g} MB, with {CORES} slots a machine", measured),
                _markdown(f"Calculated for {CORES} cores a machine: the parts of the bound, in s", parts),
                _markdown("Calculated further µs for each line, from which three machines win", wins),
                _markdown("Calculated least times", least),
            ]
        )

    return Table(cases, show)


def plans() -> Table:
    """What the number of slots does to three plans of the embedded engine."""
    few, many = (Case("join", 1, 0, slots) for slots in (2, PEERS * CORES))
    small = Case("wordcount", _scale("wordcount", SMALL_BYTES), 0, PEERS * CORES)
    loop = Case("pagerank_join", 1, 0, 4)

    def show(runs: Runs) -> str:
        few_mb, many_mb = (median(run.written_bytes for run in runs[case]) / 1e6 for case in (few, many))
        rows = [
            ["what", "figure"],
            [f"MB that the join writes on {few.slots} slots, measured", f"{few_mb:.1f}"],
            [f"on {many.slots} slots", f"{many_mb:.1f}"],
            [f"relative to {few.slots}", f"{many_mb / few_mb:.2f}"],
            [
                f"tasks of a word count of {SMALL_BYTES // 1000} KB on {small.slots} slots, measured",
                f"{median(run.tasks for run in runs[small]):g}",
            ],
            [
                f"cores of {loop.slots} that a loop of joins can use, calculated",
                f"{median(map(usable_cores, runs[loop])):.2f}",
            ],
        ]
        return _markdown("Plans", rows)

    return Table([few, many, small, loop], show)


def check(jobs: Sequence[str], size_bytes: int) -> Table:
    """Real times beside least times. Each of those is calculated from a run with other cores."""
    trials = []  # the machines, their cores, the case to calculate from, and the real case
    for job in jobs:
        one = Case(job, _scale(job, size_bytes), 0, 2)
        ring = one._replace(peers=PEERS, slots=1)
        trials += [
            ("one of two cores", 2.0, one._replace(quota=QUOTA), one),
            (f"one of {QUOTA} cores", QUOTA, one, one._replace(quota=QUOTA)),
            (f"three of {QUOTA} cores", QUOTA, ring, ring._replace(quota=QUOTA)),
        ]

    def show(runs: Runs) -> str:
        rows = [["job", "machines", "calculated s", "measured s", "measured / calculated"]]
        rows[0].append("the same, calculated from the real run")
        for title, cores, source, real in trials:
            least_s, wall_s = _least_s(runs[source], cores), median(run.wall_s for run in runs[real])
            figures = f"{least_s:.1f}", f"{wall_s:.1f}", f"{wall_s / least_s:.2f}"
            rows.append([real.job, title, *figures, f"{wall_s / _least_s(runs[real], cores):.2f}"])
        return _markdown(f"The method beside real runs, on {size_bytes / 1e6:g} MB", rows)

    return Table(list(dict.fromkeys(case for _, _, *both in trials for case in both)), show)


def differences(runs: Iterable[Run]) -> list[str]:
    """Name the cases whose answer is not that of the first run on the same input."""
    firsts: dict[tuple[str, float], Run] = {}
    found = []
    for run in runs:
        first = firsts.setdefault((run.case.job, run.case.scale), run)
        if not is_same_answer(run.answer, first.answer):
            found.append(f"the answers of {first.case} and {run.case} differ")
    return found


def _ring(one: Case, gigabits: float, mbit: int) -> Case:
    """Return the run that stands for links of a speed. Peers compress up to a gigabit, and hardly beyond."""
    return one._replace(peers=PEERS, mbit=mbit if gigabits <= 1 else 0)


def _scale(job: str, size_bytes: int) -> float:
    return float(f"{size_bytes / BYTES_AT_SCALE_1[job]:.2g}")


def _least_s(runs: Sequence[Run], cores: float, bits_per_s: float = math.inf) -> float:
    return median(bound_of(run, cores).least_s(bits_per_s) for run in runs)


def _median_bound(runs: Sequence[Run], cores: float) -> Bound:
    """Return the parts of the run whose least time is in the middle, or just above it."""
    bounds = sorted((bound_of(run, cores) for run in runs), key=lambda bound: bound.least_s(math.inf))
    return bounds[len(bounds) // 2]


def _measured(runs: Sequence[Run]) -> list[str]:
    return [
        str(len(runs)),
        f"{median(run.tasks for run in runs):g}",
        f"{median(run.extra_attempts for run in runs):g}",
        f"{median(run.tasks_s for run in runs):.1f}",
        f"{median(sum(machine.cpu_s for machine in run.machines) for run in runs):.1f}",
        f"{median(run.written_bytes for run in runs) / 1e6:.0f}",
        f"{median(bound_of(run, CORES).link_bytes for run in runs) / 1e6:.0f}",
        f"{median(run.wall_s for run in runs):.1f}",
        " ".join(str(len(tasks_s)) for tasks_s in runs[0].stages),
    ]


def _parts(bound: Bound) -> list[str]:
    cells = [f"{bound.stages_s:.2f}", f"{bound.thread_s:.2f}", bound.thread]
    cells += f"{bound.thread_with_timers_s:.2f}", f"{bound.machine_s:.2f}"
    return cells + [f"{bound.link_s(gigabits * 1e9):.2f}" for gigabits in GIGABITS]


def _markdown(title: str, rows: Sequence[Sequence[str]]) -> str:
    head, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join([f"{title}:", "", head, "|---|" + "--:|" * (len(rows[0]) - 1), *body])
