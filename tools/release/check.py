"""The release check: the gate, and what the gate leaves out for its time.

    python -m tools.release.check                  # required before a release; at most 100 minutes
    python -m tools.release.check chaos packages   # only these parts
    python -m tools.release.check --list           # the command of each part

The gate runs first and alone, because it makes the environment. Then two parts run at a time, since most
of them use one core or wait for peers. A failed part does not stop the others.
"""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from tools.release.compat.releases import PREVIOUS_COMMIT
from tools.release.environments import ROOT

LOGS = ROOT / "build" / "release"
_PYTHON = (sys.executable, "-m")
_PYTEST = (*_PYTHON, "pytest", "-q", "-n", "2", "--dist", "loadfile", "--durations", "20")
# It uses one core, and fails by itself before 20 minutes have passed.
_MUTANTS = ("mutants", "--since", PREVIOUS_COMMIT, "--strict", "--count", "40")
# These depend on the C API, frames, forks or audit events, or show whole jobs. The gate has the others.
_ON_NEWEST_PYTHON = (
    "tests/mapreduce/engines/kept",
    "tests/mapreduce/extensions/calls/test_common_bulk.py",
    "tests/mapreduce/extensions/calls/test_item_groups.py",
    "tests/mapreduce/interfaces/datasets/test_slices.py",
    "tests/mapreduce/extensions/stand_in",
    "tests/mapreduce/packing/specs",
    "tests/mapreduce/packing/user_code/test_inherited.py",
    "tests/mapreduce/packing/user_code/test_library_settings.py",
    "tests/mapreduce/records/compiled",
    "tests/mapreduce/records/values",
    "tests/mapreduce/reports/traces",
    "tests/mapreduce/system/sharing",
    "tests/mapreduce/tasks",
    "tests/p2p/end_to_end/test_two_peers.py",
)
# Parts start in this order. The short ones are last, so that no core idles at the end.
PARTS: Mapping[str, Sequence[str]] = {
    "gate": ("bash", ".ci/run"),
    "tests": (*_PYTEST, "-m", "slow and not gate and not thorough"),
    "mutants": (*_PYTHON, "tools.simulation", *_MUTANTS),
    "packages": (*_PYTHON, "tools.release"),
    "newest": ("bash", ".ci/newest-python", "-m", "not slow or gate", *_ON_NEWEST_PYTHON),
    "spark": (*_PYTHON, "tools.checks.engines", "spark"),
    "ray": (*_PYTHON, "tools.checks.engines", "ray"),
    "dask": (*_PYTHON, "tools.checks.engines", "dask"),
    "table": (*_PYTHON, "tools.chaos", "table", "--runs", "1"),
    "programs": (*_PYTHON, "tools.release.compat", "programs"),
    "services": (*_PYTHON, "tools.checks.services"),
    "races": (*_PYTHON, "tools.checks.shares", "races"),
    "arm": (*_PYTHON, "tools.checks.arm"),
    "chaos": (*_PYTHON, "tools.chaos", "ci"),
    "mac": (*_PYTHON, "tools.checks.mac"),
}


def run_parts(parts: Mapping[str, Sequence[str]]) -> list[str]:
    """Run the commands, and return the parts that failed."""
    LOGS.mkdir(parents=True, exist_ok=True)
    has_passed = {}
    if "gate" in parts:
        has_passed["gate"] = _run_part("gate", parts["gate"])
    others = {name: command for name, command in parts.items() if name != "gate"}
    with ThreadPoolExecutor(2) as threads:
        has_passed.update(zip(others, threads.map(_run_part, others, others.values()), strict=True))
    return [name for name in parts if not has_passed[name]]


def _run_part(name: str, command: Sequence[str]) -> bool:
    """Run a command with its output in a log, and print its verdict and its seconds."""
    variables = {**os.environ, "CI": "true"}  # Hypothesis then sets no deadlines
    variables.pop("PYTHONDONTWRITEBYTECODE", None)  # each of thousands of processes would compile all sources
    log_path = LOGS / f"{name}.log"
    began_at = time.monotonic()
    with log_path.open("wb") as log:
        exit_code = subprocess.call(
            command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    verdict = f"FAILED, see {log_path}" if exit_code else "ok"
    print(f"{name:<9} {time.monotonic() - began_at:5.0f} s  {verdict}", flush=True)
    return exit_code == 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the parts named on the command line; return 1 if one fails."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.release.check",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument("--list", action="store_true", help="only print the commands")
    given = parser.parse_args(arguments)
    if unknown := [name for name in given.parts if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]!r}; choose from: {', '.join(PARTS)}")
    chosen = {name: PARTS[name] for name in given.parts or PARTS}
    if given.list:
        for name, command in chosen.items():
            print(f"{name:<9} {shlex.join(command)}")
        return 0
    print(f"each part writes its output to {LOGS}", flush=True)
    began_at = time.monotonic()
    failed = run_parts(chosen)
    print(f"ended after {(time.monotonic() - began_at) / 60:.0f} min")
    if failed:
        print(f"FAILED; to repeat: {parser.prog} {' '.join(failed)}")
        return 1
    return 0


if __name__ == "__main__":
    # Ctrl-C reaches the running parts too. Ending at once keeps the threads from starting further ones.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.exit(main())
