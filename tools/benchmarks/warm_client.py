"""Times a submission from a program that is running already, as a notebook or Ray's driver is.

    python -m tools.benchmarks.warm_client FIRST TIMED

Both arguments are JSON lists of arguments for `ringreduce`. The first command only warms this process.
"""

import json
import sys

from p2p.cli import cli
from tools.benchmarks.engines.forms import Clock


def main() -> None:
    clock = Clock()
    for arguments, mark in zip(sys.argv[1:], (clock.ready, clock.complete), strict=True):
        if code := cli.main(json.loads(arguments), "ringreduce", standalone_mode=False):
            sys.exit(code)
        mark()


if __name__ == "__main__":
    main()
