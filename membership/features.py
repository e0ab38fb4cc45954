"""Levels: how the code of one release is told from that of another.

Code is told apart by its *level*, since the version number stays the same between two releases. Raise `LEVEL`
and `p2p.messages.specs.SPEC_FORMAT` together, with the first change after a release. Both peers and jobs have
a level.

A peer's level
--------------
**A ring runs one release.** The level is the protocol version in a peer's frames, so peers of two releases do
not hear each other (`p2p.messages.releases`). It is also stored in `Member.meta`, for clients.

A job's level
-------------
`JobPlan.level` is the level of the client that submitted the job, and is stored with it. An unfinished job of
a lower level fails (`mapreduce.engines.protocol.earlier_releases`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:  # an embedded run needs only `RELEASE`
    from membership.view import Member


RELEASE: Final = "0.15.0"
LEVEL: Final = 35
"""Of this code."""

RELEASE_META: Final = "release"
LEVEL_META: Final = "level"


def said_of_us() -> tuple[tuple[str, str], ...]:
    """Return what this release adds to `Member.meta`."""
    return ((LEVEL_META, str(LEVEL)), (RELEASE_META, RELEASE))


def release_of(member: Member) -> str:
    """Return the release that a member runs, "" if it does not say."""
    return dict(member.meta).get(RELEASE_META, "")


def level_of(member: Member) -> int:
    """Return a member's level, 0 if it does not say."""
    text = dict(member.meta).get(LEVEL_META, "")
    return int(text) if text.isascii() and text.isdigit() else 0
