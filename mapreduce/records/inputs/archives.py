"""Open many members of one tar or zip archive without reading the archive again for each.

fsspec reads an archive's index whenever a member is opened, and decompresses a tar archive from its start to
reach a member.  With n members that takes n² steps.  So the index is cached, and tasks read a compressed tar
archive, or any remote archive, from a plain copy in the job's work directory.  All tasks on a machine share
that copy, and it is removed with the job.

Shell: reads archives and writes copies of them.
"""

from __future__ import annotations

import fcntl
import hashlib
import io
import os
import shutil
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from itertools import count
from typing import Any, BinaryIO

from mapreduce.context import task
from mapreduce.records.inputs.compression import HEAD_BYTES, decompressed
from mapreduce.records.inputs.failed_reads import watching
from mapreduce.records.inputs.names import codec_of, is_url
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.inputs.sniffing import packed_with

# A job that reads only this many members of an archive does not pay for a copy.
DIRECT_OPENS = 2
CACHED_ARCHIVES = 2


def archive_system(protocol: str, stored: BinaryIO, name: str) -> Any:
    """Read the index of a "tar" or "zip" archive, and return an fsspec file system that owns the file.

    A tar archive's first bytes tell how to unpack it. Its ending counts for codecs that only fsspec knows.
    """
    import fsspec

    with watching(stored, name) as file:
        options = {}
        if protocol == "tar":
            head = file.peek(HEAD_BYTES)[:HEAD_BYTES]  # type: ignore[attr-defined]
            is_plain = head[257:262] == b"ustar"
            by_ending = None if is_plain or codec_of(name) else fsspec.utils.infer_compression(name)
            options["compression"] = packed_with(head) or by_ending
        return fsspec.filesystem(protocol, fo=file, skip_instance_cache=True, **options)


def cached_archive(protocol: str, archive: str, open_url: Callable[[str, str], BinaryIO]) -> Any | None:
    """Return a cached fsspec file system for an archive, or None if the caller should open it directly.

    Args:
        protocol: It is "tar" or "zip".
        archive: It is a path or a URL.
        open_url: It is called with a URL and the name to show in messages.
    """
    path = archive.removeprefix("file://")
    directory = task._directory
    if next(_opens(archive, directory)) < DIRECT_OPENS:
        return None
    if os.path.isfile(path):
        if directory and _codec(path):
            path = _plain_copy(path, directory, partial(open, path, "rb")) or path
    elif directory and is_url(archive):
        path = _plain_copy(archive, directory, partial(open_url, archive, archive))
    if not os.path.isfile(path):
        return None
    status = os.stat(path)
    # Members share a read position, so each thread needs a file system of its own.
    version = status.st_ino, status.st_size, status.st_mtime_ns, threading.get_ident()
    return _file_system(protocol, os.path.realpath(path), version)


@lru_cache(CACHED_ARCHIVES)
def _opens(_archive: str, _directory: str) -> count[int]:
    return count()


@lru_cache(CACHED_ARCHIVES)
def _file_system(protocol: str, path: str, _version: tuple[int, ...]) -> Any:
    return archive_system(protocol, io.BufferedReader(_ReopenedFile(path)), path)


def _codec(path: str) -> str | None:
    with open(path, "rb") as file:
        return packed_with(file.read(HEAD_BYTES))


def _plain_copy(archive: str, directory: str, open_archive: Callable[[], Any]) -> str:
    """Return the path of an uncompressed copy, which the first caller writes; "" if the disk is full."""
    path = os.path.join(directory, "archive-" + hashlib.sha256(os.fsencode(archive)).hexdigest()[:32])
    with open(f"{path}.lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if os.path.exists(path):
            return path
        if os.path.exists(f"{path}.failed"):
            return ""
        try:
            with open_archive() as stored, open(f"{path}.part", "wb") as copy:
                codec = packed_with(stored.peek(HEAD_BYTES)[:HEAD_BYTES])
                with decompressed(stored, codec, archive) if codec else stored as plain:
                    shutil.copyfileobj(plain, copy, 1 << 20)
        except OSError:
            with suppress(OSError):
                os.truncate(f"{path}.part", 0)
                os.rename(f"{path}.part", f"{path}.failed")
            return ""
        os.rename(f"{path}.part", path)
    return path


class _ReopenedFile(PositionedFile):
    """A local file that is open only during each read, so that the cache holds no descriptor."""

    def __init__(self, path: str) -> None:
        self._path = path

    def _whole_size(self) -> int:
        return os.path.getsize(self._path)

    def readinto(self, target: Any) -> int:
        with open(self._path, "rb", buffering=0) as file:
            file.seek(self._position)
            size = file.readinto(target)
        self._position += size
        return size
