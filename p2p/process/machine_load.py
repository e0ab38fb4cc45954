"""How busy a peer's machine is.  Linux only; elsewhere there are no figures."""

from __future__ import annotations

import os
import time
from math import inf

from mapreduce.system.machine import available_memory_bytes

PAUSE_S = 1.0
_IDLE_FIELDS = slice(3, 5)  # of the first line of /proc/stat: idle, iowait
_OWN_FIELDS = 8  # the guest times behind them are counted twice


class MachineLoad:
    """Reads the figures when they are asked for, at most once a second.

    Args:
        root: It contains `proc` and `sys`.
    """

    def __init__(self, root: str = "/") -> None:
        self._root = root
        self._read_at = -inf
        self._ticks = (0, 0)
        self._figures: dict[str, int] = {}
        self._read()

    def counters(self) -> dict[str, int]:
        """Return the busy share of all cores since the reading before, and the memory."""
        if time.monotonic() - self._read_at >= PAUSE_S:
            self._read_at = time.monotonic()
            self._read()
        return self._figures

    def _read(self) -> None:
        try:
            ticks = [int(word) for word in self._first_line("stat")[1:][:_OWN_FIELDS]]
            total_bytes = int(self._first_line("meminfo")[1]) << 10
        except (OSError, ValueError, IndexError):
            return
        (all_before, idle_before), self._ticks = self._ticks, (sum(ticks), sum(ticks[_IDLE_FIELDS]))
        passed = self._ticks[0] - all_before
        idle = self._ticks[1] - idle_before
        self._figures = {
            "cpu_permille": min(1000, max(0, round(1000 * (passed - idle) / max(1, passed)))),
            "memory_bytes": total_bytes,
            "memory_free_bytes": min(total_bytes, available_memory_bytes(self._root)),
        }

    def _first_line(self, name: str) -> list[str]:
        with open(os.path.join(self._root, "proc", name), encoding="ascii") as file:
            return file.readline().split()
