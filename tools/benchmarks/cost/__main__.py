"""Measure the CPU time and bytes of four jobs, embedded and on peers, beside one machine's best tool.

The sides are GNU sort or DuckDB (`rival`), the `embedded` engine, and peers whose input and output are on the
`ring` or on the `laptop`. They take turns, and the first round compares their answers. It needs root.
"""

from __future__ import annotations

import argparse
import signal
import statistics
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path

from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout, checkout_at
from tools.benchmarks.cost.data import LARGE_JOIN, inputs_of
from tools.benchmarks.cost.runs import SIDES, measure
from tools.chaos.injectors.hosts import why_not

JOBS = ("sort", "join", "group", "convert")
COLUMNS = {
    "wall s": ("wall_s",),
    "CPU s": ("cpu_s",),
    "client; workers": ("client_s", "workers_s"),
    "peers' loops; ZeroMQ; other threads": ("loops_s", "zmq_s", "threads_s"),
    "MB read; least": ("read", "least_read"),
    "written; least": ("written", "least_written"),
    "sent; least": ("sent", "least_sent"),
    "peers read; sent": ("peers_read", "peers_sent"),
    "peak disk": ("disk",),
    "largest process": ("memory",),
}


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.benchmarks.cost", description=__doc__)
    parser.add_argument("--jobs", nargs="+", choices=(*JOBS, LARGE_JOIN), default=JOBS)
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=SIDES)
    parser.add_argument("--size", type=size, default=10**9, help="of the input; default: 1 GB")
    parser.add_argument("--log", type=Path, help="draw the lines from this log; default: random lines")
    parser.add_argument("--peers", type=positive, default=3)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--against", type=Path, help="also measure the checkout in this folder")
    parser.add_argument("--cache", type=Path, default=Path(tempfile.gettempdir(), "ringreduce-cost"))
    given = parser.parse_args()
    if LARGE_JOIN in given.jobs and (given.log or "rival" in given.sides):
        parser.error(f"{LARGE_JOIN} takes no --log, and needs --sides without rival")
    return given


def _row(label: str, runs: Sequence[Mapping[str, float]]) -> str:
    def median(name: str) -> str:
        values = [run[name] for run in runs if name in run]
        if not values:
            return "-"
        value = statistics.median(values)
        return f"{value:.1f}" if name.endswith("_s") else f"{value / 1e6:.0f}"

    return f"| {label} | " + " | ".join("; ".join(map(median, names)) for names in COLUMNS.values()) + " |"


def main() -> None:
    """Print each run to stderr, and the medians to stdout."""
    given = _arguments()
    if reason := why_not():
        sys.exit(reason)
    checkouts = [Checkout(), *([checkout_at(given.against)] if given.against else [])]
    names = {checkout: checkout.prepare()["label"] for checkout in checkouts}
    inputs = {job: inputs_of(job, given.cache, given.size, given.log) for job in given.jobs}
    runs = defaultdict(list)
    answers: dict[str, str] = {}
    for number, job, side, checkout in product(range(given.rounds), given.jobs, given.sides, checkouts):
        if side == "rival" and checkout is not checkouts[0]:
            continue
        label = f"{job}, {side}" if side == "rival" else f"{job}, {side}, {names[checkout]}"
        figures, answer = measure(job, side, checkout, inputs[job], peers=given.peers, checks=number == 0)
        if answer and answers.setdefault(job, answer) != answer:
            sys.exit(f"{label}: the answer differs from the first side's")
        runs[label].append(figures)
        print(_row(label, [figures]), file=sys.stderr, flush=True)
    print("| run | " + " | ".join(COLUMNS) + " |\n|---|" + "--:|" * len(COLUMNS))
    for label, measured in runs.items():
        print(_row(label, measured))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    main()
