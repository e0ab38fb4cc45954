"""The stamp of a file, and the rule for when equal stamps mean equal content.

Theory
------
As in git, size, inode, modification time and change time stand for a file's content. No program can set a
change time. But a write can leave it as it is:

- The clock behind file times moves in ticks, so two writes may share a time.
- A write through a memory map moves the times only if it finds its page clean. The page then stays dirty
  until the kernel writes it back, and further writes to it leave no trace.

A stamp is *settled* if every later write must change it:

============================================  =======================================
the file was last changed                     settled
============================================  =======================================
within a tick                                 no
over `WRITTEN_BACK_S` ago                     yes
in between                                    if no process has it open for writing
============================================  =======================================

Ask before the file is read. If the stamp is not settled, only the content can tell whether the file has
changed. Where nobody knows who has a file open, as on macOS and NFS, the last row has no answer. Then no
digest is stored (`mapreduce.system.changes.digest_cache`), but a run goes by the stamp
(`mapreduce.system.changes.file_versions`).

Shell: reads the metadata of files, and the clock.
"""

from __future__ import annotations

import os
import time
from typing import NamedTuple

SECOND_NS = 10**9
TICK_NS = 20_000_000  # two ticks of a kernel at 100 Hz
WHOLE_SECONDS_TICK_NS = 2 * SECOND_NS  # of FAT
WRITTEN_BACK_S = 60  # Linux writes a page back within 35 s


class Stamp(NamedTuple):
    """What `stat` says of a file's content. It has no device, which differs between the clients of NFS."""

    size_bytes: int
    inode: int
    modified_ns: int
    changed_ns: int

    @classmethod
    def of(cls, status: os.stat_result) -> Stamp:
        return cls(status.st_size, status.st_ino, status.st_mtime_ns, status.st_ctime_ns)


MISSING = Stamp(0, 0, 0, 0)


def stamp_of(path: str) -> Stamp:
    """Return the stamp of a file or folder, or `MISSING`."""
    try:
        return Stamp.of(os.stat(path))
    except (OSError, ValueError):
        return MISSING


def has_exact_times(changed_ns: int) -> bool:
    """Whether this is a real change time. Images and FAT make one up, in whole seconds."""
    return changed_ns % SECOND_NS != 0


def is_recent(changed_ns: int, at_ns: int | None = None) -> bool:
    """Whether a write at this time of day, by default now, could get the same change time again."""
    now_ns = time.time_ns() if at_ns is None else at_ns
    tick_ns = TICK_NS if has_exact_times(changed_ns) else WHOLE_SECONDS_TICK_NS
    return now_ns - changed_ns < tick_ns


def is_old(stamp: Stamp) -> bool:
    """Whether the pages of a file's last change must have been written back."""
    return time.time_ns() - stamp.changed_ns >= WRITTEN_BACK_S * SECOND_NS


def await_tick(stamp: Stamp) -> None:
    """Wait until the tick of a file's last change is over, unless that takes seconds."""
    age_ns = time.time_ns() - stamp.changed_ns
    if 0 <= age_ns < TICK_NS:
        time.sleep((TICK_NS - age_ns) / SECOND_NS)


def is_settled(path: str, stamp: Stamp) -> bool | None:
    """Whether every write from now on must change a regular file's stamp; None if that is unknown."""
    if is_old(stamp):
        return True
    if is_recent(stamp.changed_ns):
        return False
    from mapreduce.system.changes.writers import is_open_for_writing  # most files are old

    is_open = is_open_for_writing(path)
    return None if is_open is None else not is_open
