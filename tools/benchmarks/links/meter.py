"""What one job takes of the machines: time, bytes on each link, CPU time, disk and memory.

The time ends with the job. All else is counted until the links are quiet again, so late copies count too.
Disk and memory are sampled, and may miss a short peak.

This module reads /proc, disks and clocks.
"""

from __future__ import annotations

import os
import resource
import threading
import time
from collections.abc import Callable, Iterator, Set
from contextlib import suppress
from dataclasses import dataclass

from tools.benchmarks.links.machines import Machines, Traffic
from tools.benchmarks.links.sides import Side
from tools.benchmarks.processes import tree, tree_cpu_s

SAMPLE_INTERVAL_S = 0.5
QUIET_S = 0.5
QUIET_BYTES = 10_000  # for each link in that time; gossip stays below it
QUIET_LIMIT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """The figures of one job.

    Attributes:
        links: the laptop's first.
        disk_bytes: the peak of what the peers together hold for this job, with its input.
        peer_memory_bytes: the peak of the largest peer's own process.
        task_memory_bytes: the same of the processes below the peers.
        loops_cpu_s: the part of `peers_cpu_s` that the peers' own processes took.
        suspicions: how often a peer has logged that another is suspect.
    """

    wall_s: float
    links: list[Traffic]
    laptop_cpu_s: float
    peers_cpu_s: float
    disk_bytes: int
    peer_memory_bytes: int
    task_memory_bytes: int
    loops_cpu_s: float = 0.0
    suspicions: int = 0


def between_peers(links: list[Traffic]) -> int:
    """Return what the peers have sent to each other: all that they sent, less what the laptop got."""
    laptop, *peers = links
    return sum(link.sent_bytes for link in peers) - laptop.received_bytes


def await_quiet(machines: Machines) -> None:
    """Wait until the links carry nothing but gossip, or for `QUIET_LIMIT_S`."""
    for _ in range(round(QUIET_LIMIT_S / QUIET_S)):
        before = machines.traffic()
        time.sleep(QUIET_S)
        if sum(link.sent_bytes for link in _since(before, machines)) < QUIET_BYTES * len(before):
            return


def files_of_peers(machines: Machines) -> set[str]:
    """Return the paths of all files on the peers' disks."""
    return {file.path for peer in machines.peers for file in _files(str(peer.disk))}


class Meter:
    """Measures one job. The `older_files` are those of earlier jobs."""

    def __init__(self, machines: Machines, side: Side, older_files: Set[str]) -> None:
        self._machines, self._side, self._older_files = machines, side, older_files
        self._links_before = machines.traffic()
        # The most that was seen, since a killed peer takes its workers' times along.
        self._cpu_s: dict[int, float] = {}
        self._loop_cpu_s: dict[int, float] = {}
        self._disk_bytes = self._peer_memory_bytes = self._task_memory_bytes = 0
        self._is_over = threading.Event()

    def links(self) -> list[Traffic]:
        """Return what each link has carried for the job so far."""
        return _since(self._links_before, self._machines)

    def measure(self, run: Callable[[], None]) -> Usage:
        """Run the job, and return what it took."""
        self._sample()
        loops_before_s, suspicions_before = sum(self._loop_cpu_s.values()), self._suspicions()
        laptop_before_s, peers_before_s = self._laptop_cpu_s(), sum(self._cpu_s.values())
        sampler = threading.Thread(target=self._keep_sampling)
        sampler.start()
        try:
            began_at = time.monotonic()
            run()
            wall_s = time.monotonic() - began_at
            await_quiet(self._machines)
        finally:
            self._is_over.set()
            sampler.join()
        self._sample()
        return Usage(
            wall_s=wall_s,
            links=self.links(),
            laptop_cpu_s=self._laptop_cpu_s() - laptop_before_s,
            peers_cpu_s=sum(self._cpu_s.values()) - peers_before_s,
            disk_bytes=self._disk_bytes,
            peer_memory_bytes=self._peer_memory_bytes,
            task_memory_bytes=self._task_memory_bytes,
            loops_cpu_s=sum(self._loop_cpu_s.values()) - loops_before_s,
            suspicions=self._suspicions() - suspicions_before,
        )

    def _suspicions(self) -> int:
        return sum(self._machines.log_of(host).count(" suspect") for host in self._machines.peers)

    def _laptop_cpu_s(self) -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        standing_s = sum(tree_cpu_s(server.process.pid) for server in self._side.on_laptop)
        return ended.ru_utime + ended.ru_stime + standing_s

    def _keep_sampling(self) -> None:
        while not self._is_over.wait(SAMPLE_INTERVAL_S):
            self._sample()

    def _sample(self) -> None:
        for pid in [server.process.pid for server in self._side.on_peers]:
            before_s = self._cpu_s.get(pid, 0.0)
            processes = list(tree(pid))
            self._cpu_s[pid] = max(before_s, sum(one.own_cpu_s + one.waited_cpu_s for one in processes))
            for process in processes:
                if process.pid == pid:
                    self._loop_cpu_s[pid] = process.own_cpu_s
                    self._peer_memory_bytes = max(self._peer_memory_bytes, process.resident_bytes)
                else:
                    self._task_memory_bytes = max(self._task_memory_bytes, process.resident_bytes)
        disk_bytes = sum(self._new_bytes(str(peer.disk)) for peer in self._machines.peers)
        self._disk_bytes = max(self._disk_bytes, disk_bytes)

    def _new_bytes(self, folder: str) -> int:
        bytes_by_inode = {}  # hard links count once
        for file in _files(folder):
            if file.path not in self._older_files:
                with suppress(FileNotFoundError):
                    bytes_by_inode[file.inode()] = 512 * file.stat(follow_symlinks=False).st_blocks
        return sum(bytes_by_inode.values())


def _since(before: list[Traffic], machines: Machines) -> list[Traffic]:
    return [
        Traffic(now.sent_bytes - then.sent_bytes, now.received_bytes - then.received_bytes)
        for then, now in zip(before, machines.traffic(), strict=True)
    ]


def _files(folder: str) -> Iterator[os.DirEntry[str]]:
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _files(entry.path)
            else:
                yield entry
