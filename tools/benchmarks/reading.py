"""Measure how fast inputs are read.

    python -m tools.benchmarks.reading small-files                  # 50,000 files against one file
    python -m tools.benchmarks.reading formats --against CHECKOUT   # text, gzip and CSV

`small-files` prints how much longer many 20-byte files take than one file with the same lines, embedded and
on peers.  `formats` prints the CPU time of a job that only reads, here and in another checkout.  The sides
alternate, their outputs must be equal, and all figures are medians.
"""

from __future__ import annotations

import argparse
import gzip
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from p2p.client.local_swarm import LocalSwarm
from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout, checkout_at
from tools.benchmarks.rounds import in_turns

JOBS = """
from mapreduce import Csv, Job

text = Job(mapper=lambda line: [(line, 1)] if line[:2] == "0," else ())
table = Job(mapper=lambda row: [(row["city"], 1)] if row["id"] == "0" else (), reader=Csv())
"""


def _ringreduce(checkout: Checkout, directory: Path, *arguments: str) -> bytes:
    command = [checkout.python, "-m", "p2p.cli", *arguments, "--quiet"]
    environment = {**os.environ, "PYTHONPATH": str(checkout.root)}
    return subprocess.check_output(command, cwd=directory, env=environment)


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _medians(sides: Sequence[Callable[[], bytes]], rounds: int, clock: Callable[[], float]) -> list[float]:
    if len({side() for side in sides}) > 1:  # this also warms the caches
        sys.exit("the outputs differ")

    def seconds(side: Callable[[], bytes]) -> float:
        start = clock()
        side()
        return clock() - start

    return [statistics.median(column) for column in in_turns(sides, rounds, seconds).values()]


def _small_files(options: argparse.Namespace, directory: Path) -> None:
    lines = [f"a small file {number % 1000:06d}\n" for number in range(options.files)]
    (directory / "one").write_text("".join(lines))
    (directory / "many").mkdir()
    for number, line in enumerate(lines):
        (directory / "many" / f"{number:07d}").write_text(line)

    def compare(label: str, *command: str) -> None:
        count = partial(_ringreduce, Checkout(), directory, *command, "wordcount")
        one_s, many_s = _medians(
            [partial(count, "one"), partial(count, "many")], options.rounds, time.monotonic
        )
        print(f"{label}: 1 file {one_s:.2f} s, {len(lines):,} files {many_s:.2f} s ({many_s - one_s:+.2f} s)")

    compare("embedded", "run")
    with LocalSwarm(peers=options.peers, slots=1) as swarm:
        where = ("--peer", ",".join(swarm.peers), "--keys", str(swarm.keys_directory))
        compare(f"{options.peers} peers", "submit", *where)


def _formats(options: argparse.Namespace, directory: Path) -> None:
    block = "".join(f"{n},customer {n * 7919 % 9973},city {n % 97},{n / 7:.2f}\n" for n in range(20_000))
    with open(directory / "a.csv", "w") as plain, gzip.open(directory / "a.gz", "wt", 1) as compressed:
        for file in (plain, compressed):
            file.writelines(["id,name,city,amount\n", *[block] * max(1, options.size // len(block))])
    (directory / "jobs.py").write_text(JOBS)
    checkouts = checkout_at(options.against), Checkout()
    for label, job, name in (("text", "text", "a.csv"), ("gzip", "text", "a.gz"), ("CSV", "table", "a.csv")):
        sides = [partial(_ringreduce, one, directory, "run", f"jobs.py:{job}", name) for one in checkouts]
        other_s, here_s = _medians(sides, options.rounds, _children_cpu_s)
        print(f"{label}: other {other_s:.2f} s, here {here_s:.2f} s of CPU, ratio {here_s / other_s:.2f}")


def main() -> None:
    """Run the chosen measurement."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.benchmarks.reading",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = parser.add_subparsers(required=True)
    small, formats = commands.add_parser("small-files"), commands.add_parser("formats")
    small.add_argument("--files", type=positive, default=50_000)
    small.add_argument("--peers", type=positive, default=4)
    formats.add_argument("--against", type=Path, required=True, metavar="CHECKOUT")
    formats.add_argument("--size", type=size, default=128_000_000)
    for command, measure in ((small, _small_files), (formats, _formats)):
        command.add_argument("--rounds", type=positive, default=5)
        command.set_defaults(measure=measure)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ringreduce-measure-") as directory:
        options.measure(options, Path(directory))


if __name__ == "__main__":
    main()
