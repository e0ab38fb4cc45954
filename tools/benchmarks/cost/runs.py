"""One measured run of a job, on new machines with unshaped links.

This module starts processes and needs root.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.cost.data import LARGE_JOIN, fingerprint
from tools.benchmarks.cost.quotas import Quotas
from tools.benchmarks.cost.usage import peaks, used_so_far
from tools.benchmarks.links.machines import Machines, Server, machines, place
from tools.benchmarks.links.rings import equal
from tools.benchmarks.links.sides import Ring
from tools.benchmarks.processes import CommandFailed
from tools.chaos import proc

SIDES = ("rival", "embedded", "ring", "laptop")
LIMIT_S = 3600.0
SETTLING_S = 1.0  # peers still delete and copy after a command has ended
COPIES = 2


def measure(
    job: str,
    side: str,
    checkout: Checkout,
    inputs: Sequence[Path],
    *,
    peers: int,
    checks: bool,
    cores: float = 0,
) -> tuple[dict[str, float], str]:
    """Return a run's figures and its answer's fingerprint. That and the minimums need `checks`.

    With `cores`, each machine has only that share of a core while the job runs.
    """
    peers = peers if side in ("ring", "laptop") else 0
    with closing(Quotas(cores)) as quotas, machines(peers, None) as made:
        made.laptop = quotas.add(made.laptop)
        made.peers = [quotas.add(host) for host in made.peers]
        home = made.laptop.disk
        place(inputs, home / "in")
        variables = checkout.environment | {"TMPDIR": str(made.hosts.home)}
        if cores:
            variables["OMP_NUM_THREADS"] = "1"  # GNU sort would start threads for cores that it cannot use
        pids = []
        if peers:
            ring = Ring(made, checkout, equal(peers, 1), source=side, memory="1G", limit_s=LIMIT_S)
            pids = [peer_pid(server, checkout) for server in ring.on_peers]
            variables |= {"RINGREDUCE_ON": "ring", "RINGREDUCE_PEER": made.peers[0].address}
        (home / "project").mkdir(exist_ok=True)
        script = Path(__file__).with_name("rival.py" if side == "rival" else "script.py")
        shutil.copy(script, home / "project" / "script.py")

        def run(*words: str) -> None:
            made.run(job, [checkout.python, *words], variables, LIMIT_S)

        prefix = "ring:" if side == "ring" else ""
        if prefix:
            run("-m", "ringreduce", "put", "in", "in")
        names = ["out", *(f"in/{path.name}" for path in inputs)]
        before = _totals(made, pids)
        with peaks([host.disk for host in made.peers] or [home]) as figures, quotas.enforced():
            began = time.monotonic()
            run("project/script.py", job, *(prefix + name for name in names))
            figures["wall_s"] = time.monotonic() - began
        used = {name: total - before[name] for name, total in _totals(made, pids).items()}
        figures |= used
        figures["cpu_s"] = sum(value for name, value in used.items() if name.endswith("_s"))
        for kind in ("read", "written"):
            figures[kind] = sum(value for name, value in used.items() if name.endswith(kind))
        if not checks:
            return figures, ""
        if prefix:
            run("-m", "ringreduce", "get", "out/", "-o", "out")
        parts = list((home / "out").glob("part-*"))
        input_bytes = sum(path.stat().st_size for path in (inputs if job == LARGE_JOIN else inputs[:1]))
        figures |= _least(job, side, input_bytes, sum(part.stat().st_size for part in parts))
        return figures, fingerprint(job, parts)


def measure_plain(
    job: str, checkout: Checkout, inputs: Sequence[Path], *, count: int, cores: float
) -> tuple[float, str]:
    """Return the seconds that so many machines need for their shares in `plain.py`, and the fingerprint."""
    with closing(Quotas(cores)) as quotas, machines(count, None) as made:
        hosts = [quotas.add(host) for host in made.peers]
        for host in hosts:
            place([*inputs, Path(__file__).with_name("plain.py")], host.disk / "in")
        words = [checkout.python, "in/plain.py", job, "out", *(f"in/{path.name}" for path in inputs)]
        with quotas.enforced():
            began = time.monotonic()
            started = [
                made.start(host, job, [*words, str(n), str(count)], {}) for n, host in enumerate(hosts)
            ]
            for one in started:
                if one.process.wait(LIMIT_S):
                    raise CommandFailed(f"{job} has failed in plain Python:\n{one.last_words()}")
            wall_s = time.monotonic() - began
        return wall_s, fingerprint(job, [host.disk / "out" for host in hosts])


def peer_pid(server: Server, checkout: Checkout) -> int:
    """Return the first Python among the processes that have entered the machine."""
    family = [server.process.pid, *proc.descendants(server.process.pid)]
    return next(pid for pid in family if Path(f"/proc/{pid}/exe").samefile(checkout.python))


def _totals(made: Machines, pids: Sequence[int]) -> dict[str, float]:
    if not pids:
        return used_so_far(pids)
    time.sleep(SETTLING_S)
    laptop, *peers = (link.sent_bytes for link in made.traffic())
    return used_so_far(pids) | {"sent": laptop + sum(peers), "peers_sent": sum(peers)}


def _least(job: str, side: str, input_bytes: int, output_bytes: int) -> dict[str, float]:
    """Return the bytes that a job needs without compression, if its shuffle and all copies are on disk."""
    shuffled = 0 if job == "convert" else input_bytes
    sent = 0
    if side in ("ring", "laptop"):
        sent += (COPIES - 1) * (shuffled + output_bytes)
    if side == "laptop":
        sent += COPIES * input_bytes + output_bytes
    return {
        "least_read": input_bytes + shuffled + sent,
        "least_written": shuffled + output_bytes + sent,
        "least_sent": sent,
    }
