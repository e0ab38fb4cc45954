"""What the system tells of processes: descriptors, children, memory; nothing without /proc.

This module reads /proc.
"""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path


def descriptors(pid: int) -> int:
    """Return how many descriptors a process has open; 0 where that is not known."""
    try:
        return len(os.listdir(f"/proc/{pid}/fd"))
    except OSError:
        return 0


def descendants(pid: int) -> list[int]:
    """Return the process ids of a process's children and their children."""
    children = _children_by_parent()
    found = list(children.get(pid, ()))
    for child in found:
        found += children.pop(child, ())
    return found


def _children_by_parent() -> dict[int, list[int]]:
    """Return the children of all processes. Not every kernel has /proc/PID/task/TID/children."""
    children: dict[int, list[int]] = {}
    with contextlib.suppress(FileNotFoundError), os.scandir("/proc") as entries:
        for entry in entries:
            with contextlib.suppress(OSError, ValueError):
                children.setdefault(_parent(int(entry.name), entry.inode()), []).append(int(entry.name))
    return children


@functools.lru_cache(maxsize=4096)
def _parent(pid: int, _inode: int) -> int:
    """Return a process's parent when it was first seen. The inode tells apart two that had one id."""
    # Behind the program's name, which may hold blanks and parentheses.
    return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])


def resident_bytes(pid: int) -> int:
    """Return how much memory a process takes; 0 where that is not known."""
    try:
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    except OSError:
        return 0
    return pages * os.sysconf("SC_PAGE_SIZE")
