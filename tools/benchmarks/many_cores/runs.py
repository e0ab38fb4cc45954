"""One run of a standard job on new simulated machines, with what its tasks, threads and links have used.

This module starts processes, reads Linux's /proc, and needs root.
"""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from zlib import crc32

from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.cost.quotas import Quotas
from tools.benchmarks.cost.runs import peer_pid
from tools.benchmarks.inputs import read_through
from tools.benchmarks.links.machines import Machines, Server, machines, place
from tools.benchmarks.links.rings import equal
from tools.benchmarks.links.sides import Ring
from tools.benchmarks.many_cores.least import Case, Run, Thread, Usage
from tools.benchmarks.processes import CommandFailed
from tools.benchmarks.standard.meter import Meter
from tools.benchmarks.standard.results import Answer, answer_of_parts, answer_of_rows

HERE = Path(__file__).parent
LIMIT_S = 3600.0
BYTES_PER_MBIT = 125_000
MEMORY = "1G"  # as in `script`; by default it would shrink with this computer's free memory
WARM_UP_S = 2.0
# The timers are measured in the middle of a job whose tasks all sleep.
BEFORE_TIMERS_S, TIMERS_S, AFTER_TIMERS_S = 1.5, 3.0, 0.2


def measure(case: Case, checkout: Checkout, inputs: Sequence[Path]) -> Run:
    """Run a job once, with its workers already started. On a ring, its files are `ring:` files.

    Raises:
        CommandFailed: a process has failed, or the trace lacks attempts.
    """
    with closing(Quotas(case.quota)) as quotas, machines(case.peers, None) as made:
        made.laptop = quotas.add(made.laptop)
        made.peers = [quotas.add(host) for host in made.peers]
        made.shape(case.mbit * BYTES_PER_MBIT, [1] * case.peers)  # before the peers measure their links
        home = made.laptop.disk
        place(inputs, home / "in")
        read_through(list(inputs))
        ring = None
        if case.peers:
            layout = equal(case.peers, case.slots)
            ring = Ring(made, checkout, layout, source="ring", memory=MEMORY, limit_s=LIMIT_S)
            ring.command("put", "in", "in")
        client = _start_client(made, checkout, ring, case.slots)
        slots = case.machines * case.slots
        _send(client, "warm-up", "sleep", *[WARM_UP_S] * slots)
        client.await_text("done with warm-up")
        pids = [peer_pid(server, checkout) for server in (client, *(ring.on_peers if ring else ()))]
        timer_shares = _timer_shares(client, pids, slots)

        gauge = _Gauge(made, pids)
        with quotas.enforced():
            _send(client, "figures", case.job, *(("ring:in", "ring:out") if ring else ("in", "out")))
            client.await_text("done with figures", LIMIT_S)
        found = json.loads((home / "figures").read_text())
        used = gauge.read([share * found["wall_s"] for share in timer_shares])
        if not found["is_complete"]:
            raise CommandFailed(f"the trace of {case.job} lacks attempts")

        if ring and found["rows"] is None:
            made.shape(0, [1] * case.peers)
            ring.command("get", "out/", "-o", "out")
        return Run(
            case=case,
            build=checkout.label,
            lines=sum(map(_lines, inputs)),
            wall_s=found["wall_s"],
            stages=tuple(tuple(tasks_s) for tasks_s in found["stages"] if tasks_s),
            extra_attempts=found["extra_attempts"],
            written_bytes=found["written_bytes"],
            machines=used,
            answer=_written(case.job, home / "out")
            if found["rows"] is None
            else answer_of_rows(found["rows"]),
        )


def _lines(path: Path) -> int:
    with path.open("rb") as file:
        return sum(block.count(b"\n") for block in iter(lambda: file.read(1 << 20), b""))


def _start_client(made: Machines, checkout: Checkout, ring: Ring | None, slots: int) -> Server:
    project = made.laptop.disk / "project"
    shutil.copytree(HERE.parent / "standard" / "programs", project / "programs")
    shutil.copy(HERE / "script.py", project)
    words = [checkout.python, "project/script.py", str(0 if ring else slots)]
    return made.start(made.laptop, "client", words, ring.variables if ring else checkout.environment)


def _send(client: Server, *request: object) -> None:
    assert client.process.stdin is not None
    client.process.stdin.write(json.dumps(request).encode() + b"\n")
    client.process.stdin.flush()


def _timer_shares(client: Server, pids: Sequence[int], slots: int) -> list[float]:
    """Return the share of a core that each process's main thread uses while no task begins or ends."""
    _send(client, "timers", "sleep", *[BEFORE_TIMERS_S + TIMERS_S + AFTER_TIMERS_S] * slots)
    time.sleep(BEFORE_TIMERS_S)
    before_s = [_threads(pid)[pid].cpu_s for pid in pids]
    began = time.monotonic()
    time.sleep(TIMERS_S)
    after_s = [_threads(pid)[pid].cpu_s for pid in pids]
    took_s = time.monotonic() - began
    client.await_text("done with timers")
    laptop, *peers = ((after - before) / took_s for before, after in zip(before_s, after_s, strict=True))
    # Another peer may lead the next job, so only what all peers use counts.
    return [laptop, *(min(peers) for _ in peers)]


class _Gauge:
    """Counts from its creation. `pids` are those of the client and of each peer."""

    def __init__(self, made: Machines, pids: Sequence[int]) -> None:
        self._made = made
        self._pids = pids
        self._meters = [Meter([pid]) for pid in pids]
        self._threads = [_threads(pid) for pid in pids]
        self._traffic = made.traffic()

    def read(self, timers_s: Sequence[float]) -> tuple[Usage, ...]:
        """Return each machine's usage, given what timers have cost each main thread."""
        found = []
        for number, traffic in enumerate(self._made.traffic()):
            pid, meter, before = self._pids[number], self._meters[number], self._traffic[number]
            meter.sample()
            threads = _threads_since(self._threads[number], pid, timers_s[number])
            role = "peer" if number else "client"
            usage = Usage(
                cpu_s=meter.cpu_s,
                threads=tuple(thread._replace(name=f"{role}'s {thread.name}") for thread in threads),
                sent_bytes=traffic.sent_bytes - before.sent_bytes,
                received_bytes=traffic.received_bytes - before.received_bytes,
            )
            found.append(usage)
        return tuple(found)


def _threads_since(before: Mapping[int, Thread], pid: int, timers_s: float) -> list[Thread]:
    found = []
    for thread_id, thread in _threads(pid).items():
        before_s = before[thread_id].cpu_s if thread_id in before else 0
        found.append(Thread(thread.name, thread.cpu_s - before_s, timers_s if thread_id == pid else 0))
    return found


def _threads(pid: int) -> dict[int, Thread]:
    """Return a process's threads by their ids, with their CPU time so far."""
    found = {}
    for folder in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            name = "ZeroMQ" if (folder / "comm").read_text().startswith("ZMQ") else "other"
            cpu_s = int((folder / "schedstat").read_text().split()[0]) / 1e9
            found[int(folder.name)] = Thread("loop" if folder.name == str(pid) else name, cpu_s)
    return found


def _written(job: str, folder: Path) -> Answer:
    if job not in ("parse", "sort"):
        return answer_of_parts(folder, is_ordered=False)
    # Both sides write the same bytes, and parsing a gigabyte would take longer than the job.
    checksum = 0
    for part in sorted(folder.glob("part-*")):
        checksum = crc32(part.read_bytes(), checksum)
    return checksum, 0.0
