"""Cuts off the machine of a launched script, briefly and then beyond its lease: no two runs may overlap."""

from __future__ import annotations

import sys
import time
from itertools import groupby, permutations
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_not

ROUNDS = 6
CUTS_S = {1: 6.0, 3: 16.0}  # by round
LIMIT_S = 200.0
SCRIPT = f"""import os, socket, threading, time
import ringreduce as rr

def beat():
    while True:
        with open(os.environ["LEDGER"], "a") as file:
            print(os.getpid(), socket.gethostname(), number, file=file)
        time.sleep(0.1)

number = 0
threading.Thread(target=beat, daemon=True).start()
for number in range({ROUNDS}):
    rr.items([number]).map(str).write("ring:round", overwrite=True)
    time.sleep(1.5)
    print(*rr.read("ring:round"))
"""


def check(directory: Path) -> list[str]:
    """Print the runs, and return what is wrong."""
    if reason := why_not():
        raise FaultUnavailable(reason)
    (ledger := directory / "ledger").touch()
    with Hosts(directory) as hosts, (directory / "peers.log").open("wb") as log:
        laptop, machines = hosts.add(LAPTOP), [hosts.add(number) for number in range(3)]
        for host in machines:
            words = (f"--listen={host.address}", "--slots=1", f"--join={machines[0].address}")
            ready = hosts.start(host, "peer", *words, stderr=log).stdout
            assert ready is not None
            ready.readline()
        (laptop.disk / "rounds.py").write_text(SCRIPT)

        def command(name: str, *words: str) -> str:
            peers = f"--peer={','.join(host.address for host in machines)}"
            process = hosts.start(laptop, name, peers, *words, stderr=sys.stderr.buffer)
            return process.communicate(timeout=LIMIT_S)[0].decode()

        job = command("launch", "--detach", f"--env=LEDGER={ledger}", "rounds.py").strip()
        deadline = time.monotonic() + LIMIT_S
        for number, cut_s in CUTS_S.items():
            while not (text := ledger.read_text()).endswith(f" {number}\n") and time.monotonic() < deadline:
                time.sleep(0.1)
            hosts.cut_off(machines[int(text.split()[-2][-1])])
            time.sleep(cut_s)
            for pair in permutations((LAPTOP, 0, 1, 2), 2):
                hosts.network.unblock(*pair)
        output = command("attach", job, "-q")
        time.sleep(3.0)
        last = command("get", "ring:round/part-00000")
    runs = [run for run, _ in groupby(line.rpartition(" ")[0] for line in ledger.read_text().splitlines())]
    print(f"runs: {', '.join(runs[:10])}")
    claims = {
        "two runs have overlapped": len(runs) == len(set(runs)),
        "the script has read another run's output": output.split() == [*map(str, range(ROUNDS))],
        "the output on the ring is not the last round's": last.split() == [str(ROUNDS - 1)],
    }
    return [problem for problem, holds in claims.items() if not holds]
