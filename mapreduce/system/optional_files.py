"""Reads files and folders that need not exist: what cannot be read is empty.

Shell: reads them.
"""

from __future__ import annotations

import os
from contextlib import suppress


def cache_directory() -> str:
    """Return ringreduce's folder in this user's cache directory."""
    cache = os.environ.get("XDG_CACHE_HOME", "")
    return os.path.join(cache if cache.startswith("/") else os.path.expanduser("~/.cache"), "ringreduce")


def state_directory() -> str:
    """Return ringreduce's folder in this user's state directory."""
    state = os.environ.get("XDG_STATE_HOME", "")
    return os.path.join(
        state if state.startswith("/") else os.path.expanduser("~/.local/state"), "ringreduce"
    )


def bytes_in(path: str, most_bytes: int = -1) -> bytes:
    """Return the content of a file, or its beginning."""
    with suppress(OSError), open(path, "rb") as file:
        return file.read(most_bytes)
    return b""


def read_in(directory: str, name: str) -> str:
    """Return the text of a file in a directory."""
    return bytes_in(os.path.join(directory, name)).decode(errors="replace")


def names_in(directory: str) -> list[str]:
    """Return the names in a directory, sorted."""
    with suppress(OSError):
        return sorted(os.listdir(directory))
    return []
