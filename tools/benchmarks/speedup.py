"""Time a sort on rings of several sizes, beside GNU sort and the embedded engine on one such machine.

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
from tools.benchmarks.cost.data import fingerprint, make_inputs
from tools.benchmarks.cost.quotas import why_no_quotas
from tools.benchmarks.cost.runs import measure
from tools.benchmarks.rounds import in_turns
from tools.chaos.injectors.hosts import why_not

MIN_CORES = 0.05  # Linux takes no quota below a millisecond
TITLES = {
    "rival": "GNU sort",
    "embedded": "ringreduce, embedded",
    "ring": "ring, files on the ring",
    "laptop": "ring, files on the laptop",
}


class Side(NamedTuple):
    """A key of `TITLES`, and the number of machines that sort."""

    kind: str
    machines: int


GNU_SORT = Side("rival", 1)


def parse(arguments: Sequence[str] | None, host_cores: int) -> argparse.Namespace:
    """Return the options, or exit if their machines do not fit into `host_cores`."""
    parser = argparse.ArgumentParser(prog="python -m tools.benchmarks.speedup", description=__doc__)
    add = parser.add_argument
    add("--peers", nargs="+", type=positive, default=[2, 4, 6], help="rings that store the files  [2 4 6]")
    add("--from-laptop", nargs="*", type=positive, default=[6], help="rings that use the laptop's files  [6]")
    add("--cores", type=float, default=0.28, help="each machine's share of a core  [0.28]")
    add("--size", type=size, default="1GB", help="the size of the input  [1GB]")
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


def table(figures: Mapping[Side, Mapping[str, float]]) -> str:
    """Return a row of Markdown for each side."""
    lines = ["| | machines | time s | times GNU sort's | CPU s in all |", "|---|--:|--:|--:|--:|"]
    for side, own in figures.items():
        ratio = own["wall_s"] / figures[GNU_SORT]["wall_s"]
        cells = f"{side.machines} | {own['wall_s']:.0f} | {ratio:.2f} | {own['cpu_s']:.0f}"
        lines.append(f"| {TITLES[side.kind]} | {cells} |")
    return "\n".join(lines)


def _medians(given: argparse.Namespace) -> dict[Side, dict[str, float]]:
    checkout = Checkout()
    checkout.prepare()
    inputs = make_inputs(given.cache, given.size, None)
    fingerprint("sort", inputs)  # fills the page cache, which the first side would otherwise pay for
    answers: dict[Side, str] = {}

    def run(side: Side) -> dict[str, float]:
        checks = side not in answers
        figures, answer = measure(
            "sort", side.kind, checkout, inputs, peers=side.machines, checks=checks, cores=given.cores
        )
        label = f"{TITLES[side.kind]}, on {side.machines}"
        if answers.setdefault(side, answer) != answers[GNU_SORT]:
            sys.exit(f"{label}: the answer differs from GNU sort's")
        print(f"{label}: {figures['wall_s']:.1f} s, {figures['cpu_s']:.1f} s of CPU", file=sys.stderr)
        return figures

    sides = [GNU_SORT, Side("embedded", 1)]
    sides += [Side("ring", peers) for peers in sorted(given.peers)]
    sides += [Side("laptop", peers) for peers in sorted(given.from_laptop)]
    return {
        side: {name: median(figures[name] for figures in rounds) for name in ("wall_s", "cpu_s")}
        for side, rounds in in_turns(sides, given.rounds, run).items()
    }


def main() -> None:
    """Print each run to stderr, and the medians to stdout."""
    given = parse(None, usable_cores())
    if reason := why_not() or why_no_quotas() or plots.why_not(given.plot):
        sys.exit(reason)
    figures = _medians(given)
    print(table(figures), flush=True)
    if given.plot:
        times: dict[str, dict[int, float]] = defaultdict(dict)
        for side, own in figures.items():
            times[TITLES[side.kind]][side.machines] = own["wall_s"]
        title = f"Sorting {given.size / 1e9:g} GB on simulated machines of {given.cores:g} cores each"
        plots.draw_speedup(times, title, given.plot)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    main()
