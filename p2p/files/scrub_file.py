"""Saves how far a peer has verified its store (`p2p.files.scrubbing`), so that it resumes after a restart.

The file is a hint. Without it, or with a later format, the first pass begins a week after the peer starts.

Reads and writes that file.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import MsgspecError, Struct, json

from mapreduce.system.durable import write_durably
from membership.bounds import Finite

SCRUB_FILE: Final = "scrub.json"
FORMAT: Final = 1


class Position(Struct, frozen=True, kw_only=True):
    """How far the latest pass has come.

    Attributes:
        began_at_s: The pass began at this ring time (`p2p.core.ring_clock`).
        segment: This segment is read next. It has the form "JOB/FILE", and is "" if the pass has ended.
    """

    format: int = FORMAT
    began_at_s: Finite
    segment: str


def read_position(path: Path) -> Position | None:
    """Return the saved position; None if there is none that this release can read."""
    try:
        position = json.decode(path.read_bytes(), type=Position)
    except (OSError, MsgspecError, UnicodeError, RecursionError):
        return None
    return position if position.format == FORMAT else None


def write_position(path: Path, position: Position) -> None:
    """Save a position. If the disk refuses, the next start only reads some segments again."""
    with suppress(OSError, UnicodeError):
        write_durably(path, json.encode(position).decode())
