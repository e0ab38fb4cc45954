"""Refuses a ring of another release before a job or a pool is prepared; see `p2p.messages.releases`."""

from __future__ import annotations

from collections.abc import Iterable

from mapreduce.errors import UsageError
from membership.features import LEVEL, level_of
from membership.view import Member
from p2p.messages.releases import UPGRADE_CLIENT, UPGRADE_PEERS


def other_release(members: Iterable[Member]) -> str:
    """Say that these members' ring runs another release, and the remedy; "" if it runs ours."""
    lowest = min((level_of(member) for member in members if member.status.in_ring), default=LEVEL)
    if lowest < LEVEL:
        return f"the ring runs an earlier release: {UPGRADE_PEERS}"
    return f"the ring runs a later release: {UPGRADE_CLIENT}" if lowest > LEVEL else ""


def require_this_release(members: Iterable[Member], refusal: str) -> None:
    """Raise `UsageError` if the ring runs another release. The message begins with `refusal`."""
    if advice := other_release(members):
        raise UsageError(f"{refusal}: {advice}")
