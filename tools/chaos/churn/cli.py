"""The command `python -m tools.chaos churn`."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path

from tools.benchmarks.plots import why_not as cannot_draw
from tools.chaos.churn.machines import PORTS_PER_PEER, FixedPorts, Machines
from tools.chaos.churn.mass_loss import MASS_WAYS, MassRun, mass_summary, run_mass_loss
from tools.chaos.churn.ring import run_on_ring
from tools.chaos.churn.rivals.nodes import PACKAGES, run_on_rival
from tools.chaos.churn.runs import OURS, Run, append, read, summary
from tools.chaos.churn.schedule import CALM, WAYS, WIPED, Schedule
from tools.chaos.churn.workloads import WORKLOADS
from tools.chaos.options import count


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""

    def add_list(name: str, names: Collection[str], default: str, text: str = "") -> None:
        text = f"{text}{', '.join(names)} ({default})"
        parser.add_argument(name, type=_among(names), default=default, metavar="A,B", help=text)

    add = parser.add_argument
    add("--peers", type=count, default=5, metavar="N", help="of two slots each, or one in a mass loss (5)")
    add("--tasks", type=int, metavar="N", help="of 0.5 s each (160 for each peer)")
    add("--every", type=float, default=8.0, metavar="S", help="between losses (8)")
    add("--runs", type=int, default=1, metavar="N", help="of each way; 0 only reads --record (1)")
    add("--calm", type=int, metavar="N", help="runs without losses (1; 3 for more than 5 runs)")
    add_list("--ways", (*WAYS, WIPED, *MASS_WAYS), ",".join(WAYS))
    add_list("--workloads", WORKLOADS, ",".join(WORKLOADS), "of a mass loss: ")
    add("--parallel", type=count, default=1, metavar="N", help="mass losses at a time (1)")
    add("--first-port", type=int, default=17_700, metavar="N", help="of the rings of mass losses (17700)")
    add_list("--engines", (OURS, *PACKAGES), OURS)
    add_list("--coordinator", ("spared", "lost"), "spared,lost", "of a rival: ")
    add("--machines", action="store_true", help="give each of our peers a separate machine; needs root")
    add("--record", type=Path, metavar="FILE.jsonl", help="add the runs to it; sum up and draw all it holds")
    add("--plot", type=Path, metavar="FILE.png", help="draw the progress (needs matplotlib)")
    add("--caption", default="", metavar="TEXT", help="below the picture")


def problem_of(given: argparse.Namespace) -> str:
    """Return what is wrong with the options, "" if nothing."""
    if given.peers < 3 or not given.every >= 1 or (given.tasks or 0) < 0:
        return "it takes at least 3 peers, 1 s between losses, and a task"
    if set(given.ways) & set(MASS_WAYS):
        if set(given.ways) - set(MASS_WAYS) or given.engines != [OURS] or given.record or given.plot:
            return "the ways majority and all go with no other way, --engines, --record or --plot"
        if given.machines and given.parallel > 1:
            return "--machines runs one ring at a time"
        if "joblib" in given.workloads and not find_spec("joblib"):
            return "--workloads needs: pip install joblib"
    if WIPED in given.ways and (given.engines != [OURS] or given.machines):
        return "the way wiped goes with neither --engines nor --machines"
    if given.runs < 1 and not given.calm and not (given.record and given.record.is_file()):
        return "without runs, --record must name a file that exists"
    if given.machines and given.engines != [OURS]:
        return "--machines is only for ringreduce"
    if missing := [
        PACKAGES[name] for name in given.engines if name != OURS and not find_spec(PACKAGES[name])
    ]:
        return f"--engines needs: pip install {' '.join(missing)}"
    return cannot_draw(given.plot)


def run_all(given: argparse.Namespace, directory: Path, tell: Callable[[object], None]) -> int:
    """Run, sum up and draw; return how many of our own runs were not right."""
    if set(given.ways) <= set(MASS_WAYS):
        return _run_mass_losses(given, directory, tell)
    runs = list(_planned(given))
    for number, run in enumerate(runs):
        if run.engine == OURS:
            run_on_ring(run, directory / str(number), given.seed + number, on_machines=given.machines)
        else:
            run_on_rival(run, given.seed + number)
        tell(run)
        if given.record is not None:
            append(given.record, run)
    shown = runs if given.record is None else read(given.record)
    for line in summary(shown):
        print(line)
    if given.plot is not None:
        from tools.chaos.churn.picture import draw

        draw(shown, given.plot, given.caption)
    return sum(bool(run.wrong) for run in runs if run.engine == OURS)


def _run_mass_losses(given: argparse.Namespace, directory: Path, tell: Callable[[object], None]) -> int:
    kinds = [(workload, way) for way in given.ways * given.runs for workload in given.workloads]

    def run_one(number: int) -> MassRun:
        workload, way = kinds[number]
        run = MassRun(workload, way, given.peers, given.seed + number)
        home = directory / str(number)
        ports = 2 * given.peers * PORTS_PER_PEER  # each peer may be replaced
        first_port = given.first_port + number * ports
        run_mass_loss(run, home, Machines(home) if given.machines else FixedPorts(first_port))
        tell(run)
        return run

    with ThreadPoolExecutor(given.parallel) as pool:
        runs = list(pool.map(run_one, range(len(kinds))))
    for line in mass_summary(runs):
        print(line)
    return sum(bool(run.wrong) for run in runs)


def _planned(given: argparse.Namespace) -> Iterator[Run]:
    schedule = Schedule(given.peers, given.tasks or 160 * given.peers, given.every)
    calm = given.calm if given.calm is not None else 3 if given.runs > 5 else min(given.runs, 1)
    for engine in given.engines:
        yield from (Run(engine, schedule, CALM) for _ in range(calm))
        for way in given.ways * given.runs:
            for fate in ["lost"] if engine == OURS else given.coordinator:
                yield Run(engine, schedule, way, is_spared=fate == "spared")


def _among(names: Collection[str]) -> Callable[[str], list[str]]:
    def words_of(text: str) -> list[str]:
        words = text.split(",")
        if not set(words) <= set(names):
            raise argparse.ArgumentTypeError(f"{text!r} is not among {', '.join(names)}")
        return words

    return words_of
