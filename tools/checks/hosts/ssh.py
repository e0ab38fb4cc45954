"""Times `up` and a first job on three bare machines, and a job whose package no machine has."""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_no_ssh

FIRST_ANSWER_LIMIT_S = 30.0
LATER_LIMIT_S = 0.3
ROUNDS = 7
# The laptop has this package, as it runs the tests; `up` does not send it.
WITH_BLOCK = """# /// script
# dependencies = ["numpy"]
# ///
import numpy

def mapper(line):
    yield line, int(numpy.sum([len(word) for word in line.split()]))
"""
PLAIN = "def mapper(line):\n    yield line, sum(len(word) for word in line.split())\n"


def check(directory: Path) -> list[str]:
    """Print the times, and return what is wrong."""
    if reason := why_no_ssh():
        raise FaultUnavailable(reason)
    with Hosts(directory) as hosts:
        laptop = hosts.add(LAPTOP)
        names = [hosts.serve_ssh(hosts.add(number), laptop) for number in range(3)]
        for name, text in {"in.txt": "to be\nor not\n", "block.py": WITH_BLOCK, "plain.py": PLAIN}.items():
            (laptop.disk / name).write_text(text)

        def timed(*words: str) -> tuple[float, bytes]:
            began_at, log = time.monotonic(), directory / "stderr"
            with log.open("wb") as stderr:
                process = hosts.start(laptop, *words, stderr=stderr)
                output, _ = process.communicate(timeout=300)
            if process.returncode:
                raise subprocess.SubprocessError(f"{words}: {log.read_text()}")
            return time.monotonic() - began_at, output

        up_s, _ = timed("up", *names, "--python", os.path.realpath(sys.executable))
        first_s, _ = timed("submit", "wordcount", "in.txt")
        print(f"up {up_s:.1f} s, then submit {first_s:.1f} s: {up_s + first_s:.1f} s to the first answer")
        cold_s, output = timed("submit", "block.py", "in.txt")
        is_same = output == timed("run", "block.py", "in.txt")[1]
        pairs = [
            [timed("submit", job, "in.txt")[0] for job in ("block.py", "plain.py")] for _ in range(ROUNDS)
        ]
        block_s, plain_s = map(statistics.median, zip(*pairs, strict=True))
        print(
            f"with numpy in a block: {cold_s:.1f} s at first, then {block_s:.2f} s; without {plain_s:.2f} s"
        )
        print(f"down {timed('down')[0]:.1f} s")
    claims = {
        f"the first answer took over {FIRST_ANSWER_LIMIT_S:g} s": up_s + first_s <= FIRST_ANSWER_LIMIT_S,
        "submit and run gave different bytes": is_same,
        f"a block cost over {LATER_LIMIT_S:g} s": block_s - plain_s <= LATER_LIMIT_S,
    }
    return [problem for problem, holds in claims.items() if not holds]
