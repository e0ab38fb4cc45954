"""Links from the client's paths into a working folder, for a host that forbids mounts.

Theory
------
A link is made only where the host has nothing: `symlink` never replaces. It serves one share, so for all
others that path is taken.

*Nothing stays behind.* A location enters a journal beside the working folder, on disk, before anything is
made there. Whoever comes first removes what the journal names:

=======================  ================================================================================
after                    it is removed by
=======================  ================================================================================
the share's end          its peer
the peer's death         a waiting shell, whose input ends then; it runs this module
the host's crash         the next peer with that data directory, or `down --delete-data`
=======================  ================================================================================

*Safety.* A link is removed only while it leads into the journal's own share. The same journal names the
folders of the section "mount point", which has its own rule.

This module makes and removes links, and starts a process.
"""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from mapreduce.system.durable import sync
from mapreduce.system.sharing.paths import is_below
from mapreduce.system.sharing.worker_files import MOUNT_POINT

JOURNAL = "made-on-host"
_WAIT_THEN_RUN = 'read -r _ || exec "$@"'


class HostLinks:
    """What one working folder adds to its host."""

    def __init__(self, folder: str) -> None:
        self._share = os.path.dirname(os.path.realpath(folder))
        self._targets: dict[str, str] = {}
        self._held = ExitStack()
        self._guard: subprocess.Popen[bytes] | None = None

    def provide_folder(self, location: str) -> None:
        """Let a folder exist until `close`, if this user may make it."""
        with suppress(OSError):
            if not os.path.exists(location):
                self._note(location)
        self._held.enter_context(mount_point(location))

    def add(self, location: str, target: str) -> bool:
        """Make a link at a path that is free of links. Return whether that was possible."""
        if not os.access(os.path.dirname(topmost_missing(location) or location), os.W_OK):
            return False
        try:
            self._note(location)
            self._held.enter_context(mount_point(os.path.dirname(location)))
            os.symlink(target, location)
        except OSError:
            return False
        self._targets[location] = target
        return True

    def repair(self) -> list[str]:
        """Return the targets whose links are gone. Make those again whose path is free."""
        broken = [location for location, target in self._targets.items() if _text_of(location) != target]
        targets = [self._targets[location] for location in broken]
        for location in broken:
            with suppress(OSError):
                os.symlink(self._targets[location], location)
        return targets

    def close(self) -> None:
        """Remove all of it."""
        for location in self._targets:
            _remove_link(location, self._share)
        self._targets.clear()
        self._held.close()
        if self._guard is not None:
            self._guard.communicate(b"\n")
            self._guard = None

    def _note(self, location: str) -> None:
        with open(os.path.join(self._share, JOURNAL), "ab", buffering=0) as journal:
            journal.write(os.fsencode(location) + b"\0")
            sync(journal.fileno())
        if self._guard is None:
            self._guard = subprocess.Popen(
                ["/bin/sh", "-c", _WAIT_THEN_RUN, "ringreduce", sys.executable, "-m", __name__, self._share],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=os.sep,
                start_new_session=True,
            )


def topmost_missing(location: str) -> str | None:
    """Return the first part of an absolute path that does not exist; None if the path does."""
    path = Path(location)
    return next((str(part) for part in (*reversed(path.parents), path) if not os.path.exists(part)), None)


def undo_journal(share: str) -> None:
    """Remove what a dead peer's share has added to its host; `share` is the folder with its journal."""
    with suppress(OSError):  # it has no journal, or another process is at it
        *locations, _unfinished = os.fsdecode(Path(share, JOURNAL).read_bytes()).split("\0")
        for location in locations:
            _remove_link(location, share)
        for location in locations:
            remove_left_mount_point(location)


def _remove_link(location: str, share: str) -> None:
    if is_below(_text_of(location), share):
        with suppress(OSError):
            os.unlink(location)


def _text_of(link: str) -> str:
    try:
        return os.readlink(link)
    except OSError:
        return ""


# -- mount point ----------------------------------------------------------------------------------------
#
# Provides the folder on which workers mount a share with `same_path`, if this host lacks the client's path.
#
# Theory
# ------
# Several shares, peers and even hosts may use one such folder, and removing it detaches all their mounts. So
# each folder that is made here holds a marker, on which every user has a shared lock.
#
# ===========  ==============================================================================================
# to           a peer
# ===========  ==============================================================================================
# make it      renames a folder that already has the marker into place
# use it       locks the marker, and starts again if that is no longer in place
# give it up   tries for the exclusive lock. Then it renames the folder away, unless others have files in it
# ===========  ==============================================================================================
#
# *Safety.* A folder and its marker appear and vanish in one step, and vanish only while nobody else has the
# lock. A folder without a marker is never removed. What a crash leaves goes with its next user, or
# by `remove_left_mount_point`.
#
# This section makes and removes folders.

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


if __name__ == "__main__":
    undo_journal(sys.argv[1])
