"""Scans a store's directory at start and classifies each file by its header.

A power cut may leave unsynced segments empty, truncated or with a wrong header checksum. These count as
damaged. Bodies are not read here; readers verify them.

A segment that cannot be read (permissions, I/O error) may be intact, so it is kept but not used.

This module reads files.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field

from p2p.storage.disk import is_want_of_ours
from p2p.storage.freed_runs import with_holes_found
from p2p.storage.segments import DamagedSegment, Header, UnknownSegment, is_job, read_header

__all__ = ["Found", "scan"]


@dataclass(slots=True)
class Found:
    """The files of a store, classified.

    Attributes:
        segments: Each item is a segment's header and path.
        unknown: Another release wrote these segments, or they cannot be read. Each item is a path and the
            reason.
        unfinished: These files were being written when their writer died.
        damaged: These files are no longer valid segments, because their header or length is wrong.
        number: It is the highest serial number in any segment's name. The store counts on from there.
    """

    segments: list[tuple[Header, str]] = field(default_factory=list)
    unknown: list[tuple[str, str]] = field(default_factory=list)
    unfinished: list[str] = field(default_factory=list)
    damaged: list[str] = field(default_factory=list)
    number: int = 0


def scan(directory: str) -> Found:
    """Read the headers of all segments in a store's directory.

    Raises:
        OSError: this process lacks descriptors or memory, or the directory cannot be read.
    """
    found = Found()
    for job in sorted(os.listdir(directory)):
        inside = os.path.join(directory, job)
        if not is_job(job) or not os.path.isdir(inside):
            continue
        for name in sorted(os.listdir(inside)):
            path = os.path.join(inside, name)
            if not name.endswith(".seg"):
                found.unfinished.append(path)
                continue
            found.number = max(found.number, _number_of(name))
            try:
                found.segments.append((_header_of(path, job), path))
            except UnknownSegment as error:
                found.unknown.append((path, str(error)))
            except DamagedSegment:
                found.damaged.append(path)
            except OSError as error:
                if is_want_of_ours(error):
                    raise  # all other segments would fail too, so the peer must not start
                found.unknown.append((path, f"it cannot be read ({error.strerror or error})"))
    return found


def _header_of(path: str, job: str) -> Header:
    with open(path, "rb") as file:
        header = read_header(file)
        size = os.fstat(file.fileno()).st_size
        if size != header.file_bytes or header.job != job:
            raise DamagedSegment(path)
        remaining = with_holes_found(header, file.fileno())
    if remaining is None:  # we would have removed it instead
        raise DamagedSegment(path)
    return remaining


def _number_of(name: str) -> int:
    """The number in a segment's name, 0 where there is none."""
    fields = name.split(".")  # the last three: number, digest, ending
    number = fields[-3] if len(fields) >= 3 else ""
    return int(number) if number.isdecimal() else 0
