"""The client's side of the rule for releases; see `membership.features`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterable, Sequence

from mapreduce.errors import UsageError
from mapreduce.plan import LAUNCH_VARIABLE
from membership.features import LEVEL, is_too_old, level_of, upgrade_advice
from membership.view import Member

__all__ = ["current_members", "outwait_upgrade", "refuse_too_old", "require_this_release"]

ASK_EVERY_S = 2.0


def require_this_release(members: Iterable[Member], refusal: str) -> None:
    """Raise `UsageError` if a living member runs an earlier release. The message begins with `refusal`."""
    if advice := upgrade_advice(members):
        raise UsageError(f"{refusal}: {advice}")


def refuse_too_old(members: Iterable[Member]) -> None:
    """Raise `UsageError` if a living member runs a release before the previous one."""
    require_this_release(filter(is_too_old, members), "the ring is too old for this client")


def outwait_upgrade(members: Sequence[Member], ask: Callable[[], Sequence[Member]]) -> Sequence[Member]:
    """In a launched script, wait until no older peer is left. Return the latest members.

    A launch starts again when its peer is upgraded, and then runs this release. A refusal would end it for
    good, although the other peers are about to follow.

    Args:
        members: They are the ring's current members.
        ask: It fetches the members again.
    """
    if LAUNCH_VARIABLE in os.environ and (advice := upgrade_advice(members)):
        print(f"ringreduce: waiting, because {advice}", file=sys.stderr, flush=True)
        while upgrade_advice(members):
            time.sleep(ASK_EVERY_S)
            members = ask()
    return members


def current_members(members: Iterable[Member]) -> list[Member]:
    """Return the members that may get new work. An older peer can join after the work has begun."""
    return [member for member in members if level_of(member) >= LEVEL]
