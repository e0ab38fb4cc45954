"""What happens to an unlike ring during a job: a machine joins, or a link falls silent.

This module starts threads and changes the machines' network.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tools.benchmarks.links.machines import Machines
from tools.benchmarks.links.meter import between_peers
from tools.benchmarks.processes import CommandFailed

LOOK_INTERVAL_S = 0.05


class Progress:
    """Tells how far the next job is, by the bytes between peers since it has had a leader.

    Earlier bytes are uploads and probes of links, which may outweigh a small job.
    """

    def __init__(self, machines: Machines, least_bytes: int) -> None:
        self._machines, self._least_bytes = machines, least_bytes
        self._earlier_leaders = self._leaders()
        self._before_bytes: int | None = None

    def has_reached(self, share: float) -> bool:
        """Return whether this share of the least has moved. Call it often."""
        moved_bytes = between_peers(self._machines.traffic())
        if self._before_bytes is None:
            if self._leaders() == self._earlier_leaders:
                return False
            self._before_bytes = moved_bytes
        return moved_bytes - self._before_bytes >= share * self._least_bytes

    def _leaders(self) -> int:
        return sum(self._machines.log_of(host).count("leads job") for host in self._machines.peers)


@contextmanager
def meanwhile(name: str, is_due: Callable[[], bool], act: Callable[[], None]) -> Iterator[None]:
    """Act once during the block, as soon as that is due.

    Raises:
        CommandFailed: the block ended before that, so its figures would mislead.
    """
    is_over = threading.Event()

    def watch() -> bool:
        while not is_due():
            if is_over.wait(LOOK_INTERVAL_S):
                return False
        act()
        return True

    with ThreadPoolExecutor(1) as thread:
        has_acted = thread.submit(watch)
        try:
            yield
        finally:
            is_over.set()
    if not has_acted.result():
        raise CommandFailed(f"the job ended before {name}; raise --size")


def silence(machines: Machines, seconds: float) -> None:
    """Drop all packets of the peer that has led the fewest jobs, for a while."""
    host = min(reversed(machines.peers), key=lambda one: machines.log_of(one).count("leads job"))
    ends_at = time.monotonic() + seconds  # cutting and reconnecting take equally long
    machines.hosts.cut_off(host)
    time.sleep(max(0.0, ends_at - time.monotonic()))
    machines.hosts.reconnect(host)
