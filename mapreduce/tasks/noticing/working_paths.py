"""Tells what a path of this process is to the shared folder in which it works.

Shell: looks at files.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from mapreduce.system.sharing.worker_files import MOUNT_POINT
from mapreduce.tasks.child.shared_folder import current_folder


def in_working_folder(path: str) -> str | None:
    """Return a path's name in the working folder, if it has one."""
    folder = current_folder()
    with suppress(OSError):  # the task may have removed its current directory
        return folder.name_of(path) if folder else None
    return None


def is_shared(path: object) -> bool:
    """Whether `share` provides a path of this process."""
    folder = current_folder()
    if folder is None or not isinstance(path, str | os.PathLike):
        return False
    name = in_working_folder(os.fsdecode(path))
    return name is not None and folder.shared.covers(name)


def shared_name_of_open(file: Any) -> str:
    """Return the user's path of an open file or descriptor; "" unless it is shared. It needs /proc."""
    folder = current_folder()
    if folder is None:
        return ""
    try:
        path = os.readlink(f"/proc/self/fd/{file if isinstance(file, int) else file.fileno()}")
    except (OSError, AttributeError, ValueError):  # the caller's own use of it fails, too
        return ""
    name = folder.name_of(path)
    return folder.shared.shown(name) if name is not None and folder.shared.covers(name) else ""


def is_stub(path: str) -> bool:
    """Whether a folder of this process only stands in for the client's, and lacks its content."""
    folder = current_folder()
    with suppress(OSError):  # the task may have removed its current directory
        if folder is not None and folder.is_ancestor(path):
            return True
    return os.path.exists(os.path.join(path, MOUNT_POINT))
