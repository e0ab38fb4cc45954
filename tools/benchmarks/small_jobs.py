"""Times a ten-line job: cold, by `submit` and through a handle, alternating with another installation.

    python -m tools.benchmarks.small_jobs
    python -m tools.benchmarks.small_jobs --against ../other/.venv/bin/python

Each installation runs this file as a driver with its own peers.  Bytecode is cached, and an uncounted
round warms the peers.  CPU time is that of the command and its children, without the peers.  "In a row"
is the mean of ten jobs through handles without a pause, so it includes what peers do between jobs.
"""

from __future__ import annotations

import argparse
import importlib
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import product
from pathlib import Path

WAYS = ("run", "script", "submit", "handle", "in a row")
IN_A_ROW = 10
JOB = """\
from mapreduce import Job

def mapper(line):
    for word in line.split():
        yield word, 1

def reducer(word, counts):
    yield word, sum(counts)

job = Job(mapper=mapper, reducer=reducer)
if __name__ == "__main__":
    job.main()
"""


def drive(peers: int) -> None:
    """Run the job in each way that standard input names, and print its wall and CPU milliseconds."""
    from p2p import LocalSwarm

    sys.path.insert(0, os.getcwd())
    job = importlib.import_module("count").job
    command = str(Path(sys.executable).with_name("ringreduce"))
    with LocalSwarm(peers=peers) as swarm:
        ring = ["--peer", swarm.peers[0], "--keys", str(swarm.keys_directory)]
        commands = {"run": [command, "run"], "script": [sys.executable], "submit": [command, "submit", *ring]}
        for way in map(str.strip, sys.stdin):
            began_at, cpu_s = time.monotonic(), _cpu_s()
            jobs = IN_A_ROW if way == "in a row" else 1
            if way not in commands:
                for _ in range(jobs):
                    with swarm.submit(job, "input.txt") as handle:
                        assert dict(handle.result(60))["few"] == 20
            else:
                assert b"few\t20" in subprocess.check_output([*commands[way], "count.py", "input.txt", "-q"])
            print((time.monotonic() - began_at) * 1000 / jobs, (_cpu_s() - cpu_s) * 1000 / jobs, flush=True)


def _cpu_s() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def measure(
    pythons: dict[str, str], rounds: int, peers: int
) -> dict[tuple[str, str], list[tuple[float, ...]]]:
    """Return the wall and CPU milliseconds of each round, by way and installation."""
    from tools.benchmarks.rounds import in_turns  # a driver has no `tools` of this checkout

    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    with tempfile.TemporaryDirectory(prefix="ringreduce-small-") as folder, ExitStack() as stack:
        Path(folder, "count.py").write_text(JOB)
        Path(folder, "input.txt").write_text("a few words, and a few more\n" * 10)
        drivers = {
            side: stack.enter_context(
                subprocess.Popen(
                    [python, "-P", __file__, "--drive", str(peers)],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    cwd=folder,
                    env=environment,
                    text=True,
                )
            )
            for side, python in pythons.items()
        }

        def run(row: tuple[str, str]) -> tuple[float, ...]:
            way, driver = row[0], drivers[row[1]]
            assert driver.stdout is not None
            print(way, file=driver.stdin, flush=True)
            if not (answer := driver.stdout.readline()):
                sys.exit(f"{way} failed with {pythons[row[1]]}")
            return tuple(map(float, answer.split()))

        return in_turns(product(WAYS, drivers), rounds, run, warm_up=1)


def main() -> None:
    """Print the table."""
    from tools.benchmarks.arguments import positive  # a driver has no `tools` of this checkout

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--against", metavar="PYTHON", help="the interpreter of another installation")
    parser.add_argument("--rounds", type=positive, default=15, help="how often (15)")
    parser.add_argument("--peers", type=positive, default=2, help="of each installation (2)")
    options = parser.parse_args()
    pythons = {"this": sys.executable}
    if options.against:
        if not os.path.isfile(options.against):
            parser.error(f"--against: there is no file {options.against}")
        pythons["other"] = os.path.abspath(options.against)
    print("| way | installation | median | fastest | CPU |\n|---|---|--:|--:|--:|")
    for (way, side), runs in measure(pythons, options.rounds, options.peers).items():
        wall, cpu = zip(*runs, strict=True)
        cells = statistics.median(wall), min(wall), statistics.median(cpu)
        print(f"| {way} | {side} |", *(f"{cell:.0f} ms |" for cell in cells))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--drive"]:
        drive(int(sys.argv[2]))
    else:
        main()
