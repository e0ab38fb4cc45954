"""Levels: how the code of one release is told from that of another.

Code is told apart by its *level*, since the version number stays the same between two releases. Raise `LEVEL`
and `p2p.messages.specs.SPEC_FORMAT` together, with the first change after a release. Both peers and jobs have
a level.

A peer's level
--------------
**A ring runs one release.** A peer's level is stored in `Member.meta`, which every release passes on as it
is. So peers and clients of any two releases can tell that they differ, and advise `ringreduce up`.

A job's level
-------------
`JobPlan.level` is the level of the client that submitted the job, and is stored with it. An unfinished job of
a lower level fails (`mapreduce.engines.protocol.earlier_releases`). Nothing else depends on it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:  # an embedded run needs only `RELEASE`
    from membership.view import Member

__all__ = [
    "LEVEL",
    "PREVIOUS_LEVEL",
    "RELEASE",
    "is_too_old",
    "level_of",
    "release_of",
    "said_of_us",
    "upgrade_advice",
]

RELEASE: Final = "0.14.0"
LEVEL: Final = 34
"""Of this code."""
PREVIOUS_LEVEL: Final = 33
"""Of release 0.14.0, the oldest whose peers may be in one ring with ours."""

MAX_NAMED = 4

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


def is_too_old(member: Member) -> bool:
    """Return whether a member is in the ring, and says that it runs a release before the previous one."""
    return member.status.in_ring and 0 < level_of(member) < PREVIOUS_LEVEL


def upgrade_advice(members: Iterable[Member], level: int = LEVEL) -> str:
    """Name the living members below a level, and the remedy; "" if there are none."""
    older = sorted(member.address for member in members if member.status.in_ring and level_of(member) < level)
    if not older:
        return ""
    named = ", ".join(older[:MAX_NAMED])
    if len(older) > MAX_NAMED:
        named += f" and {len(older) - MAX_NAMED} more"
    subject = f"peer {named} runs" if len(older) == 1 else f"peers {named} run"
    return f"{subject} an earlier release: run 'ringreduce up', or upgrade the peers that you started"
