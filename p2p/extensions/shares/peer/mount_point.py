"""Provides the folder on which workers mount a share with `same_path`, if this host lacks the client's path.

Theory
------
Several shares, peers and even hosts may use one such folder, and removing it detaches all their mounts. So
each folder that is made here holds a marker, on which every user has a shared lock.

===========  ==============================================================================================
to           a peer
===========  ==============================================================================================
make it      renames a folder that already has the marker into place
use it       locks the marker, and starts again if that is no longer in place
give it up   tries for the exclusive lock. With it, it renames the folder away unless others have put files in
===========  ==============================================================================================

*Safety.* A folder and its marker appear and vanish in one step, and vanish only while nobody else has the
lock. A folder without a marker is never removed. What a crash leaves goes with its next user, or
by `remove_left_mount_point`.

This module makes and removes folders.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from mapreduce.system.sharing.worker_files import MOUNT_POINT

MAX_TRIES = 8


@contextmanager
def mount_point(path: str) -> Iterator[None]:
    """Let a folder exist within the block, if this user may make it. Otherwise workers do without."""
    target = Path(os.path.realpath(path))
    with ExitStack() as held:
        with suppress(OSError):
            for folder in (*reversed(target.parents), target):
                if marker := _hold(folder):
                    held.callback(_give_up, folder, marker)
        yield


def remove_left_mount_point(path: str) -> None:
    """Remove the folders that were made for a path, unless they are in use."""
    target = Path(os.path.realpath(path))
    for folder in (target, *target.parents):
        with suppress(OSError):
            _give_up(folder, (folder / MOUNT_POINT).open("r+b"))


def _hold(folder: Path) -> BinaryIO | None:
    """Return the locked marker; None for a folder of the host."""
    for _ in range(MAX_TRIES):
        if not folder.exists():
            _make(folder)
        with suppress(FileNotFoundError), ExitStack() as opened:
            before = folder.stat()
            if not (folder / MOUNT_POINT).exists() and os.path.samestat(before, folder.stat()):
                return None
            marker = opened.enter_context((folder / MOUNT_POINT).open("r+b"))
            fcntl.flock(marker, fcntl.LOCK_SH)
            if _is_in_place(marker, folder):
                opened.pop_all()
                return marker
    raise FileNotFoundError(folder)


def _make(folder: Path) -> None:
    unfinished = _name_beside(folder)
    unfinished.mkdir()
    try:
        (unfinished / MOUNT_POINT).touch()
        unfinished.rename(folder)
    except OSError:  # another peer was first
        _remove(unfinished)


def _give_up(folder: Path, marker: BinaryIO) -> None:
    with suppress(OSError), marker:
        fcntl.flock(marker, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if not _is_in_place(marker, folder):
            return
        if os.listdir(folder) != [MOUNT_POINT]:  # it is the host's from now on
            (folder / MOUNT_POINT).unlink()
            return
        moved = folder.rename(_name_beside(folder))
        marker.close()  # NFS cannot remove an open file
        _remove(moved)


def _is_in_place(marker: BinaryIO, folder: Path) -> bool:
    return os.path.samestat(os.fstat(marker.fileno()), (folder / MOUNT_POINT).stat())


def _name_beside(folder: Path) -> Path:
    return folder.with_name(f"{MOUNT_POINT}-{os.urandom(6).hex()}")


def _remove(folder: Path) -> None:
    (folder / MOUNT_POINT).unlink(missing_ok=True)
    folder.rmdir()
