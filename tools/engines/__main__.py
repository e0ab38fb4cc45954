"""Installs each engine in an environment of its own, and runs the tests of `--on` on a local cluster."""

from __future__ import annotations

import argparse
import os
import sys

from tools.engines.clusters import CLUSTERS, ENGINE_VARIABLE
from tools.release.environments import ROOT, environment, lowest, requirements, run

TESTS = "tests/mapreduce/backends/test_jobs_on_engines.py"
EXTRAS = ("arrow", "warc")


def main() -> None:
    """Check the engines named on the command line; exit with 1 at the first failure."""
    parser = argparse.ArgumentParser(prog="python -m tools.engines", description=__doc__)
    parser.add_argument("engines", nargs="+", choices=CLUSTERS)
    parser.add_argument(
        "--overhead", type=int, metavar="MB", help="measure overhead on this much input instead"
    )
    parser.add_argument("--minimum", action="store_true", help="install the lowest supported versions")
    arguments = parser.parse_args()
    for engine in arguments.engines:
        needed = requirements(engine, *EXTRAS)
        sources = os.pathsep.join((str(ROOT), str(ROOT / "p2p" / "public")))
        variables = {**os.environ, ENGINE_VARIABLE: engine, "PYTHONPATH": sources}
        with environment(
            sys.executable, "pytest", *(lowest(needed) if arguments.minimum else needed)
        ) as python:
            if arguments.overhead:
                run(python, "-m", "tools.engines.overhead", engine, str(arguments.overhead), env=variables)
            else:  # the engines' own warnings are not errors of ours
                run(python, "-m", "pytest", "-q", "-o", "filterwarnings=ignore", TESTS, env=variables)


if __name__ == "__main__":
    main()
