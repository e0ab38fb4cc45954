"""Finds out whether any process still reaches a folder that was renamed.

No path that a process knows leads there any more. So it needs what it has held since: a current or root
directory, a descriptor, a memory map or a mount. /proc shows each of them under the folder's new name.

A child inherits these, and its parent may end before it is asked. So the processes are listed until no new
one appears. One that hides its entries, as `ssh-agent` does, counts as a user if the run may have started
it: it is ours, is younger than the folder, and its parent is ours or may have adopted it. A login is not.

This module reads /proc, and sleeps.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from pathlib import Path

PAUSE_S = 0.01
MAX_ROUNDS = 100  # a killed worker needs a moment to end
_STATE, _PARENT, _START = 0, 1, 19  # fields of /proc/PID/stat, counted from the state


def can_see_users() -> bool:
    """Whether this system has a /proc that shows this process and its descendants."""
    with suppress(OSError):
        return sys.platform == "linux" and os.readlink("/proc/self") == str(os.getpid())
    return False


def uptime_s() -> float:
    """Return the time on the clock by which /proc dates processes."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def becomes_unused(name: str, used_since_s: float) -> bool:
    """Wait briefly until no process reaches a folder, and return whether none does.

    Args:
        name: It is the folder's name. No other path may contain it.
        used_since_s: The folder's run began at this `uptime_s`.
    """
    cleared: set[str] = set()
    for _ in range(MAX_ROUNDS):
        unknown = _processes() - cleared
        if not unknown:
            return True
        users = {pid for pid in unknown if _may_reach(pid, os.fsencode(name), used_since_s)}
        cleared |= unknown - users
        if users:
            time.sleep(PAUSE_S)
    return False


def _processes() -> set[str]:
    return set(filter(str.isdigit, os.listdir("/proc")))


def _may_reach(pid: str, name: bytes, used_since_s: float) -> bool:
    try:
        try:
            return _reaches(Path("/proc", pid), name)
        except PermissionError:
            return _may_be_of_run(Path("/proc", pid), used_since_s)
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # it has ended, or is another user's
        return False


def _reaches(process: Path, name: bytes) -> bool:
    if _is_zombie(process):
        return False
    try:
        if name in (process / "mountinfo").read_bytes():
            return True
    except PermissionError:
        raise
    except OSError:  # it has left its namespaces, which follows the closing of its files
        return False
    descriptors = [f"fd/{number}" for number in os.listdir(process / "fd")]
    for link in ("cwd", "root", *descriptors):
        with suppress(FileNotFoundError):  # closed meanwhile
            if name in os.readlink(os.fsencode(f"{process}/{link}")):
                return True
    return name in (process / "maps").read_bytes()


def _may_be_of_run(process: Path, used_since_s: float) -> bool:
    fields = _fields(process)
    began_by_s = (int(fields[_START]) + 1) / os.sysconf("SC_CLK_TCK")
    if began_by_s < used_since_s or not _is_ours(process):
        return False
    parent = int(fields[_PARENT])
    try:
        return _is_ours(process.with_name(str(parent))) or parent in _ancestors()
    except OSError:  # the parent has just ended, or is hidden
        return True


def _is_ours(process: Path) -> bool:
    return f"\nUid:\t{os.getuid()}\t".encode() in (process / "status").read_bytes()


def _ancestors() -> list[int]:
    """Return those of this process. Besides its descendants, only they adopt its orphans."""
    ancestors = [os.getppid()]
    while ancestors[-1] > 1:
        ancestors.append(int(_fields(Path("/proc", str(ancestors[-1])))[_PARENT]))
    return ancestors


def _is_zombie(process: Path) -> bool:
    return _fields(process)[_STATE] == b"Z"


def _fields(process: Path) -> list[bytes]:
    return (process / "stat").read_bytes().rpartition(b")")[2].split()
