"""What a peer remembers of its link (`p2p.core.own_link`) for its next start.

The file is a hint. Without it, or with a later format, the speed is unknown until the next job.

Reads and writes that file.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import MsgspecError, Struct, json

from mapreduce.engines.ring.replicas.link_shares import Link

LINK_FILE: Final = "link.json"
FORMAT: Final = 1


class _Saved(Struct, frozen=True, kw_only=True):
    format: int = FORMAT
    note: str


def read_link(path: Path) -> Link:
    """Return the saved link; an unknown one if there is none that this release can read."""
    try:
        saved = json.decode(path.read_bytes(), type=_Saved)
    except (OSError, MsgspecError, UnicodeError, RecursionError):
        return Link()
    return Link.parse(saved.note) if saved.format == FORMAT else Link()


def write_link(path: Path, link: Link) -> None:
    """Save a link. It is not synced: a job may be waiting, and a torn file only reads as unknown."""
    with suppress(OSError):
        path.write_bytes(json.encode(_Saved(note=link.note)))
