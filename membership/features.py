"""Levels: which releases work together, and which rules a job follows.

Code is told apart by its *level*, since the version number stays the same between two releases. Raise `LEVEL`
and `p2p.messages.specs.SPEC_FORMAT` together, with the first change after a release. Both peers and jobs have
a level.

A peer's level
--------------
**A ring runs one release.** A peer's level is stored in `Member.meta`, which every release passes on as it
is. So peers and clients of any two releases can tell that they differ, and advise `ringreduce up`.

A job's level
-------------
`JobPlan.level` is the level of the client that submitted the job, and is stored with it. A job follows the
rules of its level to its end, on peers of any later release, since its task numbers, runs and record were
made by those rules. So the constants below stay for as long as such a job may be on a disk. Compare them only
with a plan's level, never with a peer's.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:  # an embedded run needs only `RELEASE`
    from membership.view import Member

__all__ = [
    "DIVISION_LEVEL",
    "ENTRY_DIGESTS_LEVEL",
    "FORESEEING_LEVEL",
    "FREEING_LEVEL",
    "JOINING_LEVEL",
    "KEY_RANGES_LEVEL",
    "LEVEL",
    "OWN_PARTS_LEVEL",
    "OWN_RUNS_LEVEL",
    "PAGES_LEVEL",
    "PREVIOUS_LEVEL",
    "RELEASE",
    "SAVING_LEVEL",
    "WITNESS_LEVEL",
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

# What holds for a job from each level on.
OWN_PARTS_LEVEL: Final = 27
"""The peer that writes a part keeps one of its copies."""
OWN_RUNS_LEVEL: Final = 28
"""The peer that writes a run keeps one of its copies (`mapreduce.engines.ring.replicas.run_targets`)."""
JOINING_LEVEL: Final = 28
"""A step with too many input pieces joins them into fewer tasks (`mapreduce.engines.protocol.stages`)."""
FORESEEING_LEVEL: Final = 29
"""It also joins them if a later step would get too many tasks."""
PAGES_LEVEL: Final = 29
"""Records and messages may be longer than a frame (`p2p.messages.pages`)."""
FREEING_LEVEL: Final = 29
"""Runs are freed before their step ends (`mapreduce.engines.ring.replicas.spent_runs`)."""
ENTRY_DIGESTS_LEVEL: Final = 29
"""Each run has its own digest, and may be compressed (`p2p.storage.segments`)."""
KEY_RANGES_LEVEL: Final = 29
"""Reduce tasks cut what does not fit in memory into ranges of keys, so large runs need not be sorted."""
DIVISION_LEVEL: Final = 30
"""A slow task may hand rows to idle slots (`mapreduce.tasks.division`)."""
SAVING_LEVEL: Final = 31
"""A slow task saves its progress, and attempts count for a call (`mapreduce.tasks.division`)."""
WITNESS_LEVEL: Final = 32
"""A row that crashes is skipped only where another succeeds (`mapreduce.tasks.calls.witnesses`)."""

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
