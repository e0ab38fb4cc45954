"""Finds the bytes of an output's block in the result's part that it is cut from.

A part is already on as many peers as its file needs. So the peer that publishes it sends each block's header
with its `BlockOrigin`, and the part's holders make the block on their own disks. Such a file stays where it
is made (`p2p.files.replication`).

=======================================  ==============================================================
the holder                               the block is
=======================================  ==============================================================
has the part with the origin's digest    linked to it, unread (`p2p.storage.linked_blocks`)
has it otherwise, or cannot link         copied, and verified against the header's digest
has restarted since it stored the part   the same
lacks it, or its copy fails that check   sent by the publisher, or by the first holder
=======================================  ==============================================================

*A link has the right bytes.* The publisher has made the header for bytes with the record's digest, and the
holder has stored its part under that digest. The attempt's number would not do: the two sides of a cut may
have given it to different outputs. A part that has rotted since is found as a rotted block would be.
"""

from __future__ import annotations

from itertools import pairwise

from p2p.messages.files import BlockOrigin
from p2p.storage.file_ranges import FileRange
from p2p.storage.linked_blocks import Linking
from p2p.storage.segments import Header, known_digest
from p2p.storage.store import Store


def ranges_in_part(store: Store, origin: BlockOrigin) -> list[FileRange]:
    """Return where a block's body is on this peer; nothing if its part is not here."""
    located = store.find(origin.job, origin.stage, origin.attempt)
    if located is None or any(offset + length > located.length for offset, length in origin.ranges):
        return []
    return [FileRange(located.path, located.offset + offset, length) for offset, length in origin.ranges]


def link_to_part(store: Store, header: Header, origin: BlockOrigin) -> Linking | None:
    """Begin to link a block; None if it must be copied or sent. Raises like `Store.find_own`."""
    if not origin.digest:
        return None
    if origin.stage < 0 or store.find_own(origin.job, origin.stage, origin.attempt) is None:
        return None
    sources = store.sources(origin.job, origin.stage, (origin.attempt,), ()) or []
    if origin.digest != (known_digest(sources) or store.body_digest(sources)):
        return None
    ranges = ranges_in_part(store, origin)
    is_one_range = all(one.offset + one.length == following.offset for one, following in pairwise(ranges))
    if not ranges or not is_one_range or sum(one.length for one in ranges) != header.size:
        return None
    return store.links.begin(header, ranges[0].path, ranges[0].offset)
