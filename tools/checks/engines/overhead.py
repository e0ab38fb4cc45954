"""Compares wall times on a running local cluster with the embedded engine's on as many cores."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from mapreduce.engines.running import run_job
from mapreduce.packing.user_code import finding
from tools.checks.engines.clusters import CLUSTERS, WORKERS
from tools.checks.engines.samples import sample_input

EXAMPLES = ("wordcount", "total_sort", "log_hits")
MAX_OVERHEAD = 0.30
REPEATS = 3


def wall_s(example: str, inputs: list[str], on: object) -> float:
    """Time one run, including the checks of the workers and the clean-up."""
    job, code, params = finding.load(example, {})
    with tempfile.TemporaryDirectory() as output:
        started = time.monotonic()
        run_job(job, inputs, code=code, params=params, output=output, workers=WORKERS, on=on, history=False)
        return time.monotonic() - started


def main() -> int:
    """Print a line for each example; return 1 if one misses the target."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("engine", choices=CLUSTERS)
    parser.add_argument("megabytes", type=int)
    arguments = parser.parse_args()
    overheads = []
    started = time.monotonic()
    with CLUSTERS[arguments.engine]() as cluster, tempfile.TemporaryDirectory() as cache:
        print(f"{arguments.engine} started in {time.monotonic() - started:.1f} s; medians of {REPEATS} runs")
        for example in EXAMPLES:
            inputs = sample_input(example, arguments.megabytes << 20, Path(cache))
            rounds = [[wall_s(example, inputs, on) for on in (None, cluster.on)] for _ in range(REPEATS)]
            here, there = map(median, zip(*rounds, strict=True))
            overheads.append(there / here - 1)
            print(f"{example:12} embedded {here:6.2f} s  cluster {there:6.2f} s  {overheads[-1]:+.0%}")
    return int(max(overheads) > MAX_OVERHEAD)


if __name__ == "__main__":
    sys.exit(main())
