"""What workers put into a working folder for themselves, so that nobody takes it for a task's.

Shell: writes and reads marks beside the folder.
"""

from __future__ import annotations

import os
import re

MOUNT_POINT = ".ringreduce-mount-point"  # marks a folder that a peer has made only to mount on it
NOTES = os.path.join(os.pardir, "workers")  # beside the folder, since tasks may list that
_IN_SHARE = re.compile(r"/share-[0-9a-f]+/files(/|$)")


def mark_file(folder: str, name: str, mtime_ns: int) -> None:
    """Note that a version of one of a job's own files is about to appear under this name."""
    mark_folder(folder, os.path.dirname(name))
    with open(_mark_of(folder, name), "a") as mark:
        mark.write(f"{mtime_ns}\n")


def mark_folder(folder: str, name: str) -> None:
    """Note that a worker is about to make a folder, with its parents."""
    os.makedirs(_mark_of(folder, name), exist_ok=True)


def is_workers_file(folder: str, name: str, mtime_ns: int) -> bool:
    """Whether a file is one of a job's own, and no task has changed it."""
    try:
        with open(_mark_of(folder, name)) as mark:
            return str(mtime_ns) in mark.read().split()
    except OSError:
        return False


def is_workers_folder(folder: str, name: str) -> bool:
    """Whether a worker has needed this folder."""
    return os.path.isdir(_mark_of(folder, name))


def leads_into_share(location: str) -> bool:
    """Whether links lead a path into the working folder of some share, on any peer of this host.

    A path that names such a folder itself is the project of a detached script.
    """
    real = os.path.realpath(location)
    return real != os.path.normpath(location) and _IN_SHARE.search(real) is not None


def _mark_of(folder: str, name: str) -> str:
    return os.path.join(folder, NOTES, "marks", name)
