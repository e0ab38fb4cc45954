"""Removes the mounts of read-only paths that `fusermount3` has made in a peer's data directory.

They outlive their server: its option `auto_unmount` does not work in all versions. The kernel's own table
names them, so no journal is needed.

This module reads /proc and starts processes.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import suppress

from mapreduce.system.mount_table import mounts

SUBTYPE = "ringreduce"
HELPER_LIMIT_S = 30.0


def fusermount() -> str | None:
    """Return the host's program for mounts without root."""
    folders = os.pathsep.join([*os.get_exec_path(), os.defpath])
    return shutil.which("fusermount3", path=folders) or shutil.which("fusermount", path=folders)


def mounts_below(directory: str) -> list[str]:
    """Return our mount points in a directory."""
    points = (mount.point for mount in mounts() if mount.kind == f"fuse.{SUBTYPE}")
    return [point for point in points if point.startswith(os.path.join(os.path.realpath(directory), ""))]


def unmount_below(directory: str) -> None:
    """Detach our mounts in a directory, also those that are in use."""
    for point in mounts_below(directory):
        with suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(
                [fusermount() or "fusermount3", "-uzq", "--", point],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=HELPER_LIMIT_S,
                check=False,
            )
