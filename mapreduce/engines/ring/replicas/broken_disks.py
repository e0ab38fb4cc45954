"""The rule for a broken disk: its peer's copies count as an absent peer's (G21).

Theory
------
A disk is *broken* while it cannot be read (`p2p.storage.disk_watch`). One that only refuses writes is merely
*failing*, and its copies count. A peer gossips both under the key `FAILING`, since its record has no room for
another key.

The peer stays a member, so that it can say what is wrong. Whatever counts copies of blocks, of results or of
a running job's outputs does so in `without_broken(view)`. There the peer has left, and it joins again when
its disk answers. Waits, repairs and recomputation therefore need no rules of their own.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from membership.bounds import NodeId
from membership.view import Member, Status, View

FAILING: Final = "failing"  # in a member's meta; its value is the disk's error message
BROKEN: Final = "unreadable: "  # that value begins so if the disk is broken


def why_broken(member: Member) -> str:
    """Return the error of a member's broken disk; "" if it can be read."""
    for name, value in member.meta:
        if name == FAILING and value.startswith(BROKEN):
            return value.removeprefix(BROKEN)
    return ""


def broken_disks(members: Iterable[Member]) -> dict[NodeId, str]:
    """Return {member: error message} for the broken disks in the ring."""
    return {one.id: why for one in members if one.status.in_ring and (why := why_broken(one))}


def without_broken(view: View) -> View:
    """Return the view in which the members with broken disks have left."""
    broken = broken_disks(view)
    if not broken:
        return view
    members = [replace(one, status=Status.LEFT) if one.id in broken else one for one in view]
    return View.of(members, view.version, view.silent.difference(broken))
