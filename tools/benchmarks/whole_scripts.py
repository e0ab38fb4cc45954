"""Times whole scripts with our `Pool`, here and on two peers, beside the standard pools, loky and Ray's.

    python -m tools.benchmarks.whole_scripts
    python -m tools.benchmarks.whole_scripts --sides spawned embedded --scripts tiny imap --rounds 3

Each run is a new interpreter that opens a pool of two workers, checks its answer and exits. The sides differ
only in the lines that define `Pool`. They take turns after one uncounted round, and figures are medians.

The peers are already running, and their CPU time is added. All others start within the script, Ray too.
CPU time leaves out processes that their parent does not wait for, as with Ray's workers.

It needs numpy, pandas, Ray and joblib, which contains loky. This module runs processes and writes files.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from tools.benchmarks.arguments import positive
from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.processes import CommandFailed, Usage, measure
from tools.benchmarks.rounds import in_turns
from tools.benchmarks.sides import Standing, standing
from tools.checks.engines.clusters import keep_ray_local

LIMIT_S = 300.0

# These are text, so that each script imports only what it needs, and has its function in `__main__`.
SCRIPTS = {
    "tiny": """
def work(number):
    return number

def is_right(pool):
    return pool.map(work, range(4)) == [0, 1, 2, 3]
""",
    "pandas": """
import pandas as pd

def work(number):
    return int(pd.Series([number, 1]).sum())

def is_right(pool):
    return pool.map(work, range(4)) == [1, 2, 3, 4]
""",
    "million": """
def work(number):
    return number * number

def is_right(pool):
    squares = pool.map(work, range(1_000_000))
    return squares[::999] == [work(number) for number in range(0, 1_000_000, 999)]
""",
    "imap": """
def work(number):
    return number * number

def is_right(pool):
    numbers = list(range(20_000))
    return sorted(pool.imap_unordered(work, numbers)) == list(map(work, numbers))
""",
    "arrays": """
import numpy as np

def work(array):
    return array + 1

def is_right(pool):
    arrays = [np.full(2**20 // 8, float(number)) for number in range(200)]
    return [array[-1] for array in pool.map(work, arrays)] == list(range(1, 201))
""",
    "rounds": """
def work(number):
    return number * number

def is_right(pool):
    squares = list(map(work, range(8)))
    return all(pool.map(work, range(8)) == squares for _ in range(500))
""",
}
SIDES = {
    "forked": "from multiprocessing import get_context\nPool = get_context('fork').Pool\n",
    "spawned": "from multiprocessing import get_context\nPool = get_context('spawn').Pool\n",
    "loky": """
from math import ceil
from joblib.externals.loky import ProcessPoolExecutor

class Pool(ProcessPoolExecutor):
    imap_unordered = ProcessPoolExecutor.map

    def map(self, function, items):  # in the chunks of a standard pool of two
        return list(super().map(function, items, chunksize=ceil(len(items) / 8)))
""",
    "ray": """
import ray
from ray.util.multiprocessing import Pool

ray.init(address="local", num_cpus=2, resources={"TPU": 0}, include_dashboard=False)
""",
    "embedded": "from ringreduce import Pool\n",
    "peers": "from ringreduce import Pool\n",
}
_MAIN = """
if __name__ == "__main__":
    with Pool(2) as pool:
        if not is_right(pool):
            raise SystemExit("the answer is wrong")
"""


def run(script: str, side: str, ring: Standing | None) -> Usage | None:
    """Run a script once. If it fails, print why and return None."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        (directory / "main.py").write_text(SIDES[side] + SCRIPTS[script] + _MAIN)
        variables = {"RINGREDUCE_ON": "local"}
        pids = []
        if side == "ray":
            variables = keep_ray_local(directory)
        elif side == "peers":
            assert ring is not None
            pids = ring.pids
            variables = {
                "RINGREDUCE_ON": "ring",
                "RINGREDUCE_PEER": ",".join(peer.address for peer in ring.local.peers),
                "RINGREDUCE_KEYS": str(ring.keys),
            }
        try:
            return measure(
                [sys.executable, "main.py"],
                environment=variables,
                directory=directory,
                limit_s=LIMIT_S,
                beside=pids,
                is_watched=False,
            )
        except CommandFailed as error:
            print(f"{script}, {side}: {error}", file=sys.stderr)
            return None


def _cell(runs: Sequence[Usage], rounds: int) -> str:
    if len(runs) < rounds:
        return "failed"
    return f"{median(one.wall_s for one in runs):.2f} ({median(one.cpu_s for one in runs):.2f})"


def main(arguments: Sequence[str] | None = None) -> int:
    """Print a Markdown table with a row for each script; return 1 if a run failed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=list(SIDES), help="[all]")
    parser.add_argument("--scripts", nargs="+", choices=SCRIPTS, default=list(SCRIPTS), help="[all]")
    parser.add_argument("--rounds", type=positive, default=5, help="figures are medians of so many  [5]")
    options = parser.parse_args(arguments)
    print(f"Bytecode is {Checkout().prepare()['bytecode']}.\n")
    print(f"| wall (CPU) seconds | {' | '.join(options.sides)} |")
    print("|---|" + "--:|" * len(options.sides), flush=True)
    exit_code = 0
    with ExitStack() as stack:
        ring = None
        if "peers" in options.sides:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            ring = stack.enter_context(standing(2, directory, slots=1))
        for script in options.scripts:
            runs = in_turns(options.sides, options.rounds, partial(run, script, ring=ring), warm_up=1)
            cells = [_cell(runs[side], options.rounds) for side in options.sides]
            print(f"| {script} | {' | '.join(cells)} |", flush=True)
            if "failed" in cells:
                exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
