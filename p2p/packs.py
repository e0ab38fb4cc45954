"""Packs: small ring files that are sent, synced, reported and repaired together.

Theory
------
A *packed file* is an ordinary file of one block, with an id and an entry of its own. So names, removals and
conflicts treat it like any other. Only its id is special::

    "ac" | random part (24 digits) | mark (10) | index (4), from 1

The id with index 0 is that of its *pack*: a file of one empty block, which has no name. That block's segment
holds the packed files as partitions, by index. A copy of a packed file is therefore either in a copy of its
pack, or *loose*: a block under its own id. Both count alike (`p2p.storage.packed_blocks`).

======================================================  ======================================================
a copy of a pack                                        its holder
======================================================  ======================================================
has a file with a name, or a job reads from it          keeps and repairs it as a block
also has files without a name, and no job reads it      rewrites it without them (`p2p.files.pack_trimming`)
has no file with a name, and no job reads it            drops it, like any unnamed file
has a file whose missing copy no pack would supply      sends that file loose (`p2p.files.block_repair`)
is surplus, but has a file that another holder lacks    keeps it
======================================================  ======================================================

Why it is safe
--------------
*Acknowledged files are durable.* A pack is put like a block, so its copies are synced before any name is
asked for. Each name is then given by the protocol of `p2p.files.catalogue`. Only its messages and writes are
shared with other names (`p2p.files.name_bundles`, `p2p.files.name_groups`).

*Counts are exact.* A holder reports a pack with one more bit for each file in its copy. So a file counts only
where it is, although holders trim their copies at different times.

*Damaged bytes are never used.* Tasks verify the segment, and clients the digest in the entry. A segment is
verified before a part of it is copied.

*A ring comes to rest.* Trimming only removes files from a copy, and each repair adds a missing copy.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

MAX_PACKED_FILES: Final = 250

_MARK: Final = "9ac4edf11e"  # long, since the ids of early releases and of removals are random throughout
_MARK_AT: Final = 26
_INDEX_AT: Final = 36
_PACK_ENDING: Final = f"{_MARK}0000"


def new_pack(digits: str) -> str:
    """Return a pack's id, given at least 24 random hexadecimal digits."""
    return f"ac{digits}"[:_MARK_AT] + _PACK_ENDING


def packed_id(pack: str, index: int) -> str:
    """Return the id of a file in a pack."""
    return f"{pack[:_INDEX_AT]}{index:04x}"


def index_of(file: str) -> int:
    """Return a file's index in its pack; 0 for any id that is not a packed file's."""
    return int(file[_INDEX_AT:], 16) if file.startswith(_MARK, _MARK_AT) and len(file) == 40 else 0


def is_pack(file: str) -> bool:
    """Return whether an id is a pack's."""
    return file[_MARK_AT:] == _PACK_ENDING


def is_packed(file: str) -> bool:
    """Return whether an id is a packed file's."""
    return index_of(file) > 0


def pack_of(file: str) -> str:
    """Return the id of a packed file's pack. Any other id is returned as it is."""
    return file[:_MARK_AT] + _PACK_ENDING if index_of(file) else file


def by_pack(files: Iterable[str]) -> dict[str, int]:
    """Return the packed ones of these files, as a bitmap of indexes for each pack."""
    found: dict[str, int] = {}
    for file in filter(is_packed, files):
        pack = pack_of(file)
        found[pack] = found.get(pack, 0) | 1 << index_of(file)
    return found
