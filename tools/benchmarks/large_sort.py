"""Sort many gigabytes on separate machines, while the job's leader is killed and its disk erased.

Each size gets a new ring, and a `ring:` output. The exit code is 1 unless that holds the input's lines in
order. It needs root, and free disk for five times the largest size; seven times with --stored.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from p2p.client.job_client import JobClient
from p2p.transport.key_source import KeySource
from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.cost.data import fingerprint, input_fingerprint, make_inputs
from tools.benchmarks.cost.runs import peer_pid
from tools.benchmarks.cost.usage import peaks, used_so_far
from tools.benchmarks.links.machines import Machines, Server, machines
from tools.benchmarks.links.rings import equal
from tools.benchmarks.links.sides import Ring
from tools.chaos.injectors.hosts import why_not

LIMIT_S = 6 * 3600.0
LOOK_INTERVAL_S = 0.5
KILLED_AT_SHARE = 1 / 3  # of the reduce tasks; some runs are freed by then, and most are still needed
HEAD = "| GB | wall s | CPU s | for each GB | peak disk, times the input | largest process, MB |"


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.benchmarks.large_sort", description=__doc__)
    parser.add_argument("--sizes", nargs="+", type=size, default=[size("1200MB"), size("12GB")])
    parser.add_argument("--peers", type=positive, default=4)
    parser.add_argument("--memory", default="512M", help="of each peer's one slot; default: %(default)s")
    parser.add_argument("--stored", action="store_true", help="put the input; default: read it in place")
    parser.add_argument("--calm", action="store_true", help="kill no peer")
    parser.add_argument("--logs", type=Path, help="keep what the script and the peers have printed there")
    parser.add_argument("--cache", type=Path, default=Path(tempfile.gettempdir(), "ringreduce-cost"))
    return parser.parse_args()


def _await_reducing_leader(made: Machines, script: Server) -> int:
    """Return the number of the peer that leads the job, once it is time to kill it."""
    keys = KeySource(directory=made.hosts.keys).load().keys
    addresses = [host.address for host in made.peers]
    with JobClient(keys, addresses, timeout_s=60) as client:
        numbers = {member.id: addresses.index(member.address) for member in client.ask_members().members}
        while script.process.poll() is None:
            for row in client.jobs().jobs:
                if row.state.is_final or not 0 < KILLED_AT_SHARE * row.total <= row.done < row.total:
                    continue
                last = client.view(row.job).stages[-1]  # may lag behind the row
                if "reduce" in last.name and last.done:
                    return numbers[row.leader]
            time.sleep(LOOK_INTERVAL_S)
    sys.exit(f"the sort ended before its leader was killed:\n{script.last_words()}")


def _cpu_s(peers: Sequence[int]) -> float:
    return sum(value for name, value in used_so_far(peers).items() if name.endswith("_s"))


def is_right(lines: Path, parts: Sequence[Path]) -> bool:
    """Return whether the parts hold exactly the input's lines, in order."""
    check = ["sh", "-c", 'cat "$@" | sort --check --stable --key=1,1', "sh", *sorted(map(str, parts))]
    with subprocess.Popen(check, stdin=subprocess.DEVNULL, env=os.environ | {"LC_ALL": "C"}) as order:
        has_same_lines = fingerprint("in any order", parts) == input_fingerprint(lines)
    return has_same_lines and order.returncode == 0


def _measure(made: Machines, lines: Path, given: argparse.Namespace) -> None:
    checkout = Checkout()
    ring = Ring(made, checkout, equal(given.peers, 1), source="ring", memory=given.memory, limit_s=LIMIT_S)
    pids = [peer_pid(server, checkout) for server in ring.on_peers]
    shutil.copy(Path(__file__).with_name("cost") / "script.py", made.laptop.disk / "project")
    with peaks([host.disk for host in made.peers]) as peak:
        if given.stored:
            ring.command("put", str(lines), "lines")
        began, cpu_s = time.monotonic(), -_cpu_s(pids)
        source = "ring:lines" if given.stored else str(lines)
        words = [checkout.python, "project/script.py", "sort", "ring:out", source, ""]
        script = made.start(made.laptop, "sort", words, ring.variables)
        if not given.calm:
            leader = _await_reducing_leader(made, script)
            cpu_s += _cpu_s([pids.pop(leader)]) - _cpu_s([])
            ring.on_peers[leader].kill()
            shutil.rmtree(made.peers[leader].disk / "data", ignore_errors=True)
        if script.process.wait(LIMIT_S):
            sys.exit(f"the sort has failed:\n{script.last_words()}")
        wall_s = time.monotonic() - began
        cpu_s += _cpu_s(pids)
    size_gb = lines.stat().st_size / 1e9
    cells = [size_gb, wall_s, cpu_s, cpu_s / size_gb, peak["disk"] / 1e9 / size_gb, peak["memory"] / 1e6]
    print("| " + " | ".join(f"{cell:.2f}" for cell in cells) + " |", flush=True)
    ring.command("get", "out/", "-o", "out")
    if not is_right(lines, list((made.laptop.disk / "out").glob("part-*"))):
        sys.exit("the output is wrong")


def main() -> None:
    """Print a row for each size."""
    given = _arguments()
    if reason := why_not():
        sys.exit(reason)
    Checkout().prepare()
    print(HEAD, "|--:" * 6 + "|", sep="\n")
    for size_bytes in given.sizes:
        lines, _ = make_inputs(given.cache.resolve(), size_bytes, None)
        with machines(given.peers, given.logs) as made:
            _measure(made, lines, given)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    main()
