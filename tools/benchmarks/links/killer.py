"""Kills one peer in the middle of a job, whatever the job's size and the links' speed.

The middle is when the peers have sent each other half of the job's least. The victim is the next of the given
peers whose workers compute, so the loss always hits running work.

This module reads /proc and signals processes.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

from tools.benchmarks.links.machines import Server
from tools.benchmarks.processes import tree

LOOK_INTERVAL_S = 0.03


class Killer:
    """Looks for its moment while it is entered. `victim` is the number of the killed peer, if any."""

    def __init__(self, peers: Sequence[Server], is_half_done: Callable[[], bool]) -> None:
        self.victim: int | None = None
        self._peers, self._is_half_done = peers, is_half_done
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self) -> Killer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()

    def _watch(self) -> None:
        before = self._workers_cpu_s()
        while not self._is_over.wait(LOOK_INTERVAL_S):
            now = self._workers_cpu_s()
            gain_s, busiest = max((now[number] - then, number) for number, then in enumerate(before))
            if self._is_half_done() and gain_s > 0:
                self._peers[busiest].kill()
                self.victim = busiest
                return
            before = now

    def _workers_cpu_s(self) -> list[float]:
        pids = [peer.process.pid for peer in self._peers]
        return [sum(one.own_cpu_s for one in tree(pid) if one.pid != pid) for pid in pids]
