"""Keeps the content of small files in memory, for a process that sends the same ones with each job.

A content is cached under its file's device and stamp, if that was settled when the reading began
(`mapreduce.system.changes.stamps`). So one `stat` shows whether it is still the file's. That takes a quarter
of the time of reading, and causes no event for a watcher of the folder. Nothing is cached where times prove
nothing, as in `mapreduce.system.changes.digest_cache`.

Shell: reads files.
"""

from __future__ import annotations

import os
import stat
from io import FileIO

from mapreduce.system.changes.stamps import Stamp, has_exact_times, is_old, is_recent
from mapreduce.system.mount_table import ALWAYS_CURRENT, mount_of

MAX_FILES = 20_000
MAX_BYTES = 32 << 20  # further files are read each time


class _Kept:
    """The contents by path. Threads that race may count one twice, so that less is cached."""

    def __init__(self) -> None:
        self.contents: dict[str, tuple[tuple[int, ...], bytes]] = {}
        self.size_bytes = 0


_kept = _Kept()


def read_once(path: str, status: os.stat_result | None = None) -> bytes:
    """Return the present content of a file; raises `OSError`. `status` is what `stat` has just said of it."""
    version, content = _kept.contents.get(path, ((), b""))
    if version and version == _version_of(status or os.stat(path)):
        return content
    with FileIO(path) as file:
        status = os.fstat(file.fileno())
        is_lasting = _is_lasting(file.fileno(), status)
        present = file.readall()
    growth_bytes = len(present) - len(content)
    has_room = _kept.size_bytes + growth_bytes <= MAX_BYTES and (version or len(_kept.contents) < MAX_FILES)
    if is_lasting and has_room:
        _kept.contents[path] = _version_of(status), present
        _kept.size_bytes += growth_bytes
    return present


def _version_of(status: os.stat_result) -> tuple[int, ...]:
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _is_lasting(descriptor: int, status: os.stat_result) -> bool:
    """Whether every later write must change the stamp of an open file."""
    stamp = Stamp.of(status)
    is_on_local_disk = mount_of(status.st_dev).kind.startswith(ALWAYS_CURRENT)
    has_real_times = is_on_local_disk and has_exact_times(stamp.changed_ns)
    if not stat.S_ISREG(status.st_mode) or not has_real_times or is_recent(stamp.changed_ns):
        return False
    if is_old(stamp):
        return True
    from mapreduce.system.changes.writers import has_no_writer  # most files are old

    return has_no_writer(descriptor)
