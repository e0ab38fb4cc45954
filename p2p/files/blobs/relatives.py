"""Finds the blocks that a new blob has in common with an earlier one, so that they need not travel again.

Theory
------
A file that has grown or was edited in place is a new blob, with a new id. But its id names the same *family*
(`p2p.blobs.family_of`), and most of its blocks equal those of the same number in its *relatives*.

1. The peer that is asked for a blob's scarce blocks names the holders of a relative's block first.
2. The client sends such a holder only the block's header, which has the digest of its bytes.
3. If the relative's block has that digest, the holder copies it on its own disk. Otherwise the client sends
   the bytes.
4. The holder passes the header on to the relative's other holders, which do the same.

*Safety.* A family is only a hint. The copy is written like a block from the network, and becomes visible only
if its bytes have the digest that the client computed from the new file.

Reads segments.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from membership.bounds import NodeId
from p2p.blobs import family_of
from p2p.blocks import attempt_of
from p2p.files.holdings import Holdings
from p2p.storage.file_ranges import FileRange
from p2p.storage.segments import FILE_STAGE, DamagedSegment, read_header
from p2p.storage.store import Store

MOST_EXAMINED = 8  # of a block's relatives, the latest first


class EqualBlock(NamedTuple):
    """A relative, and where its block's body is stored on this peer."""

    file: str
    body: FileRange


def equal_block(
    store: Store, held: Collection[str], file: str, block: int, digest: bytes
) -> EqualBlock | None:
    """Find a relative's block with this digest among the files that are `held` here, oldest first."""
    family = family_of(file)
    relatives = [one for one in held if family and family in one and one != file]
    found = [(one, store.find(one, FILE_STAGE, attempt_of(block))) for one in reversed(relatives)]
    for relative, path in [(one, located.path) for one, located in found if located][:MOST_EXAMINED]:
        try:
            with open(path, "rb") as segment:
                header = read_header(segment)
        except (OSError, DamagedSegment):
            continue
        if header.digest == digest:
            return EqualBlock(relative, FileRange(path, header.bytes_before, header.size))
    return None


def held_of_families(
    holdings: Holdings, files: Iterable[str], among: Iterable[NodeId]
) -> dict[str, dict[NodeId, int]]:
    """Return for each file's family the bitmap of the blocks that each peer has of its other members."""
    asked = set(files)
    found: dict[str, dict[NodeId, int]] = {family_of(file): {} for file in asked}
    for node in among:
        for file, bits in holdings.of_peer(node).items():
            family = family_of(file)
            if family and family in found and file not in asked:
                found[family][node] = found[family].get(node, 0) | bits
    return found
