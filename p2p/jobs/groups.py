"""Chooses the record keepers of a job, and replaces them as peers join, die and leave.

Theory
------
Once a second, a job's leader checks the groups of the job's record and of its locks. It replaces members that
are dead or draining (`mapreduce.engines.ring.replicas.placement.DRAINING`). Draining members vote until the
next group is settled, so any number of them may leave at once. A silent member
(`membership.view.View.silent`) is replaced without delay: a change of group is safe whether the member lives
or not.

=============================  =======================================================================
the leader                     seals the epoch for the remaining members (`next_members`), and tells
                               the leavers that they are not needed any more, once a second
a peer that leaves             stays as long as it is a member of a group that the leader will replace
                               (`is_needed`), but no longer than a peer may drain; the leader, too
=============================  =======================================================================

A full peer is a keeper like any other, until its disk has hardly room for specs and votes (`keepers_ring`).

A leaving peer also stays while a member of its group is suspected or has just been declared dead.
The record of a job that has ended is copied like its parts (`p2p.jobs.results.result_replicator`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from mapreduce.engines.ring.replicas.placement import can_work, keepers_ring
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, majority, next_group
from membership.view import Member, Status, View
from p2p.core.context import Context
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.recovery.pair_rules import (
    counted_dead,
    counted_peers,
    forms_pairs,
    given_up,
    is_present,
    unseen,
    waits_when_alone,
)
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.messages.keys import DISK_META

# The time for a peer's draining status to reach all members.
NEWS_S = 1.5
# A leaving peer still counts on a keeper for this long after its death: a slow disk can look like one.
DOUBT_S = 10.0


def acceptor_of(member: Member) -> AcceptorId | None:
    """Return the acceptor that a member runs, None if it names no disk."""
    disk = dict(member.meta).get(DISK_META)
    return AcceptorId(member.id, disk) if disk else None


def acceptors(job: str, view: View, keepers: Collection[AcceptorId] = ()) -> list[AcceptorId]:
    """Return the acceptors that are here: `keepers` first, then the job's owners, spread over the zones."""
    ring = keepers_ring(view)
    if not len(ring):
        return []
    by_id = {member.id: member for member in view.ring_members}
    owners = ring.owners(f"job/{job}", len(ring))
    found = {node: one for node in owners if node in by_id and (one := acceptor_of(by_id[node]))}
    staying = [node for node in found if found[node] in keepers]
    return [found[node] for node in staying + ring.apart(found, staying)]


def first_group(
    job: str, replicas: int, view: View, willing: set[NodeId], voters: Collection[NodeId] = ()
) -> tuple[AcceptorId, ...]:
    """Return the first 2R-1 willing owners of the job's key, or the largest odd number there is.

    In a ring of two it is both peers (`p2p.jobs.recovery.pair_rules`).
    """
    found = [acceptor for acceptor in acceptors(job, view) if acceptor.node in willing]
    if len(found) == 2 and forms_pairs(view, replicas, voters):
        return tuple(found)
    count = min(2 * replicas - 1, len(found))
    return tuple(found[: count - (count + 1) % 2])


def next_members(
    job: str, group: Group, replicas: int, view: View, voters: Collection[NodeId] = ()
) -> tuple[AcceptorId, ...] | None:
    """Return the next group for one of a job's registers; None to keep the current one."""
    alive = acceptors(job, view, group.members)
    chosen = next_group(group.members, alive, 2 * replicas - 1)
    is_pair = len(alive) == 2 and forms_pairs(view, replicas, voters)
    if chosen is None and is_pair and not _misses_one(group, view):
        chosen = tuple(alive)
    is_whole_pair = len(group.members) == 2 and all(is_present(member, view) for member in group.members)
    if is_whole_pair and len(alive) == 1:
        chosen = tuple(alive)  # the other has hardly room for votes, and the pair would stop with them
    if chosen is None and _would_lose_its_quorum(group, alive, view):
        # Too few are left for a group that survives a loss.  One that does not is better than none.
        staying = [member for member in group.members if member in alive]
        available = staying + [acceptor for acceptor in alive if acceptor not in staying]
        chosen = tuple(available[: len(available) - (len(available) + 1) % 2])
    return chosen if chosen and set(chosen) != set(group.members) else None


def _misses_one(group: Group, view: View) -> bool:
    """Whether a member is unknown, or dead and not given up, and so may only be cut off."""
    members = [view.get(member.node) for member in group.members]
    lost = given_up(view)
    return any(one is None or (one.status is Status.DEAD and one not in lost) for one in members)


def shortfall(
    members: Sequence[AcceptorId], replicas: int, view: View, voters: Collection[NodeId] = ()
) -> str:
    """Return a warning if a job with this group survives fewer losses than its replicas promise, else ""."""
    if len(members) >= 2 * replicas - 1:
        return ""
    if len(members) == 2:
        waiting = [member.address for member in view.ring_members if waits_when_alone(member)]
        if not waiting:
            return ""
        return f"the job waits if the other peer is lost: {' and '.join(waiting)} run with --when-alone wait"
    if len(members) > 2:
        return (
            f"{len(members)} peers keep the job's record, so it survives the loss of {len(members) // 2}"
            f" at once; surviving {replicas - 1} takes {2 * replicas - 1} peers"
        )
    down = ", ".join([*(member.address for member in counted_dead(view)), *unseen(view, voters)])
    if len(view.ring_members) == 2 and down:
        remedy = f"start the peers that are down ({down}), or run 'ringreduce forget-absent' if they are lost"
    else:
        remedy = f"too few of the ring's {counted_peers(view, voters)} peers are available"
    return f"no other peer can take over the job, so it waits if peer {members[0].node} is lost: {remedy}"


def _would_lose_its_quorum(group: Group, alive: list[AcceptorId], view: View) -> bool:
    """Whether the group loses its majority when its draining members have left."""
    leaving = _leavers(view).intersection(member.node for member in group.members)
    return bool(leaving) and len(set(group.members).intersection(alive)) < majority(group.members)


def _leavers(view: View) -> set[NodeId]:
    return {member.id for member in view.ring_members if not can_work(member)}


def tell_leavers(context: Context, registers: JobRegisters, key: str) -> None:
    """Let peers that are about to leave know that the register goes on without them.

    For a restarted job all peers are notified, because a keeper of an earlier generation, whose epoch was
    never sealed, may have returned (`p2p.jobs.recovery.restarts`).
    """
    group = registers.group(key)
    if group is not None and group.settled:
        told = _leavers(context.view) if not group.place.generation else context.member_ids()
        for node in sorted(told.difference(member.node for member in group.members)):
            context.send(node, group)


def is_needed(
    context: Context,
    table: JobTable,
    registers: JobRegisters,
    lifetimes: JobLifetimes,
    drained_s: float,
    now: float,
) -> bool:
    """Whether a running job's register still needs this peer, which is about to leave.

    Args:
        lifetimes: It says which jobs are over.
        drained_s: This peer announced this long ago that it is leaving.
    """
    in_doubt = {member.id for member in context.view if _is_in_doubt(context, member, now)}
    here = {member.id for member in context.view.alive}
    for key in registers.acceptor:
        vote = registers.acceptor.get(key)
        if vote is None or vote.record.terminal or registers.me not in vote.record.members:
            continue
        job = key.rpartition("/")[2]
        if lifetimes.is_over(job) or table.is_gone(job):
            continue
        members = vote.record.members
        if any(member.node in in_doubt for member in members):
            return True  # which group can follow is not known yet
        if sum(member.node in here for member in members) < majority(members):
            continue  # then nobody can replace the group, however long this peer waits
        # Others may have begun to leave at the same moment; without them too few stay.
        if drained_s < NEWS_S:
            return True
        plan = table.plan(job)
        replicas = plan.replicas if plan is not None else (len(members) + 1) // 2
        group = Group(key=key, place=vote.place, members=members)
        if next_members(job, group, replicas, context.view, context.absent_voters()) is not None:
            return True
    return False


def _is_in_doubt(context: Context, member: Member, now: float) -> bool:
    if member.status is Status.DEAD:
        return any(now - entry.at_s < DOUBT_S for entry in context.swim.why(member.id)[-1:])
    return member.status is Status.SUSPECT
