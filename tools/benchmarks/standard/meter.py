"""Measures the CPU time and memory of running processes and their descendants.

The kernel adds a child's time to its parent's only if the parent waits for it, and nobody waits for Spark's
workers. So processes are also sampled. Both sums can only miss time, and the larger one counts.

This module reads Linux's /proc.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class Usage(NamedTuple):
    own_ticks: int
    ticks_with_children: int
    resident_pages: int


def family(roots: Sequence[int]) -> dict[int, Usage]:
    """Return what these processes and their descendants have used, by pid."""
    used = {}
    children = defaultdict(list)
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(OSError):  # it has just ended
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            ticks = list(map(int, fields[11:15]))
            used[pid] = Usage(sum(ticks[:2]), sum(ticks), int(fields[21]))
            children[int(fields[1])].append(pid)
    found = [pid for pid in roots if pid in used]
    for pid in found:
        found += children.pop(pid, ())
    return {pid: used[pid] for pid in found}


class Meter:
    """Counts from its creation to the last `sample`."""

    def __init__(self, roots: Sequence[int]) -> None:
        self._roots = roots
        self._first = self._last = self._seen = family(roots)
        self.largest_process_bytes = 0

    def sample(self) -> None:
        """Look at all processes."""
        self._last = family(self._roots)
        self._seen = self._seen | self._last
        pages = max((one.resident_pages for one in self._last.values()), default=0)
        self.largest_process_bytes = max(self.largest_process_bytes, pages * os.sysconf("SC_PAGE_SIZE"))

    @property
    def cpu_s(self) -> float:
        """The CPU time of all processes."""
        sampled = sum(one.own_ticks for one in self._seen.values())
        awaited = sum(one.ticks_with_children for one in self._last.values())
        for one in self._first.values():
            sampled -= one.own_ticks
            awaited -= one.ticks_with_children
        return max(sampled, awaited) / os.sysconf("SC_CLK_TCK")
