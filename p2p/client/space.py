"""Asks all peers what takes their space, and says whether the ring has room for more work.

Asks peers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from mapreduce.engines.ring.replicas.broken_disks import FAILING, why_broken
from mapreduce.engines.ring.replicas.placement import FULL, can_hold, lacks_room
from mapreduce.plan import DEFAULT_REPLICAS
from mapreduce.system.plain_text import size_text
from membership.view import Member, Status
from p2p.client.connection import Client
from p2p.files.absences import wait_s
from p2p.messages.questions import AskMembers, MembersAre

if TYPE_CHECKING:
    from p2p.client.job_client import JobClient
    from p2p.messages.jobs import JobRow


KINDS = ("files", "results", "spare", "free")
MAX_JOBS = 10
PATIENCE_S = 0.3


class PeerSpace(NamedTuple):
    """A peer's bytes of each of `KINDS`. They are missing if it is away, silent, or of an earlier release."""

    member: Member
    sizes: dict[str, int]
    has_answered: bool


def space_of(client: Client, members: Sequence[Member], *, is_hasty: bool = False) -> list[PeerSpace]:
    """Ask each member. With `is_hasty`, a silent one costs little time, as a probe needs it."""
    present = [member for member in members if member.status.in_ring]
    questions = [(member.address, AskMembers(number=0)) for member in present]
    answers = client.gather(questions, MembersAre, (lambda _: PATIENCE_S) if is_hasty else None)
    counters = {answer.me: answer.counters for answer in answers if answer is not None}
    taken = {member.address for member in present}
    absent = [one for one in members if _may_return(one) and one.address not in taken]
    peers = []
    for member in sorted([*present, *absent], key=lambda member: member.address):
        told = counters.get(member.id, {})
        sizes = {kind: told[f"{kind}_bytes"] for kind in KINDS if f"{kind}_bytes" in told}
        peers.append(PeerSpace(member, sizes, member.id in counters))
    return peers


def _may_return(member: Member) -> bool:
    is_stopped = member.status is Status.LEFT and wait_s(member) > 0
    return is_stopped or member.status is Status.DEAD


def largest_jobs(client: JobClient, peers: Sequence[PeerSpace]) -> list[tuple[JobRow, int]]:
    """Return the largest jobs that are not spare, each with the bytes of all its copies."""
    from p2p.messages.jobs import AskLargest, LargestAre  # `health` starts faster without

    sizes: Counter[str] = Counter()
    questions = [(peer.member.address, AskLargest(number=0)) for peer in peers if peer.sizes]
    for answer in filter(None, client.gather(questions, LargestAre)):
        sizes.update(dict(answer.jobs))
    rows = {row.job: row for row in client.jobs().jobs} if sizes else {}
    largest = []
    for job, size_bytes in sizes.most_common(MAX_JOBS):
        if job in rows:
            largest.append((rows[job], size_bytes))
        else:  # it is too old for the list, or a refused submission that never became a job
            largest += [(row, size_bytes) for row in client.jobs(job).jobs if row.state.is_final]
    return largest


def shortage(members: Sequence[Member]) -> str:
    """Say what full or failing disks mean for new work; "" if enough peers have room."""
    holders = sum(map(can_hold, members))
    if holders >= DEFAULT_REPLICAS or not any(one.status.in_ring and lacks_room(one) for one in members):
        return ""
    if holders:
        return "only one peer has room, so new files and results get a single copy"
    return "no peer has room, so the ring refuses files, and all but small jobs fail"


def room_warnings(members: Sequence[Member]) -> list[str]:
    """Name the peers whose disks are full, or fail their writes."""
    lines = []
    for member in members:
        marks = dict(member.meta) if member.status.in_ring and not why_broken(member) else {}
        if FAILING in marks:
            lines.append(f"peer {member.id} cannot write to its disk ({marks[FAILING]}): check that disk")
        elif FULL in marks:
            lines.append(
                f"peer {member.id} has a nearly full disk: 'ringreduce df' shows what takes the space"
            )
    return lines


def what_to_free(peers: Sequence[PeerSpace]) -> str:
    """Say what takes the space of the full peers, and how to free it."""
    full = [peer.sizes for peer in peers if peer.sizes and lacks_room(peer.member)]
    if not full:
        return "see 'ringreduce df'"
    files, results = (size_text(sum(sizes[kind] for sizes in full)) for kind in ("files", "results"))
    return (
        f"full peers hold {files} of files ('ringreduce ls', then 'rm NAME') and {results} of results "
        "('ringreduce df', then 'rm ID' or 'cancel ID'); or free other space there, or raise --max-disk"
    )
