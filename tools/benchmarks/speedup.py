"""Time a slow parse, a join and a sort at two sizes, on one machine and on rings, beside plain Python.

Two sizes give each side's fixed cost and its slope, from which the time of a longer job follows. Every
machine, the laptop too, gets the same share of a core. All shares fit into this computer's cores, so the
machines do not compete for them. The sides take turns, and their answers are compared. It needs root.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

from mapreduce.system.machine import usable_cores
from tools.benchmarks import plots
from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.cost.data import LARGE_JOIN, inputs_of
from tools.benchmarks.cost.quotas import why_no_quotas
from tools.benchmarks.cost.runs import measure, measure_plain
from tools.benchmarks.inputs import read_through
from tools.benchmarks.rounds import in_turns
from tools.chaos.injectors.hosts import why_not

MIN_CORES = 0.05  # Linux takes no quota below a millisecond
# Each job's title, and the bytes of its two inputs. On one machine, the jobs take about equally long.
JOBS = {
    "parse": ("slow parse", (size("2MB"), size("16MB"))),
    LARGE_JOIN: ("join", (size("20MB"), size("200MB"))),
    "sort": ("sort", (size("30MB"), size("300MB"))),
}
HEAD = (
    "| job | side | machines | small, s | large, s | fixed, s | s per MB | fixed, times embedded "
    "| slope, times embedded |\n"
    "|---|---|--:|--:|--:|--:|--:|--:|--:|"
)
CHECK_HEAD = "| job | machines | embedded s | predicted s | measured s | error |\n|---|--:|--:|--:|--:|--:|"
CHECK_TIMES = 3  # the third size, in times the large one
REPEATED = ("embedded", "ring")  # the other sides are there for comparison, and run once
TITLES = {
    "rival": "GNU sort",
    "plain": "plain Python, without exchange or copies",
    "embedded": "ringreduce, embedded",
    "ring": "ring, files on the ring",
    "laptop": "ring, files on the laptop",
}


class Side(NamedTuple):
    """A key of `TITLES`, and the number of machines that work."""

    kind: str
    machines: int


class Line(NamedTuple):
    """A side's time as a function of its input's size."""

    fixed_s: float
    s_per_mb: float

    @classmethod
    def through(cls, times_s: Mapping[int, float]) -> Line:
        """Return the line through the times of two sizes in bytes."""
        (small, small_s), (large, large_s) = sorted(times_s.items())
        s_per_mb = (large_s - small_s) / (large - small) * 1e6
        return cls(small_s - s_per_mb * small / 1e6, s_per_mb)

    def beside(self, other: Line, other_s: float) -> float:
        """Return the seconds for an input on which another side has taken so long."""
        return self.fixed_s + (other_s - other.fixed_s) * self.s_per_mb / other.s_per_mb


EMBEDDED = Side("embedded", 1)
Times = Mapping[Side, Mapping[int, float]]  # seconds, by the input's bytes


def parse(arguments: Sequence[str] | None, host_cores: int) -> argparse.Namespace:
    """Return the options, or exit if their machines do not fit into `host_cores`."""
    parser = argparse.ArgumentParser(prog="python -m tools.benchmarks.speedup", description=__doc__)
    add = parser.add_argument
    add("--jobs", nargs="+", choices=JOBS, default=list(JOBS))
    add("--peers", nargs="+", type=positive, default=[2, 4, 6], help="rings that store the files  [2 4 6]")
    add(
        "--from-laptop", nargs="*", type=positive, default=[4], help="rings that sort the laptop's files  [4]"
    )
    add("--cores", type=float, default=0.28, help="each machine's share of a core  [0.28]")
    add("--plain", nargs="*", type=positive, default=[1, 4], help="machines for plain Python  [1 4]")
    add("--sizes", nargs=2, type=size, metavar="SIZE", help="of every input  [by the job]")
    add("--check", type=positive, metavar="PEERS", help="predict and measure this ring at a third size")
    add("--rounds", type=positive, default=3, help="of the embedded engine and the rings  [3]")
    add("--plot", type=Path, metavar="FILE.svg", help="draw time against machines")
    add("--cache", type=Path, default=Path(tempfile.gettempdir(), "ringreduce-cost"))
    given = parser.parse_args(arguments)
    peers = max(given.peers + given.from_laptop + given.plain)
    if given.sizes and given.sizes[0] >= given.sizes[1]:
        parser.error("--sizes takes a small size and a larger one")
    if given.check and given.check not in given.peers:
        parser.error("--check takes one of --peers")
    if not MIN_CORES <= given.cores <= 1:
        parser.error(f"--cores must be between {MIN_CORES} and 1")
    if (peers + 1) * given.cores > host_cores:
        parser.error(f"{peers} peers and the laptop need more than {host_cores} cores; lower --cores")
    return given


def rows(title: str, times: Times) -> str:
    """Return a row of Markdown for each side of a job."""
    one = Line.through(times[EMBEDDED])
    found = []
    for side, own in times.items():
        line = Line.through(own)
        cells = [title, TITLES[side.kind], side.machines, *(f"{own[key]:.1f}" for key in sorted(own))]
        cells += f"{line.fixed_s:.1f}", f"{line.s_per_mb:.3f}"
        cells += f"{line.fixed_s / one.fixed_s:.2f}", f"{line.s_per_mb / one.s_per_mb:.2f}"
        found.append(f"| {' | '.join(map(str, cells))} |")
    return "\n".join(found)


def _sides(job: str, given: argparse.Namespace) -> list[Side]:
    sides = [EMBEDDED, *(Side("ring", peers) for peers in sorted(given.peers))]
    sides += [Side("plain", count) for count in sorted(given.plain)]
    if job == "sort":
        sides += [*(Side("laptop", peers) for peers in sorted(given.from_laptop)), Side("rival", 1)]
    return sides


def _medians(
    job: str, size_bytes: int, sides: Sequence[Side], rounds: int, given: argparse.Namespace
) -> dict[Side, float]:
    """Return each side's seconds. All answers must equal the first side's."""
    inputs = inputs_of(job, given.cache, size_bytes)
    answers: dict[Side, str] = {}

    def run(side: Side) -> float:
        read_through(inputs)
        label = f"{job} of {size_bytes / 1e6:g} MB, {TITLES[side.kind]}, on {side.machines}"
        if side.kind == "plain":
            wall_s, answer = measure_plain(job, Checkout(), inputs, count=side.machines, cores=given.cores)
        else:
            checks = side not in answers
            figures, answer = measure(
                job, side.kind, Checkout(), inputs, peers=side.machines, checks=checks, cores=given.cores
            )
            wall_s = figures["wall_s"]
            label += f", {figures['cpu_s']:.1f} s of CPU"
        is_whole = (job, side.kind) != ("sort", "plain")
        if answers.setdefault(side, answer) != answers[sides[0]] and is_whole:
            sys.exit(f"{label}: the answer differs from that of {TITLES[sides[0].kind]}")
        print(f"{label}: {wall_s:.1f} s", file=sys.stderr)
        return wall_s

    times_s = in_turns([side for side in sides if side.kind in REPEATED], rounds, run)
    return {side: median(times_s[side]) if side in times_s else run(side) for side in sides}


def _checked_row(job: str, times: Times, given: argparse.Namespace) -> str:
    """Predict a ring's time from one machine's, as a reader would, and measure it."""
    ring = Side("ring", given.check)
    size_bytes = CHECK_TIMES * max(times[ring])
    one_s, ring_s = _medians(job, size_bytes, [EMBEDDED, ring], 1, given).values()
    predicted_s = Line.through(times[ring]).beside(Line.through(times[EMBEDDED]), one_s)
    return (
        f"| {JOBS[job][0]} of {size_bytes / 1e6:g} MB | {ring.machines} | {one_s:.1f} "
        f"| {predicted_s:.1f} | {ring_s:.1f} | {predicted_s / ring_s - 1:+.0%} |"
    )


def main() -> None:
    """Print each run to stderr, and each job's medians to stdout."""
    given = parse(None, usable_cores())
    if reason := why_not() or why_no_quotas() or plots.why_not(given.plot):
        sys.exit(reason)
    Checkout().prepare()
    print(HEAD)
    panels: dict[str, dict[str, dict[int, float]]] = {}
    checked: list[str] = []
    for job in given.jobs:
        name, sizes = JOBS[job]
        small, large = given.sizes or sizes
        times: dict[Side, dict[int, float]] = defaultdict(dict)
        for size_bytes in (small, large):
            for side, wall_s in _medians(job, size_bytes, _sides(job, given), given.rounds, given).items():
                times[side][size_bytes] = wall_s
        print(rows(f"{name} of {small / 1e6:g} and {large / 1e6:g} MB", times), flush=True)
        checked += [_checked_row(job, times, given)] if given.check else []
        panel = panels[f"{name} of {large / 1e6:g} MB"] = defaultdict(dict)
        for side, own in times.items():
            panel[TITLES[side.kind]][side.machines] = own[large]
    if checked:
        print("", CHECK_HEAD, *checked, sep="\n")
    if given.plot:
        plots.draw_speedup(panels, f"simulated machines, of {given.cores:g} cores each", given.plot)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    main()
