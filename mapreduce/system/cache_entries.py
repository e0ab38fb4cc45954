"""The files of a cache that several processes use at once, and that may be lost at any time.

An entry is written under another name and then renamed. It begins with a checksum, so one that is damaged
counts as missing. No function here raises `OSError`.

Workers call these functions while the user's modules are imported, when those of `os` and `open` are
replaced. So they use `posix` and `FileIO`.

Shell: reads, writes and removes files.
"""

from __future__ import annotations

import os
import posix
from contextlib import suppress
from io import FileIO

from xxhash import xxh3_64_digest

_CHECKSUM_BYTES = 8


def read_entry(path: str) -> bytes | None:
    """Return the content of an entry; None if it is missing or damaged."""
    try:
        with FileIO(path) as file:
            stored = file.readall()
    except OSError:
        return None
    content = stored[_CHECKSUM_BYTES:]
    return content if stored[:_CHECKSUM_BYTES] == _checksum(path, content) else None


def write_entry(path: str, content: bytes) -> None:
    """Store an entry that only this user can read, if its folder exists and has room."""
    unfinished = f"{path}.{os.urandom(8).hex()}"
    try:
        with FileIO(posix.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(_checksum(path, content) + content)  # after a short write, the checksum fails
        posix.replace(unfinished, path)
    except OSError:
        with suppress(OSError):
            posix.unlink(unfinished)


def trim_entries(folder: str, most_files: int, most_bytes: int) -> None:
    """Remove the files that were used longest ago, until the others are within the bounds."""
    found = []
    with suppress(OSError), posix.scandir(folder) as entries:
        for entry in entries:
            with suppress(OSError):  # another process has removed it
                status = entry.stat(follow_symlinks=False)
                found.append((max(status.st_atime_ns, status.st_mtime_ns), status.st_size, entry.path))
    total_bytes = 0
    for count, (_, size_bytes, path) in enumerate(sorted(found, reverse=True), 1):
        total_bytes += size_bytes
        if count > most_files or total_bytes > most_bytes:
            with suppress(OSError):
                posix.unlink(path)


def _checksum(path: str, content: bytes) -> bytes:
    """It covers the name, so the content of another entry is damage too."""
    return xxh3_64_digest(os.fsencode(os.path.basename(path)) + content)
