"""`python -m tools.hosts ssh|slurm`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.hosts import slurm, ssh

CHECKS = {"ssh": ssh.check, "slurm": slurm.check}


def main() -> int:
    """Run a check; exit with 1 if it fails, and with 2 if this computer cannot run it."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.hosts", description=sys.modules["tools.hosts"].__doc__
    )
    parser.add_argument("check", choices=CHECKS)
    check = CHECKS[parser.parse_args().check]
    with tempfile.TemporaryDirectory(prefix="ringreduce-hosts-") as directory:
        try:
            problems = check(Path(directory))
        except FaultUnavailable as error:
            print(f"not run: {error}", file=sys.stderr)
            return 2
    print("\n".join(f"FAILED: {problem}" for problem in problems) or "passed")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
