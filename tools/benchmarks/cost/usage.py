"""Reads from Linux's /proc what processes and their threads have used.

Bytes are those of `read` and `write` calls, whether or not the page cache served them. They include neither
sockets nor mapped files. The kernel adds a child's figures to its parent's once the parent has waited for it.
"""

from __future__ import annotations

import os
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.chaos import proc

SAMPLE_EVERY_S = 0.5


def used_so_far(peers: Sequence[int]) -> dict[str, float]:
    """Return running totals of these peers, their workers, and the commands that this process has awaited."""
    used: dict[str, float] = defaultdict(float)
    used["client_s"] = _cpu_s(Path("/proc/self"))[1]
    _add_bytes(used, "client", Path("/proc/self"))
    for pid in peers:
        peer = Path(f"/proc/{pid}")
        own_s, children_s = _cpu_s(peer)
        used["threads_s"] += own_s
        used["workers_s"] += children_s
        _add_bytes(used, "workers", peer)
        for thread in (peer / "task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                _add_thread(used, thread, is_main=thread.name == peer.name)
        for worker in proc.descendants(pid):
            with suppress(FileNotFoundError, ProcessLookupError):
                used["workers_s"] += sum(_cpu_s(Path(f"/proc/{worker}")))
                _add_bytes(used, "workers", Path(f"/proc/{worker}"))
    return used


def _add_thread(used: dict[str, float], thread: Path, *, is_main: bool) -> None:
    """Move a thread's figures out of the totals of its process."""
    if is_main or (thread / "comm").read_text().startswith("ZMQ"):
        cpu_s = _cpu_s(thread)[0]
        used["loops_s" if is_main else "zmq_s"] += cpu_s
        used["threads_s"] -= cpu_s
    _add_bytes(used, "peers", thread)
    _add_bytes(used, "workers", thread, sign=-1)


def _cpu_s(folder: Path) -> tuple[float, float]:
    """Return the CPU time of a process or thread, and that of the awaited children."""
    ticks = [int(field) for field in (folder / "stat").read_bytes().rpartition(b")")[2].split()[11:15]]
    per_s = os.sysconf("SC_CLK_TCK")
    return sum(ticks[:2]) / per_s, sum(ticks[2:]) / per_s


def _add_bytes(used: dict[str, float], name: str, folder: Path, sign: int = 1) -> None:
    counts = dict(line.split(": ") for line in (folder / "io").read_text().splitlines())
    used[f"{name}_read"] += sign * int(counts["rchar"])
    used[f"{name}_written"] += sign * int(counts["wchar"])


@contextmanager
def peaks(disks: Sequence[Path]) -> Iterator[dict[str, float]]:
    """Sample the growth of these folders, and the memory of this process's largest descendant."""
    found = {"disk": 0.0, "memory": 0.0}
    before_bytes = _disk_bytes(disks)
    is_over = threading.Event()

    def sample() -> None:
        while not is_over.wait(SAMPLE_EVERY_S):
            found["disk"] = max(found["disk"], _disk_bytes(disks) - before_bytes)
            found["memory"] = max([found["memory"], *map(proc.resident_bytes, proc.descendants(os.getpid()))])

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield found
    finally:
        is_over.set()
        sampler.join()


def _disk_bytes(disks: Sequence[Path]) -> int:
    by_inode = {}
    for disk in disks:
        for folder, _, names in os.walk(disk):
            for name in names:
                with suppress(FileNotFoundError):
                    status = os.lstat(os.path.join(folder, name))
                    by_inode[status.st_ino] = 512 * status.st_blocks
    return sum(by_inode.values())
