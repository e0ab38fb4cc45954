"""What this process may use of its machine: cores, memory and descriptors.

Three things limit cores and memory: what the machine has, the CPU affinity, and the *control groups* in which
the process runs, as those of a container.  A group's limit holds for all groups below it, so every level from
the process's own group up to the root counts, and the tightest wins.

=========  ===============================================  ==============================================
           version 2, one tree                              version 1, a tree for each controller
=========  ===============================================  ==============================================
cores      `cpu.max`: "QUOTA PERIOD" or "max PERIOD"        `cpu.cfs_quota_us` (-1: none) and
                                                            `cpu.cfs_period_us`
memory     `memory.max`, `memory.current`, and the files    `memory.limit_in_bytes`,
           in `memory.stat`: `inactive_file`                `memory.usage_in_bytes`, `total_inactive_file`
=========  ===============================================  ==============================================

A group is charged for the files that its processes have read.  The kernel drops those that nobody has used
lately before it ends a process, so they count as free; `kubectl top` reckons in the same way.

In a container the groups may be mounted so that its own is the root of what it sees, while
`/proc/self/cgroup` names it as the machine does.  So what the mount's root hides is taken off the name.

Shell: reads what the system tells of this process.
"""

from __future__ import annotations

import os
import re
import resource
import sys
from collections.abc import Iterator
from functools import cache
from math import ceil, inf
from typing import Final, NamedTuple

from mapreduce.system.mount_table import mounts
from mapreduce.system.optional_files import bytes_in

MAX_DESCRIPTORS = 65_536
MIN_MEMORY_BYTES: Final = 256 << 20
"""With less a task cannot do anything."""
MEMORY_SHARE: Final = 0.8
"""Of the memory that is left, tasks together may take so much."""
UNKNOWN_MEMORY_BYTES: Final = 2 << 30
MAX_FILE_BYTES: Final = 1 << 20
# Version 1 says "no limit" by a number near 2^63, rounded down to pages.
NO_LIMIT_BYTES: Final = 1 << 60


class Room(NamedTuple):
    """How many tasks may run at a time, and how much memory each may use."""

    tasks: int
    memory_bytes: int


# By version: the files with the limit and the use, and the line of `memory.stat` with the unused files.
_MEMORY: Final = {
    1: ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
    2: ("memory.max", "memory.current", "inactive_file"),
}


def room_for_tasks(tasks: int | None = None, *, sharers: int = 1) -> Room:
    """Return what tasks may take of this machine.

    Args:
        tasks: This many run at a time. None means one for each core, as far as the memory suffices.
        sharers: This many processes run tasks here, and each gets an equal share.
    """
    memory_bytes = int(available_memory_bytes() * MEMORY_SHARE) // sharers
    if tasks is None:
        tasks = max(1, min(round(usable_cores() / sharers), memory_bytes // MIN_MEMORY_BYTES))
    return Room(tasks, max(MIN_MEMORY_BYTES, memory_bytes // max(1, tasks)))


def warn_if_memory_is_not_enforced() -> None:
    """Tell a user who has set a limit that it rests on `RLIMIT_DATA`, which only Linux applies to `mmap`."""
    if sys.platform != "linux":
        from mapreduce.system.warning_lines import warn

        warn(
            f"--memory is enforced only on Linux: on {sys.platform} a task may use more; "
            "run fewer tasks at a time if memory is tight"
        )


def usable_cores(root: str = "/") -> int:
    """Return how many cores this process may use, at least 1.

    Args:
        root: This directory contains `proc` and `sys`.
    """
    count = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    if sys.version_info >= (3, 13):  # as the standard pools, which obey PYTHON_CPU_COUNT
        count = os.process_cpu_count() or 1
    quotas = [_quota_cores(level, version) for version, level in _levels(root, "cpu")]
    return max(1, ceil(min([count, *quotas])))


def raise_descriptor_limit() -> None:
    """Raise the open file limit as far as allowed. A few clients or workers use up the 256 of macOS."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, MAX_DESCRIPTORS)
    # macOS refuses values above a maximum of its own, which `hard` does not tell: then try less.
    while soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return
        except (ValueError, OSError):
            wanted //= 2


def available_memory_bytes(root: str = "/") -> int:
    """Return how much memory can be had without swapping and without being ended for it.

    Without `/proc`, as on macOS, that is half of the physical memory; where even that is unknown, 2 GiB.

    Args:
        root: This directory contains `proc` and `sys`.
    """
    known = [_left_bytes(level, *_MEMORY[version]) for version, level in _levels(root, "memory")]
    known += [int(kib) << 10 for kib in re.findall(r"(?m)^MemAvailable: *(\d+)", _read(root, "proc/meminfo"))]
    least = min(known, default=inf)
    return _assumed_memory_bytes() if least == inf else int(least)


def _assumed_memory_bytes() -> int:
    try:
        pages = os.sysconf("SC_PHYS_PAGES")
        page_bytes = os.sysconf("SC_PAGE_SIZE")
    except (ValueError, OSError):
        return UNKNOWN_MEMORY_BYTES
    # How much other programs use is unknown, so leave them half.
    return pages * page_bytes // 2 if pages > 0 < page_bytes else UNKNOWN_MEMORY_BYTES


def _quota_cores(level: str, version: int) -> float:
    """How many cores a group's processes may keep busy together."""
    if version == 2:
        quota, _, period = _read(level, "cpu.max").strip().partition(" ")
    else:
        quota = _read(level, "cpu.cfs_quota_us").strip()
        period = _read(level, "cpu.cfs_period_us").strip()
    is_limited = quota.isdecimal() and period.isdecimal() and int(quota) > 0 < int(period)
    return int(quota) / int(period) if is_limited else inf


def _left_bytes(level: str, limit_file: str, used_file: str, unused_line: str) -> float:
    """How much more memory a group's processes may take."""
    limit, used = (_read(level, name).strip() for name in (limit_file, used_file))
    if not limit.isdecimal() or not used.isdecimal() or int(limit) >= NO_LIMIT_BYTES:
        return inf
    unused = sum(map(int, re.findall(rf"(?m)^{unused_line} (\d+)$", _read(level, "memory.stat"))))
    return max(0, int(limit) - max(0, int(used) - unused))


def _levels(root: str, controller: str) -> Iterator[tuple[int, str]]:
    """Give (version, directory) of each group that contains this process, its own first."""
    groups = _groups(_read(root, "proc/self/cgroup"), controller)
    for mount in mounts(os.path.join(root, "proc/self/mountinfo")):
        version = {"cgroup": 1, "cgroup2": 2}.get(mount.kind, 0)
        if version not in groups or (version == 1 and controller not in mount.options.split(",")):
            continue
        path = os.path.normpath(groups[version])
        hidden = mount.root.rstrip("/")
        if hidden and (path == hidden or path.startswith(f"{hidden}/")):
            path = path[len(hidden) :]
        elif hidden or path.startswith("/.."):  # it is outside of what is mounted here
            path = "/"
        directory = os.path.join(root, mount.point.lstrip("/"))
        parts = [part for part in path.split("/") if part]
        for count in range(len(parts), -1, -1):
            yield version, os.path.join(directory, *parts[:count])


def _groups(text: str, controller: str) -> dict[int, str]:
    """Read `/proc/self/cgroup`: the group's name by version, for a controller."""
    found = {}
    for number, controllers, path in re.findall(r"(?m)^(\d+):([^:\n]*):(.*)", text):
        if number == "0" and not controllers:
            found[2] = path
        elif controller in controllers.split(","):
            found[1] = path
    return found


def _read(directory: str, name: str) -> str:
    return os.fsdecode(bytes_in(os.path.join(directory, name), MAX_FILE_BYTES))


def current_directory() -> str:
    """Return the working directory; "" if it was removed."""
    try:
        return os.getcwd()
    except OSError:
        return ""


@cache
def reuse_large_buffers() -> None:
    """Make glibc reuse the memory of large buffers. Call this before much data passes through a client.

    glibc returns each large buffer to the system, so the next one faults in all its pages again. But once a
    larger block has been freed, it keeps up to twice that size: see the dynamic threshold in mallopt(3).
    Calling `mallopt` would instead switch that adaptation off for the user's own arrays.
    """
    bytes(8 << 20)  # more than a block of a ring file; its pages are never touched
