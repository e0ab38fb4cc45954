"""Time a slow parse, a join and a sort on rings of several sizes, beside one such machine.

Every machine, the laptop too, gets the same share of a core. All shares fit into this computer's cores, so
the machines do not compete for them. The sides take turns, and their answers are compared. It needs root.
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
from tools.benchmarks.cost.runs import measure
from tools.benchmarks.inputs import read_through
from tools.benchmarks.rounds import in_turns
from tools.chaos.injectors.hosts import why_not

MIN_CORES = 0.05  # Linux takes no quota below a millisecond
# Each job's title, and its input's bytes. On one machine, they take about equally long.
JOBS = {
    "parse": ("slow parse", size("16MB")),
    LARGE_JOIN: ("join", size("200MB")),
    "sort": ("sort", size("300MB")),
}
HEAD = (
    "| job | side | machines | time s | times embedded | CPU s | sent, times the input "
    "| new files, times the input |\n"
    "|---|---|--:|--:|--:|--:|--:|--:|"
)
TITLES = {
    "rival": "GNU sort",
    "embedded": "ringreduce, embedded",
    "ring": "ring, files on the ring",
    "laptop": "ring, files on the laptop",
}


class Side(NamedTuple):
    """A key of `TITLES`, and the number of machines that work."""

    kind: str
    machines: int


EMBEDDED = Side("embedded", 1)
Figures = Mapping[Side, Mapping[str, float]]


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
    add("--size", type=size, help="of every input  [16MB, 200MB and 300MB]")
    add("--rounds", type=positive, default=3, help="figures are medians of so many  [3]")
    add("--plot", type=Path, metavar="FILE.svg", help="draw time against machines")
    add("--cache", type=Path, default=Path(tempfile.gettempdir(), "ringreduce-cost"))
    given = parser.parse_args(arguments)
    peers = max(given.peers + given.from_laptop)
    if not MIN_CORES <= given.cores <= 1:
        parser.error(f"--cores must be between {MIN_CORES} and 1")
    if (peers + 1) * given.cores > host_cores:
        parser.error(f"{peers} peers and the laptop need more than {host_cores} cores; lower --cores")
    return given


def rows(title: str, input_bytes: int, figures: Figures) -> str:
    """Return a row of Markdown for each side of a job."""
    return "\n".join(
        f"| {title} | {TITLES[side.kind]} | {side.machines} | {own['wall_s']:.1f} "
        f"| {own['wall_s'] / figures[EMBEDDED]['wall_s']:.2f} | {own['cpu_s']:.1f} "
        f"| {own['sent'] / input_bytes:.1f} | {own['disk'] / input_bytes:.1f} |"
        for side, own in figures.items()
    )


def _medians(job: str, inputs: list[Path], given: argparse.Namespace) -> Figures:
    answers: dict[Side, str] = {}

    def run(side: Side) -> dict[str, float]:
        read_through(inputs)
        checks = side not in answers
        figures, answer = measure(
            job, side.kind, Checkout(), inputs, peers=side.machines, checks=checks, cores=given.cores
        )
        label = f"{job}, {TITLES[side.kind]}, on {side.machines}"
        if answers.setdefault(side, answer) != answers[EMBEDDED]:
            sys.exit(f"{label}: the answer differs from the embedded engine's")
        print(f"{label}: {figures['wall_s']:.1f} s, {figures['cpu_s']:.1f} s of CPU", file=sys.stderr)
        return {"sent": 0.0} | figures

    sides = [EMBEDDED, *(Side("ring", peers) for peers in sorted(given.peers))]
    if job == "sort":
        sides += [Side("laptop", peers) for peers in sorted(given.from_laptop)]
        sides.append(Side("rival", 1))
    return {
        side: {name: median(one[name] for one in rounds) for name in ("wall_s", "cpu_s", "sent", "disk")}
        for side, rounds in in_turns(sides, given.rounds, run).items()
    }


def main() -> None:
    """Print each run to stderr, and each job's medians to stdout."""
    given = parse(None, usable_cores())
    if reason := why_not() or why_no_quotas() or plots.why_not(given.plot):
        sys.exit(reason)
    Checkout().prepare()
    print(HEAD)
    panels: dict[str, dict[str, dict[int, float]]] = {}
    for job in given.jobs:
        name, usual_bytes = JOBS[job]
        size_bytes = given.size or usual_bytes
        title = f"{name} of {size_bytes / 1e6:g} MB"
        figures = _medians(job, inputs_of(job, given.cache, size_bytes), given)
        print(rows(title, size_bytes, figures), flush=True)
        panels[title] = defaultdict(dict)
        for side, own in figures.items():
            panels[title][TITLES[side.kind]][side.machines] = own["wall_s"]
    if given.plot:
        plots.draw_speedup(panels, f"simulated machines, of {given.cores:g} cores each", given.plot)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    main()
