"""Launches k-means, switches the laptop off, replaces every machine, and attaches from another one."""

from __future__ import annotations

import os
import random
import subprocess
import sys
import time
from collections import Counter
from itertools import count
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Host, Hosts, why_not

ROUNDS, FILES = 30, 8
# In these rounds the script's own machine is lost, and in the others the oldest one.
OWN_LOSSES, OTHER_LOSSES = (6, 13), (19, 23, 27)
MAX_REPEATED = 0.10
LIMIT_S = 600.0
# It notes its rounds and calls in a file that all machines share.
SCRIPT = f"""import os, socket, sys, time
import ringreduce as rr

def note(text):
    with open(os.environ["LEDGER"], "a") as file:
        print(text, file=file)

def assign(block):
    note(f"call in round {{number}}")
    time.sleep(float(os.environ["CALL_S"]))
    for x, y in block:
        yield min(range(4), key=lambda k: (centres[k][0] - x) ** 2 + (centres[k][1] - y) ** 2), (x, y, 1)

def add(a, b):
    return tuple(map(sum, zip(a, b)))

lines = rr.read(sys.argv[1])
points = lines.map_batches(lambda some: [[tuple(map(int, line.split())) for line in some]]).keep()
centres = [(0, 0), (1, 0), (0, 1), (1, 1)]
for number in range({ROUNDS}):
    note(f"round {{number}} {{socket.gethostname()}}")
    for k, (x, y, n) in points.flat_map(assign).reduce_by_key(add, partitions=1).collect():
        centres[k] = (x / n, y / n)
    print(number, centres)
with open("centres.txt", "w") as file:
    print(centres, file=file)
"""


def check(directory: Path) -> list[str]:
    """Print what happens, and return what is wrong."""
    if reason := why_not():
        raise FaultUnavailable(reason)
    ledger, numbers, began_at = directory / "ledger", count(), time.monotonic()
    peers: dict[str, tuple[Host, subprocess.Popen[bytes]]] = {}
    with Hosts(directory) as hosts, (directory / "peers.log").open("wb") as log:

        def addresses() -> str:
            return ",".join(host.address for host, _ in peers.values())

        def add_peer() -> None:
            host = hosts.add(next(numbers))
            joins = [f"--join={other.address}" for other, _ in peers.values()]
            process = hosts.start(host, "peer", f"--listen={host.address}", "--slots=1", *joins, stderr=log)
            assert process.stdout is not None
            process.stdout.readline()
            peers[f"host-{host.number}"] = host, process

        def command(host: Host, name: str, *words: str) -> bytes:
            process = hosts.start(host, name, "--peer", addresses(), *words, stderr=sys.stderr.buffer)
            return process.communicate(timeout=LIMIT_S)[0]

        laptop = hosts.add(LAPTOP)
        expected, calls = _embedded(laptop.disk, ledger)
        for _ in range(3):
            add_peer()
        first = set(peers)
        variables = (f"--env=LEDGER={ledger}", "--env=CALL_S=0.2")
        job = command(laptop, "launch", "--detach", *variables, "kmeans.py", "points").decode().strip()
        hosts.cut_off(laptop)
        for number in (*OWN_LOSSES, *OTHER_LOSSES):
            own = _host_of_round(ledger, number)
            if number in OWN_LOSSES or first & peers.keys():
                host, process = peers.pop(name := own if number in OWN_LOSSES else next(iter(peers)))
                hosts.cut_off(host)
                process.kill()
                print(
                    f"{time.monotonic() - began_at:.0f} s: round {number} is on {own}; {name} is lost",
                    flush=True,
                )
                add_peer()
        other = hosts.add(next(numbers))
        output = command(other, "attach", job, "-o", "out", "-q")
        files = [path.read_bytes() for path in (*other.disk.glob("out/*.txt"), laptop.disk / "centres.txt")]
    text = ledger.read_text()
    repeated, lives = text.count("call ") - calls, text.count("round 0 ")
    print(f"{time.monotonic() - began_at:.0f} s: {lives} lives; {repeated} of {calls} calls were repeated")
    counts = Counter(line for line in text.splitlines() if line.startswith("call"))
    print(", ".join(f"{count} times {line}" for line, count in counts.items() if count > calls // ROUNDS))
    claims = {
        "the output is not that of an embedded run": output == expected,
        "the file is not that of an embedded run": files[:-1] == files[-1:],
        "a first machine was not replaced": not first & peers.keys(),
        f"over {MAX_REPEATED:.0%} of the calls were repeated": repeated <= MAX_REPEATED * calls,
    }
    return [problem for problem, holds in claims.items() if not holds]


def _embedded(disk: Path, ledger: Path) -> tuple[bytes, int]:
    """Write the project, run it here, and return its output and the number of its calls."""
    chance = random.Random(0)
    (disk / "kmeans.py").write_text(SCRIPT)
    (disk / "points").mkdir()
    for number in range(FILES):
        lines = (f"{chance.randint(-999, 999)} {chance.randint(-999, 999)}\n" for _ in range(500))
        (disk / "points" / str(number)).write_text("".join(lines))
    variables = {**os.environ, "RINGREDUCE_ON": "local", "LEDGER": str(ledger), "CALL_S": "0"}
    output = subprocess.check_output([sys.executable, "kmeans.py", "points"], cwd=disk, env=variables)
    calls = ledger.read_text().count("call")
    ledger.write_text("")
    return output, calls


def _host_of_round(ledger: Path, number: int) -> str:
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        if f"call in round {number}" in (lines := ledger.read_text().splitlines()):
            return [line for line in lines if line.startswith(f"round {number} ")][-1].split()[2]
        time.sleep(0.2)
    raise TimeoutError(f"round {number} has not begun")
