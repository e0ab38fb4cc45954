"""The hints that a peer keeps since release 0.9.0: how far it has scrubbed, and the speed of its link.

A short recording on loopback writes neither, and a peer ignores a hint that it cannot read. So these samples
are written and read without a peer.
"""

from __future__ import annotations

from pathlib import Path

from mapreduce.engines.ring.replicas.link_shares import Link
from p2p.core.link_file import LINK_FILE, read_link, write_link
from p2p.files.scrub_file import SCRUB_FILE, Position, read_position, write_position

LINK = Link(bytes_per_s=2_500_000, survey=3, is_vague=True)
POSITION = Position(began_at_s=1_798_761_600.0, segment="job/file")


def store(directory: Path) -> None:
    """Write both hints into a new directory."""
    directory.mkdir()
    write_link(directory / LINK_FILE, LINK)
    write_position(directory / SCRUB_FILE, POSITION)


def missing(directory: Path) -> list[str]:
    """Return the hints that do not read as they were written."""
    found = []
    if read_link(directory / LINK_FILE) != LINK:
        found.append("the speed of a link")
    if read_position(directory / SCRUB_FILE) != POSITION:
        found.append("the position of a scrub")
    return found
