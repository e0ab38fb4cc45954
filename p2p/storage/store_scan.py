"""Scans a store's directory at start and classifies each file by its header.

A segment is suspect (`p2p.storage.suspects`) if it has a mark, cannot be read, or has a wrong header or
length. A power cut leaves such files, and they go with their job. Bodies are not read here; readers verify
them.

This module reads files.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass, field

from p2p.storage.disk import is_want_of_ours
from p2p.storage.freed_runs import with_holes_found
from p2p.storage.segments import FILE_STAGE, DamagedSegment, Header, UnknownSegment, is_job, read_header
from p2p.storage.suspects import MARK, Suspect, reason_of

MARKED = "it failed a check before this start"


@dataclass(slots=True)
class Found:
    """The files of a store, classified.

    Attributes:
        segments: Each item is a segment's header and path.
        unknown: Another release wrote these segments. Each item is a path and the reason.
        unfinished: These files were being written or removed when their process died.
        suspects: Each item is a segment to set aside, and the reason.
        number: It is the highest serial number in any segment's name. The store counts on from there.
    """

    segments: list[tuple[Header, str]] = field(default_factory=list)
    unknown: list[tuple[str, str]] = field(default_factory=list)
    unfinished: list[str] = field(default_factory=list)
    suspects: list[tuple[Suspect, str]] = field(default_factory=list)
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
        names = set(os.listdir(inside))
        for name in sorted(names):
            path = os.path.join(inside, name)
            if name.endswith(".seg"):
                found.number = max(found.number, _number_of(name))
                _classify(path, job, found, is_marked=name + MARK in names)
            elif not (name.endswith(MARK) and name.removesuffix(MARK) in names):
                found.unfinished.append(path)
    return found


def _classify(path: str, job: str, found: Found, *, is_marked: bool) -> None:
    try:
        header = header_of(path, job)
    except UnknownSegment as error:
        found.unknown.append((path, str(error)))
    except (DamagedSegment, OSError) as error:
        if is_want_of_ours(error):
            raise  # all other segments would fail too, so the peer must not start
        found.suspects.append((_suspect_at(path, job), reason_of(error)))
    else:
        if is_marked:
            found.suspects.append((Suspect(path, job, header.stage, header), MARKED))
        else:
            found.segments.append((header, path))


def _suspect_at(path: str, job: str) -> Suspect:
    """Describe a segment by its header if only its length is wrong, and otherwise by its name."""
    with suppress(DamagedSegment, OSError), open(path, "rb") as file:
        if (header := read_header(file)).job == job:
            return Suspect(path, job, header.stage, header)
    stage = os.path.basename(path).partition(".")[0]
    return Suspect(path, job, int(stage) if stage.removeprefix("-").isdecimal() else FILE_STAGE)


def header_of(path: str, job: str) -> Header:
    """Read the header of a job's segment, and compare the file's length; raises as `read_header`."""
    with open(path, "rb") as file:
        header = read_header(file)
        size = os.fstat(file.fileno()).st_size
        if size != header.file_bytes or header.job != job:
            raise DamagedSegment("its length or its job is wrong")
        remaining = with_holes_found(header, file.fileno())
    if remaining is None:  # we would have removed it instead
        raise DamagedSegment("it has no runs left")
    return remaining


def _number_of(name: str) -> int:
    """The number in a segment's name, 0 where there is none."""
    fields = name.split(".")  # the last three: number, digest, ending
    number = fields[-3] if len(fields) >= 3 else ""
    return int(number) if number.isdecimal() else 0
