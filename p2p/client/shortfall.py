"""Puts what a ring lacks into words, for every command and page that shows it.

The texts call peers by their ids, which `mapreduce.system.peer_names.named` replaces for people.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from mapreduce.engines.ring.replicas.broken_disks import broken_disks, why_broken
from mapreduce.system.plain_text import counted, left_text, some_of
from p2p.messages.keys import NAMES_LOST, NAMES_META
from p2p.messages.shortfall import lost_names_text
from p2p.reasons import Condition

if TYPE_CHECKING:
    from membership.view import Member
    from p2p.messages.jobs import JobView
    from p2p.messages.questions import MembersAre
    from p2p.messages.shortfall import FileCounts, Shortfall


PEERS_IN_SUMMARY = 4
NO_MAJORITY = "the ring has no majority: it cannot store or remove files, and may refuse to read them"
LOST_FILES_ADVICE = (
    "start the peers that hold the copies, or use 'put --force' or 'rm' if their disks are lost"
)
FORGET_ADVICE = (
    "start the absent peers. Only if they are lost for good, run 'ringreduce forget-absent' with a key of"
    " role peer. It ends the wait for them, and gives up the work and file changes that only they have, so a"
    " job whose input is lost fails. If they do return, a job may run twice and removed files may reappear"
)


def disk_warnings(members: Iterable[Member]) -> list[str]:
    """Name the peers whose disks cannot be read."""
    return [
        f"peer {node} cannot read its disk ({why}), so its copies do not count: mount the disk again, or"
        " stop the peer and replace the disk"
        for node, why in broken_disks(members).items()
    ]


def ring_warnings(answer: MembersAre) -> list[str]:
    """Say what the ring lacks, how long its repairs wait, and how to end the wait."""
    broken = broken_disks(answer.members)
    lines = [*disk_warnings(answer.members), *_facts(answer.shortfall), *_last_disk_errors(answer)]
    here = (member for member in answer.members if member.status.in_ring)
    lines += [lost_names_text(member.id) for member in here if (NAMES_META, NAMES_LOST) in member.meta]
    files = answer.shortfall.files
    # With all peers here, this is a repair under way, or a ring with fewer peers than copies.
    if (
        (answer.shortfall.absent or broken)
        and files is not None
        and files.under_replicated > files.unreadable
    ):
        lines.append(
            f"too few copies of {counted(files.under_replicated - files.unreadable, 'readable file')}"
        )
    if answer.awaited:
        absent = " and ".join(f"peer {node}" for node in sorted(answer.awaited))
        event = "the disk" if answer.awaited.keys() <= broken.keys() else "a restart"
        lines.append(
            f"files and results lack their copies on {absent}: the ring waits for {event} before it"
            f" replaces them ({left_text(max(answer.awaited.values()))})"
        )
    if answer.shortfall.absent or answer.awaited.keys() - broken.keys():
        lines.append(FORGET_ADVICE)
    return lines


def _last_disk_errors(answer: MembersAre) -> Iterator[str]:
    """A peer stops at its next write to a hung disk, but the ring remembers what it has reported."""
    absent = {peer.node for peer in answer.shortfall.absent}
    for member in answer.members:
        if member.id in absent and not member.status.in_ring and (why := why_broken(member)):
            yield f"peer {member.id} could not read its disk when it was last heard ({why}): check that disk"


def job_warnings(view: JobView) -> list[str]:
    """Say what the ring lacks while a job waits, and how to end the wait."""
    if view.shortfall is None:
        return []
    lines = list(_facts(view.shortfall))
    # An absent peer need not be why a job waits. One that lacks data or its quorum names its own remedy.
    if (
        view.shortfall.absent
        and view.shortfall.lacks_majority
        and view.condition is not Condition.QUORUM_LOST
    ):
        lines.append(FORGET_ADVICE)
    return lines


def summary(shortfall: Shortfall | None) -> str:
    """Say it in a few words, for a progress line."""
    if shortfall is None:
        return ""
    facts = []
    if shortfall.absent:
        facts.append(f"absent: {some_of([peer.node[:8] for peer in shortfall.absent], PEERS_IN_SUMMARY)}")
    if shortfall.lacks_majority:
        facts.append("no majority")
    if shortfall.files is not None and shortfall.files.unreadable:
        facts.append(counted(shortfall.files.unreadable, "unreadable file"))
    return "; ".join(facts)


def shortfall_fields(shortfall: Shortfall | None) -> dict[str, Any]:
    """Return the fields for JSON output. There are none while the ring lacks nothing."""
    if shortfall is None or not summary(shortfall):
        return {}
    files = shortfall.files
    return {
        "absent": [
            {"id": peer.node, "address": peer.address, "host": peer.host} for peer in shortfall.absent
        ],
        "has_majority": not shortfall.lacks_majority,
        "unreadable_files": None if files is None else files.unreadable,
        "under_replicated_files": None if files is None else files.under_replicated,
    }


def _facts(shortfall: Shortfall) -> Iterator[str]:
    if shortfall.absent:
        peers = [f"{peer.node} ({peer.address})" if peer.address else peer.node for peer in shortfall.absent]
        yield f"{counted(len(peers), 'absent peer')}: {some_of(peers)}"
    if shortfall.lacks_majority:
        yield NO_MAJORITY
    if shortfall.files is not None and shortfall.files.unreadable:
        yield _unreadable(shortfall.files)


def _unreadable(files: FileCounts) -> str:
    names = ", ".join(files.examples)
    if files.unreadable > len(files.examples):
        names += f" and {files.unreadable - len(files.examples):,} more"
    return f"{counted(files.unreadable, 'file')} cannot be read ({names}): {LOST_FILES_ADVICE}"
