"""The rule for releases, and how members say which one they run.

A ring of the previous release upgrades peer by peer. Meanwhile its peers gossip, serve files, and run the
jobs of that release's clients. **New work of this release needs this release on every peer.** Otherwise it
is refused, with the advice to run `ringreduce up`. No code falls back to the ways of an older peer.

Code is told apart by its *level*, since the version number stays the same between two releases. Raise `LEVEL`
and `p2p.messages.specs.SPEC_FORMAT` together, once in each release. Three guards keep new work from an older
peer:

======================  =====================================================================================
the older peer          guard
======================  =====================================================================================
is in the ring          the client refuses (`p2p.client.releases`), and so does the peer that takes the job
joins later             it cannot read the job's spec, so it does not lead; the leader offers it nothing
could store outputs     the leader leaves out each member below `JobPlan.level`
======================  =====================================================================================

Beside a peer that is still older, ours take neither jobs nor files (`p2p.peer.cut_off`), and `up` stops all
peers before it starts any.

Level and release are stored in `Member.meta`, which every release passes on as it is. Older peers and clients
use a feature only if every member's level is high enough, so the level never falls.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:  # an embedded run needs only `RELEASE`
    from membership.view import Member

__all__ = [
    "LEVEL",
    "PAGES_LEVEL",
    "PREVIOUS_LEVEL",
    "RELEASE",
    "is_too_old",
    "level_of",
    "release_of",
    "said_of_us",
    "upgrade_advice",
]

RELEASE: Final = "0.11.0"
LEVEL: Final = 30
"""Of this code."""
PREVIOUS_LEVEL: Final = 29
"""Of release 0.10.0, the oldest whose peers may be in one ring with ours."""
PAGES_LEVEL: Final = 29
"""From this level on, records and messages may be longer than a frame (`p2p.messages.pages`)."""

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
