"""Lets the store take over a task's output file as a segment (`p2p.storage.segments`), without copying it.

Theory
------
When a child writes a file that holds only one attempt's output, it leaves the first `HEAD_BYTES` free. If
this peer is to store the output, it appends the header, fills in the head and hard-links the file into the
store. The original name is removed when the attempt is settled; until then pushes to other peers read from
it. The file is never written again: it is adopted once, and any further ranges needed later are copied.

A map task's file holds all partitions, but this peer may store only some, as when its disk is tight. If it
needs less than `LEAST_NEEDED` of the file, it copies those bytes, since the rest would waste space.

This module writes files.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final

from mapreduce.system.failpoints import failpoint
from p2p.storage.disk import write_all
from p2p.storage.segments import HEAD_BYTES, EntrySource, Header, head_of

LEAST_NEEDED: Final = 7 / 8


def is_adoptable(sources: Sequence[EntrySource]) -> bool:
    """Return whether the file that contains these sources may become a segment."""
    if not sources or any(source.own is None for source in sources):
        return False
    path = sources[0].path
    if any(source.path != path for source in sources):
        return False
    try:
        found = os.stat(path)
    except OSError:
        return False  # the reader will report the error
    wanted_bytes = sum(source.entry.length for source in sources)
    return found.st_nlink == 1 and wanted_bytes >= LEAST_NEEDED * (found.st_size - HEAD_BYTES)


def adopt(path: str, header: bytes, parsed: Header, segment: str) -> bool:
    """Make a file a segment.

    Args:
        header: These bytes come from `p2p.storage.segments.heading`, and `parsed` is their parsed form.
        segment: The file gets this name in the store.

    Returns:
        False if the file has been adopted meanwhile, or an adoption was attempted before.

    Raises:
        OSError: the file system does not support hard links, or is full or broken. The output in the file is
            unchanged.
    """
    with open(path, "r+b", buffering=0) as file:
        found = os.fstat(file.fileno())
        if found.st_nlink != 1 or found.st_size != HEAD_BYTES + parsed.size or any(file.read(HEAD_BYTES)):
            return False
        file.seek(found.st_size)
        write_all(file, header)
        file.seek(0)
        write_all(file, head_of(header))
    failpoint("store.adopt")
    os.link(path, segment)
    failpoint("store.adopted")
    return True
