"""Reads Linux's table of mounts, whose format proc_pid_mountinfo(5) describes. Other systems have none.

Shell: reads that table.
"""

from __future__ import annotations

import os
import re
from functools import lru_cache
from typing import NamedTuple

from mapreduce.system.optional_files import bytes_in

TABLE = "/proc/self/mountinfo"
ALWAYS_CURRENT = ("ext", "xfs", "btrfs", "zfs", "f2fs", "overlay")
"""How the kinds of local disks begin. Elsewhere `stat` may come from a cache."""


class Mount(NamedTuple):
    """One row of the table.

    Attributes:
        kind, source: They are like "nfs4" and "nas:/home", or "" if they are unknown.
        device: It is the `st_dev` of the mount's files.
        root: This folder of the file system appears at `point`.
        options: They are those of the file system, with commas between them.
        row: It differs if anything else is mounted there, or in another way.
    """

    kind: str = ""
    source: str = ""
    device: int = 0
    root: str = ""
    point: str = ""
    options: str = ""
    row: bytes = b""


def mounts(table: str = TABLE) -> list[Mount]:
    """Return all mounts that this process sees, the uppermost of a point last."""
    found = []
    for row in bytes_in(table).split(b"\n"):
        place, _, file_system = os.fsdecode(row).partition(" - ")
        if not file_system:
            continue
        device, root, point = place.split(" ")[2:5]
        kind, source, options = file_system.split(" ", 2)
        number = os.makedev(*map(int, device.split(":")))
        found.append(Mount(kind, source, number, _unescaped(root), _unescaped(point), options, row))
    return found


@lru_cache(64)
def mount_of(device: int) -> Mount:
    """Return what is mounted as the device of a file's `stat`."""
    return next((mount for mount in mounts() if mount.device == device), Mount())


def _unescaped(path: str) -> str:
    """The kernel writes spaces, tabs, line feeds and backslashes in octal."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), path) if "\\" in path else path
