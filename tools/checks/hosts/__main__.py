"""Checks `up`, `each` and `launch` on separate machines, with real OpenSSH and Slurm. Needs root."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from mapreduce.interfaces.cli.console import interruptible
from tools.chaos.injectors.faults import FaultUnavailable
from tools.checks.hosts import each, laptops, launch, lives, projects, reboot, slurm, ssh, upgrade


def main() -> int:
    """Run a check; exit with 1 if it fails, and with 2 if this computer cannot run it."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.checks.hosts", description=sys.modules["tools.checks.hosts"].__doc__
    )
    parser.add_argument(
        "check", choices=("ssh", "slurm", "projects", "each", "launch", "lives", "reboot", "upgrade")
    )
    parser.add_argument("--part", action="append", choices=each.PARTS, help="each: only this one")
    parser.add_argument("--laptop", action="append", choices=laptops.LAPTOPS, help="projects: only this one")
    parser.add_argument("--cache", type=Path, metavar="DIR", help="projects: keep installations there")
    parser.add_argument("--files", type=int, default=1_000, help="each: how many small files")
    parser.add_argument("--earlier", default="", metavar="PYTHON", help="upgrade: that of the last release")
    parser.add_argument("--fault", action="append", choices=upgrade.FAULTS, help="upgrade: only this one")
    given = parser.parse_args()
    of_projects = partial(projects.check, names=given.laptop or (), cache=given.cache)
    checks: dict[str, Callable[[Path], list[str]]] = {
        "ssh": ssh.check,
        "slurm": slurm.check,
        "projects": of_projects,
        "launch": launch.check,
        "reboot": reboot.check,
        "lives": lives.check,
        "upgrade": partial(upgrade.check, earlier=given.earlier, faults=given.fault or upgrade.FAULTS),
        "each": partial(each.check, parts=given.part or each.PARTS, files=given.files),
    }
    check = checks[given.check]
    with interruptible(), tempfile.TemporaryDirectory(prefix="ringreduce-hosts-") as directory:
        try:
            problems = check(Path(directory))
        except FaultUnavailable as error:
            print(f"not run: {error}", file=sys.stderr)
            return 2
        print("\n".join(f"FAILED: {problem}" for problem in problems) or "passed", flush=True)
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
