"""Reads, writes, replaces and removes whole files, without the cost of importing pathlib.

Nothing is synced: see `durable` and `output_syncs` for that.

Shell: uses files.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO


def read_bytes(path: str) -> bytes:
    """Return the content of a file; raises `OSError`."""
    with open(path, "rb") as file:
        return file.read()


def write_bytes(path: str, content: bytes) -> None:
    """Create or overwrite a file; raises `OSError`."""
    with open(path, "wb") as file:
        file.write(content)


def create_private(path: str) -> BinaryIO:
    """Open a new file that only this user can read, for a copy whose original may be private."""
    return open(path, "w+b", opener=private_opener)


def private_opener(path: str, flags: int) -> int:
    """An `opener` for `open`, with which a new file gets mode 600."""
    return os.open(path, flags, 0o600)


def entries_below(directory: str) -> list[str]:
    """Return the relative names of all but the folders in a directory, sorted. Links are not followed."""
    found = []
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                found += [f"{entry.name}/{name}" for name in entries_below(entry.path)]
            else:
                found.append(entry.name)
    return sorted(found)


def discard(*paths: str) -> None:
    """Remove the files that exist and can be removed. It raises nothing, so it cannot hide another error."""
    for path in paths:
        with suppress(OSError):
            os.unlink(path)


def link_or_move(
    source: str, target: str, *, src_dir_fd: int | None = None, dst_dir_fd: int | None = None
) -> None:
    """Give a file another name, or raise `FileExistsError` if that is taken.

    On a file system without hard links the file loses its old name, and the check is not atomic.
    """
    with suppress(OSError):  # such file systems differ in their errors, and any other error recurs below
        os.link(source, target, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd, follow_symlinks=False)
        return
    try:
        os.lstat(target, dir_fd=dst_dir_fd)
    except FileNotFoundError:
        os.rename(source, target, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd)
    else:
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), target)


@contextmanager
def renamed(path: str, temporary: str = "") -> Iterator[str]:
    """Yield the path of a temporary file, which replaces `path` if the block succeeds."""
    # A short name, since the target's own may already have the maximum length.
    temporary = temporary or os.path.join(os.path.dirname(path), f".{os.urandom(8).hex()}.tmp")
    try:
        yield temporary
        os.replace(temporary, path)
    finally:
        discard(temporary)
