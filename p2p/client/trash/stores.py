"""Where the trash is, and which of its folders takes a file.

Journals are stored in the *home store*, in the user's state directory. A file on another disk gets a hard
link in that disk's store, which is in the topmost folder that the user may write to. If that is a shared
folder or the project, a program may walk over it. Then the file is copied to the home store, as long as that
has room.

Content has random names. So no pattern such as `**/*.csv` finds it, even if the project is the home folder.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import tempfile
from collections.abc import Callable
from contextlib import suppress
from functools import cache

from mapreduce.system.changes.locks import keeping_locks
from mapreduce.system.optional_files import state_directory
from mapreduce.system.sharing.copying import copy_to_new
from mapreduce.system.sharing.paths import is_below, with_parents
from p2p.client.user_files.named_paths import AnchoredPath

OLD_TRASH = ".ringreduce/trash"
LEAST_FREE_BYTES = 1 << 30  # or a twentieth of a small disk
MAX_COPIED_BYTES = 5 << 30  # by one pool, from other disks to the home store
_DISK_STORE = ".ringreduce-trash-1-"  # and the user's id


def home_stores() -> tuple[str, str]:
    """Return the home store, and its substitute for a user who cannot write there."""
    substitute = os.path.join(tempfile.gettempdir(), f"{_DISK_STORE}{os.geteuid()}")
    return os.path.join(state_directory(), "trash-1"), substitute


def is_in_trash(location: str) -> bool:
    """Return whether a real, absolute path is a store or is in one."""
    if f"/{_DISK_STORE}" in location or f"/{OLD_TRASH}/" in f"{location}/":
        return True
    return "/trash-1" in location and is_below(location, os.path.realpath(home_stores()[0]))


def is_own_folder(location: str) -> bool:
    """Return whether a store can be trusted. In a public folder, another user may have taken its name."""
    with suppress(OSError):
        status = os.lstat(location) if _DISK_STORE in location else os.stat(location)
        if stat.S_ISDIR(status.st_mode):
            return status.st_uid == os.geteuid() or status.st_uid == _owner_of_new_file(location)
    return False


def _owner_of_new_file(folder: str) -> int:
    """On exFAT and many SMB shares, all files belong to whoever has mounted the disk."""
    with tempfile.TemporaryFile(dir=folder) as file:
        return os.fstat(file.fileno()).st_uid


def has_room(folder: str, size_bytes: int) -> bool:
    """Return whether a copy would leave a disk with room for other programs."""
    usage = shutil.disk_usage(folder)
    return usage.free >= size_bytes + min(LEAST_FREE_BYTES, usage.total // 20)


def remove_empty(store: str, folder: str) -> None:
    """Remove a relative folder of a store, its parents and the store, as far as they are empty."""
    with suppress(OSError):
        for name in (*with_parents(folder), ""):
            with suppress(FileNotFoundError):
                os.rmdir(os.path.join(store, name))


class Stores:
    """The folders of the trash that one pool uses.

    Args:
        is_walked: It says of a real, absolute path whether it is in the project or a shared folder.

    Attributes:
        on_other_disks: The pool has used these stores on other disks.
    """

    def __init__(self, is_walked: Callable[[str], bool], warn: Callable[[str, str], None]) -> None:
        self.on_other_disks: set[str] = set()
        self._is_walked = cache(is_walked)
        self._store_for = cache(_disk_store)
        self._warn = warn
        self._copied_bytes = 0

    def put(self, source: AnchoredPath, home: str, name: str, *, copies: bool) -> str:
        """Give a file or link the relative `name` in a store, and return the store. Raises `OSError`.

        Args:
            copies: The file will live on, so a hard link would change with it.
        """
        if not copies and _link(source, home, name):
            return home
        near = self._store_for(os.path.dirname(source), home)
        if near:
            self.on_other_disks.add(near)
        if near and not copies and not self._is_walked(near) and _link(source, near, name):
            return near
        size_bytes = os.lstat(source).st_size
        if not near or (self._copied_bytes + size_bytes <= MAX_COPIED_BYTES and has_room(home, size_bytes)):
            _copy(source, home, name)
            self._copied_bytes += size_bytes
            return home
        if copies or not _link(source, near, name):
            _copy(source, near, name)
        if self._is_walked(near):
            self._warn(
                "walked trash",
                f"old files are kept in {near}, since they are too large for {home}; "
                "programs that list every file there should skip that folder",
            )
        return near


def _disk_store(folder: str, home: str) -> str:
    """Return the store on a folder's disk; "" if that is the disk of `home`, or can have none."""
    device = os.stat(folder).st_dev
    if device == os.stat(home).st_dev:
        return ""
    on_disk = [folder]
    while folder != os.sep and os.stat(folder := os.path.dirname(folder)).st_dev == device:
        on_disk.append(folder)
    for top in reversed(on_disk):
        store = os.path.join(top, f"{_DISK_STORE}{os.geteuid()}")
        if is_own_folder(store) or (os.access(top, os.W_OK) and not os.path.lexists(store)):
            return store
    return ""


def _prepared(store: str, name: str) -> str:
    """Make the folders of a name. The store is private, since its files may come from private folders."""
    with suppress(FileExistsError):
        os.mkdir(store, 0o700)
    if not is_own_folder(store):
        raise OSError(errno.EACCES, f"{store} belongs to another user")
    location = os.path.join(store, name)
    os.makedirs(os.path.dirname(location), exist_ok=True)
    return location


def _link(source: AnchoredPath, store: str, name: str) -> bool:
    try:
        with source.folder() as folder:
            os.link(source.name, _prepared(store, name), src_dir_fd=folder, follow_symlinks=False)
    except OSError:  # another disk, or one without hard links; any other error recurs in the copy
        if _DISK_STORE in store:
            remove_empty(store, os.path.dirname(name))
        return False
    return True


def _copy(source: AnchoredPath, store: str, name: str) -> None:
    keeping_locks(copy_to_new, os.fspath(source), _prepared(store, name))
