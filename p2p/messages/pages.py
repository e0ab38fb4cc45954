"""Pages: how a long value is sent and stored without repeating what has not changed.

Theory
------
A large job's record lists thousands of parts, and a commit changes a few. So its encoding has a `PAGE_BREAK`
between short slices of each list, and around its borders (`p2p.messages.paged_records`). Any bytes that
contain it, be they a frame or a vote, are cut there into *pages*. A page is named by its digest. What is sent
or saved for each commit is the list of pages, and the new ones among them:

=======================  ===========================================  =================================
bytes                    their pages                                  see
=======================  ===========================================  =================================
a frame                  the receiver asks for those that it lacks    `p2p.transport.paged_frames`
a vote                   are appended to a file beside the vote       `p2p.storage.vote_pages`
=======================  ===========================================  =================================

Bytes without breaks are cut at fixed distances, so any message of a peer may be longer than a frame.

Why this is safe
----------------
1. *Pages in order are the original bytes.* A break in a user's key only moves a cut.
2. *No protocol sees a page.* A message is handled when all its pages are here, or never. To the register that
   is a delayed or lost message, so its argument holds unchanged (`membership.consensus.register`). Promises
   and births carry whole records. So a new leader, a new keeper and a restart get every page from the peer
   that gives them the record, and depend on no other.
3. *Pages are as durable as their vote.* They are synced before it, and it is synced before the answer. So a
   majority has all pages of a chosen record on disk, even if every peer reboots.
4. *Pages last as long as their vote.* No other vote uses its file, so expiry and `rm` delete both. An ended
   job's record is stored whole, as a segment (`p2p.jobs.results.result_records`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from membership.bounds import MAX_PAGED_BYTES, PAGE_BREAK, Many
from p2p.messages.roles import Role
from p2p.messages.wire import MAX_CONTROL_BYTES, Kind

MAX_PAGE_BYTES: Final = 64 << 10
MAX_PAGES: Final = 32_768  # their digests fit into a frame
MAX_ASKED_PAGES: Final = 256
MAX_MESSAGE_BYTES: Final = 2 * MAX_PAGED_BYTES + MAX_CONTROL_BYTES  # two such fields, and small ones
MAX_BREAKS: Final = MAX_PAGES - MAX_MESSAGE_BYTES // MAX_PAGE_BYTES - 1

PageDigest = Annotated[bytes, Meta(min_length=16, max_length=16)]


class PagedFrame(Struct, frozen=True, kw_only=True, array_like=True):
    """Stands for a frame that consists of these pages, in order."""

    digests: Annotated[tuple[PageDigest, ...], Meta(max_length=MAX_PAGES)]


class AskPages(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask the sender of a `PagedFrame` for some of its pages."""

    digests: Annotated[tuple[PageDigest, ...], Meta(max_length=MAX_ASKED_PAGES)]


class PagesAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The first of the pages that were asked for, and those that the sender no longer has."""

    pages: Many[Annotated[bytes, Meta(max_length=MAX_PAGE_BYTES)]]
    forgotten: Many[PageDigest] = ()


PageMessage = PagedFrame | AskPages | PagesAre

# Pages take the receiver's memory, and no question of a client is long.
PAGE_KINDS: Final = (
    Kind(tag=16, message=PagedFrame, role=Role.PEER),
    Kind(tag=17, message=AskPages, role=Role.OBSERVE),
    Kind(tag=18, message=PagesAre, role=Role.PEER),
)


def pages_of(data: bytes) -> list[bytes]:
    """Cut bytes before each break, and wherever a page would be too long."""
    pages: list[bytes] = []
    start = 0
    while start < len(data):
        end = data.find(PAGE_BREAK, start + 1) if len(pages) < MAX_BREAKS else -1
        if end < 0:
            end = len(data)
        pages += [data[at : min(at + MAX_PAGE_BYTES, end)] for at in range(start, end, MAX_PAGE_BYTES)]
        start = end
    return pages
