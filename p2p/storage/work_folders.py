"""The folders in which tasks without `share` run, on a peer with `--working-folder empty`.

The jobs of a session have one folder, and any other job has its own. It begins empty, and is removed when its
last user has ended. Tasks run in `work-ID/files`, so what they write to `../out` is removed too.

Tasks may leave a million files, so a thread removes them: the peer's loop must go on answering.

This module makes and removes folders, and starts a thread.
"""

from __future__ import annotations

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count


class WorkFolders:
    """The work folders in one directory, and their users."""

    def __init__(self, directory: str) -> None:
        self._directory = os.path.realpath(directory)  # as `os.getcwd` spells it
        self._numbers = count(1)
        self._by_group: dict[str, str] = {}
        self._groups: dict[str, str] = {}  # by user
        self._ended: list[str] = []
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="work folders")

    def open(self, user: str, group: str) -> str:
        """Return the folder of a group, which lasts until `release(user)`. Raises `OSError`."""
        if group not in self._by_group:
            folder = os.path.join(self._directory, f"work-{next(self._numbers)}", "files")
            os.makedirs(folder)
            self._by_group[group] = folder
        self._groups[user] = group
        return self._by_group[group]

    def release(self, user: str) -> None:
        """Leave a user's folder to `sweep`, unless others have it. Its processes may still be ending."""
        group = self._groups.pop(user, None)
        if group is not None and group not in self._groups.values():
            self._ended.append(os.path.dirname(self._by_group.pop(group)))

    @property
    def needs_sweeping(self) -> bool:
        """Whether a folder has no user."""
        return bool(self._ended)

    def sweep(self) -> None:
        """Begin to remove the folders without a user."""
        while self._ended:
            self._thread.submit(remove_folder, self._ended.pop())

    def close(self) -> None:
        """Wait for the removals that have begun."""
        self._thread.shutdown()


def remove_folder(top: str) -> None:
    """Remove all that can be removed, also from folders that a task has made read-only."""
    shutil.rmtree(top, ignore_errors=True)
    for parent, folders, _ in os.walk(top):
        for folder in (os.path.join(parent, name) for name in folders):
            if not os.path.islink(folder):
                with suppress(OSError):
                    os.chmod(folder, 0o700)
    shutil.rmtree(top, ignore_errors=True)
