"""Examines and removes the paths of a kept folder, for `folder_reuse`.

This module reads and removes files.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from contextlib import suppress

from p2p.extensions.shares.peer.origins import digest_of
from p2p.storage.work_folders import remove_folder

SPECIAL_BITS = stat.S_ISUID | stat.S_ISGID | stat.S_ISVTX


class FreshPaths:
    """The owners, special modes and attributes that this peer's new paths get, as a new folder shows them.

    A record lists none of these, so a path in which a run has changed them cannot be kept.
    """

    def __init__(self, new_folder: str) -> None:
        status = os.stat(new_folder)
        self._folder_mode = stat.S_IMODE(status.st_mode)
        self._owners = {(status.st_uid, status.st_gid), (status.st_uid, os.getegid())}
        self._attributes = _attributes_of(new_folder)

    def is_like(self, location: str, status: os.stat_result) -> bool:
        """Whether a path has none but those."""
        inherited_bits = self._folder_mode if stat.S_ISDIR(status.st_mode) else 0
        has_special_mode = status.st_mode & SPECIAL_BITS & ~inherited_bits
        if has_special_mode or (status.st_uid, status.st_gid) not in self._owners:
            return False
        return _attributes_of(location) <= self._attributes

    def check_root(self, root: str) -> None:
        """Raise `OSError` unless a working folder itself is like a new one."""
        status = os.lstat(root)
        if status.st_mode != stat.S_IFDIR | self._folder_mode or not self.is_like(root, status):
            raise OSError("the folder itself was changed")


def digest_at(location: str, size_bytes: int) -> str:
    """Return the digest of a file, or "" if it cannot be read. Its access time stays."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | getattr(os, "O_NOATIME", 0)
    with suppress(PermissionError), open(os.open(location, flags), "rb", buffering=0) as file:
        return digest_of(file, size_bytes)
    return ""


def remove_all_but(root: str, stays: Callable[[str, os.DirEntry[str]], bool]) -> None:
    """Remove the paths that do not stay. Each folder is judged before its content."""
    prefixes = [""]
    while prefixes:
        prefix = prefixes.pop()
        folder = os.open(f"{root}/{prefix}", os.O_RDONLY | os.O_DIRECTORY)  # shortens the path of each `stat`
        try:
            with os.scandir(folder) as listing:
                items = list(listing)
            for item in items:
                path = prefix + item.name
                if not stays(path, item):
                    _remove(f"{root}/{path}", is_folder=item.is_dir(follow_symlinks=False))
                elif item.is_dir(follow_symlinks=False):
                    prefixes.append(f"{path}/")
        finally:
            os.close(folder)


def _remove(location: str, *, is_folder: bool) -> None:
    if not is_folder:
        os.unlink(location)
        return
    os.chmod(location, 0o700)
    remove_folder(location)
    if os.path.lexists(location):
        raise OSError(f"{location} cannot be removed")


def _attributes_of(location: str) -> set[str]:
    with suppress(OSError):  # the file system has none
        return set(os.listxattr(location, follow_symlinks=False))
    return set()
