"""Calculate the least time of four jobs on one machine of 16 cores, and on three.

Two cores suffice: the jobs run with all those slots, and their tasks, threads and links are measured.
`gain` has the least times, `plans` counts what more slots do to a plan, and `check` holds the method
against real runs. The exit code is 1 if a run fails or two answers differ. It needs root.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec

from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout, checkout_at
from tools.benchmarks.cost.quotas import why_no_quotas
from tools.benchmarks.many_cores import tables
from tools.benchmarks.many_cores.least import Case, Run
from tools.benchmarks.many_cores.runs import measure
from tools.benchmarks.processes import CommandFailed
from tools.benchmarks.rounds import in_turns
from tools.benchmarks.standard.data import make_inputs
from tools.chaos.injectors.hosts import why_not

MIN_SIZE_BYTES = 1_000_000


def _parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.benchmarks.many_cores", description=__doc__)
    add = parser.add_argument
    add("--tables", nargs="+", choices=("gain", "plans", "check"), default=["gain", "plans"])
    add("--jobs", nargs="+", choices=tables.BYTES_AT_SCALE_1, default=list(tables.BYTES_AT_SCALE_1))
    add("--size", type=size, help="of each job's input  [1GB, and 100MB for the check]")
    add("--rate", type=int, default=tables.MBIT, help="Mbit/s of the links for `gain`; 0: no limit  [200]")
    add("--rounds", type=positive, default=1)
    add("--json", type=Path, help="append each run to this file, and do not repeat those that it has")
    add("--checkout", type=Path, help="measure this checkout of ringreduce instead")
    add("--cache", type=Path, default=Path(".bench"), help="where inputs are kept  [.bench]")
    options = parser.parse_args(arguments)
    if options.size and options.size < MIN_SIZE_BYTES:
        parser.error("--size must be at least 1MB")
    if options.rate < 0:
        parser.error("--rate must not be negative")
    try:
        options.checkout = checkout_at(options.checkout) if options.checkout else Checkout()
    except ValueError as error:
        parser.error(str(error))
    return options


def _table(name: str, options: argparse.Namespace) -> tables.Table:
    if name == "gain":
        return tables.gain(options.jobs, options.size or size("1GB"), options.rate)
    if name == "check":
        return tables.check(options.jobs, options.size or size("100MB"))
    return tables.plans()


def _load(path: Path | None, build: str) -> list[Run]:
    lines = path.read_bytes().splitlines() if path and path.exists() else []
    runs = [msgspec.json.decode(line, type=Run) for line in lines]
    return [run for run in runs if run.build == build]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line; return its exit code."""
    options = _parse(arguments)
    if reason := why_not() or ("check" in options.tables and why_no_quotas()):
        sys.exit(reason)
    runs = _load(options.json, options.checkout.prepare()["label"])
    problems = []

    def add_run(case: Case) -> Run | None:
        if sum(run.case == case for run in runs) >= options.rounds:
            return None
        inputs = make_inputs(options.cache, ["logsum" if case.job == "parse" else case.job], case.scale)
        try:
            run = measure(case, options.checkout, inputs)
        except CommandFailed as error:
            print(error, file=sys.stderr)
            problems.append(f"{case} did not finish")
            return None
        runs.append(run)
        if options.json:
            with options.json.open("ab") as file:
                file.write(msgspec.json.encode(run) + b"\n")
        print(f"{case}: {run.tasks} tasks of {run.tasks_s:.1f} CPU s, in {run.wall_s:.1f} s", file=sys.stderr)
        return run

    for name in options.tables:
        table = _table(name, options)
        # The computer's speed drifts, so the runs that are compared follow one another.
        for job in dict.fromkeys(case.job for case in table.cases):
            in_turns([case for case in table.cases if case.job == job], options.rounds, add_run)
        found = {case: [run for run in runs if run.case == case] for case in table.cases}
        if all(found.values()):
            print(f"{table.show(found)}\n", flush=True)
    problems += tables.differences(runs)
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    sys.exit(main())
