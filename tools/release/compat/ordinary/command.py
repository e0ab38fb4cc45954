"""`python -m tools.release.compat programs`: its options, and its table."""

from __future__ import annotations

import argparse
import fnmatch
import os
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tools.release.compat.ordinary.baselines import Baseline, release_of
from tools.release.compat.ordinary.judging import Figures, complaints
from tools.release.compat.ordinary.measuring import measure
from tools.release.compat.ordinary.programs import PROGRAMS, Program
from tools.release.compat.releases import PREVIOUS


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's arguments."""
    parser.add_argument(
        "names", nargs="*", type=_matching, metavar="PROGRAM", help="names or patterns; default: all"
    )
    parser.add_argument(
        "--against",
        type=_earlier,
        metavar="PATH",
        help="a Python that has an earlier release; default: install the last release from git",
    )
    parser.add_argument(
        "--python",
        type=os.path.abspath,
        default=sys.executable,
        metavar="PATH",
        help="judge what this Python has installed",
    )
    parser.add_argument(
        "--figures", type=Path, metavar="DIR", help="store and reuse the earlier release's figures"
    )
    parser.add_argument(
        "--slots", action="append", type=int, choices=(2, 12, 48), help="repeatable; default: 2 and 12"
    )
    parser.add_argument("--jobs", type=int, default=3, metavar="N", help="programs at a time; default: 3")
    parser.add_argument(
        "--tries", type=int, default=3, metavar="N", help="runs of a right but costlier program; default: 3"
    )


def run(given: argparse.Namespace) -> int:
    """Print a line for each program and number of slots; return 1 if any is worse."""
    names = dict.fromkeys(name for matched in given.names for name in matched) or PROGRAMS
    cases = [(PROGRAMS[name], slots) for name in names for slots in _slots_of(PROGRAMS[name], given.slots)]
    release, python = given.against or (PREVIOUS, None)
    print("Each column has calls, workers, CPU seconds, and the seconds of the longest attempt.")
    print(_line("program", "slots", [release, "judged"], ""), flush=True)
    worse = []
    with ExitStack() as stack, ThreadPoolExecutor(given.jobs) as threads:
        baseline = Baseline(release, python, given.figures, stack)
        runs = threads.map(lambda case: _run_case(case[0], case[1], baseline, given), cases)
        for (program, slots), (new, earlier) in zip(cases, runs, strict=True):
            if found := complaints(program, slots, new, earlier):
                worse.append(program.name)
                verdict = f"WORSE: {'; '.join(found)}"
            elif earlier.problem:
                verdict = "right; the earlier release was not"
            else:
                verdict = "ok"
            cells = [_cell(earlier), _cell(new)]
            print(_line(program.name, str(slots), cells, verdict), flush=True)
    print(f"{len(worse)} of {len(cases)} are worse", *dict.fromkeys(worse))
    return 1 if worse else 0


def _slots_of(program: Program, asked: Sequence[int] | None) -> Sequence[int]:
    return [program.fixed_slots] if program.fixed_slots else asked or (2, 12)


def _run_case(
    program: Program, slots: int, baseline: Baseline, given: argparse.Namespace
) -> tuple[Figures, Figures]:
    earlier = baseline.figures(program, slots)
    new = measure(given.python, program, slots)
    for _ in range(given.tries - 1):
        # A busy machine can explain a cost, but excuses no failure or wrong answer.
        if new.problem or not complaints(program, slots, new, earlier):
            break
        new = measure(given.python, program, slots)
    return new, earlier


def _line(name: str, slots: str, cells: Sequence[str], verdict: str) -> str:
    return f"{name:<24}{slots:>5}{''.join(f' |{cell:>18}' for cell in cells)} | {verdict}"


def _cell(figures: Figures) -> str:
    if figures.problem:
        return figures.problem.split()[0].rstrip(":")
    return f"{figures.calls or '-'} {figures.workers:2} {figures.cpu_s:4.1f} {figures.longest_s:4.1f}"


def _matching(pattern: str) -> list[str]:
    if names := fnmatch.filter(PROGRAMS, pattern):
        return names
    raise argparse.ArgumentTypeError(f"{pattern!r} matches none of: {', '.join(PROGRAMS)}")


def _earlier(text: str) -> tuple[str, str]:
    """Return the release that an interpreter has, and the interpreter's path."""
    python = os.path.abspath(text)  # resolving its link would leave the virtual environment
    if release := release_of(python):
        return release, python
    raise argparse.ArgumentTypeError(f"{text!r} is not a Python that has ringreduce")
