"""Notices that a cleaner of old files has been in a working folder, so that no call is blamed for it.

A peer's copies have the client's times, so they are due at once. Their removal must not be copied back as
deletions. So a canary is beside the working folder: an empty file and an empty folder, both dated 1970.
Their names are chosen so that a listing gives them first, sorted or not. A cleaner therefore removes one of
them before it enters the working folder. From then on, any removal there counts as the loss of the folder.
Until one comes, work goes on, so a nightly cleaner that finds nothing does not restart long calls.

A cleaner that goes only by name or size leaves the canary alone.

This module makes files.
"""

from __future__ import annotations

import os
from collections.abc import Callable

MAX_NAMES = 1_000  # most disks list by a hash of the name, so a few suffice


class Canary:
    """The old file and folder beside one working folder, which must exist. Raises `OSError`."""

    def __init__(self, root: str) -> None:
        self._locations = [_lay(root, "file", _touch, os.unlink), _lay(root, "folder", os.mkdir, os.rmdir)]

    def is_gone(self) -> bool:
        """Return whether a cleaner has been here."""
        return not all(map(os.path.lexists, self._locations))


def _lay(root: str, kind: str, make: Callable[[str], None], remove: Callable[[str], None]) -> str:
    parent, root_name = os.path.split(root)
    for number in range(1, MAX_NAMES + 1):
        name = f"0-old-{kind}-{number}"
        location = os.path.join(parent, name)
        make(location)
        names = os.listdir(parent)
        if names.index(name) < names.index(root_name) or number == MAX_NAMES:
            break
        remove(location)
    os.utime(location, (1, 1))  # some tools take 0 for an unknown time
    return location


def _touch(location: str) -> None:
    os.close(os.open(location, os.O_WRONLY | os.O_CREAT, 0o600))
