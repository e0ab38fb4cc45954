"""The rules by which a ring of two peers survives the loss of either, and why they are safe.

Theory
------
Two peers have no majority once one is lost, and the survivor cannot tell a death from a cut link. It may
continue anyway, because running a job on both sides of a cut does no harm: each result is whole, and the same
bytes if the code is deterministic. A job whose user has asked for one run (`JobPlan.runs_once`) waits
instead. `p2p.jobs.recovery.pairs` applies the rules below.

In a ring of two (`is_ring_of_two`) a job's record is stored by a *pair*: a group of two, in which each change
needs both. The survivor founds a new generation of the register from its own vote, as `ringreduce restart`
would (`p2p.jobs.recovery.restarts`). That record names the partner as `absent`, and such a generation is a
*branch*. A branch is an ordinary register: it has leaders, and grows when other peers join.

=========  ==========================================================  ===========================
vote       event                                                       next
=========  ==========================================================  ===========================
one        a second peer is in the ring of two                         pair, by a new epoch
three      the third member has left gracefully, or is `given_up`      pair, by a new epoch
pair       a third peer joins; the partner drains or lacks all room    three or one, new epoch
pair       the partner is gone, and `obstacle` finds none              branch, by a new generation
pair       the partner is gone, and there is an obstacle               pair: the job waits
pair       the same, for a lock or one run, and the job is cancelled   branch that has ended
none       a chosen id is submitted (`submitting.chosen_ids`)          branch
branch     a task asks for a lock                                      branch: the job is paused
branch     `ringreduce restart`                                        a generation without absent
any        it meets another generation and wins (`on_meeting`)         pair, by a new generation
any        the winner's first record arrives, and `may_replace` it     pair, in that generation
=========  ==========================================================  ===========================

Whether two peers are a pair depends on what became of a third:

- It has left gracefully, or was dropped with `forget-absent`: they are.
- It has died, so it may only be cut off: running jobs need both. New jobs get one keeper, with a warning.
- It died 24 hours ago (`--profile lan`), or before both others restarted: they are a pair for new jobs only.
  Two peers of four or more remember the ring's size over a restart.
- It has a failing disk, less than 32 MiB free, or a closed data port: new jobs get one keeper.

Peers meet by exchanging their `Standing`. The side with the better end wins: COMMITTED, then CANCELLED, then
FAILED, then a job that still runs. Of two running branches the one with more committed tasks wins. A peer
without a vote takes part with its copy of a final record (`p2p.jobs.results.result_records`), if it has one.
If the winning side is itself a pair, only one of its members merges (`_merger`).

Why it is safe
--------------
1. *The survivor has every chosen change.* A majority of two is both, so its vote is the last chosen record or
   is derived from it. No committed task runs again, and an acknowledged submission, cancel or end stays.
2. *A pair stops when a branch begins.* The founder votes only in its new generation, so the pair has no
   majority any more. A vote that is sealed to other peers founds nothing, since the next epoch may be
   running.
3. *A lock never has two holders.* A lock is granted only after the record names a lock group, which in a pair
   both votes then show. Such a vote founds no branch in which the job runs, and a branch names no such group.
   A peer leaves `absent` only in a generation that needs its vote, which it casts by giving up its branch.
4. *Each result is whole.* A merge takes one side's record as it is. The sides number their attempts
   differently (`generation_after`), and a worker drops its attempts when the generation changes. Only the
   founder's worker keeps them, if by point 1 the new record continues all that they are based on.
5. *No end is lost to a worse one.* Elsewhere the later generation wins. A member of a pair or a branch
   instead ignores other generations, except for a record that ends at least as well as its own. It checks
   this when the record arrives, so a cancel that overtakes the meeting counts. Each refusal starts another
   meeting, which the refusing side wins with a better end; there are only three. An end that loses is logged
   in the job. So is a result that loses to other bytes: a record replaces such a result only if it says so
   (`hides_result`).
6. *Three or more peers keep their majority rule.* A pair is formed only in a ring of two, where dead members
   count. A group of three becomes a pair through a death only on an operator's word (`forget-absent`). If
   the ring has grown and the group has not yet, only a member that sees a majority of the ring continues.
   A peer that fell silent before a third joined `was_one_of_two`, however late its death is declared. The
   survivor and the living newcomer are a majority even if it does count.
   A restarted peer has an empty view, so it also counts the voters on its disk (`p2p.files.voters`).
7. *A job that runs once goes on at neither end.* Its vote founds no branch in which it runs, and neither does
   a vote whose plan is unknown. Its chosen id begins no branch (`submitting.chosen_ids`). Without a quorum
   each side only finishes the tasks that it was granted, so those alone may run again.

Not guaranteed: both sides may run any other job's side effects, and report different ends until they meet.

Pure: no clock, no socket.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto
from hashlib import blake2b
from random import Random

from msgspec import Struct

from mapreduce.engines.protocol.generations import LEAST_LEAP
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.packing.specs.bounds import Hex, JobId
from mapreduce.packing.specs.spec import JobPlan
from membership.bounds import Few, MaybeNode, NodeId, UInt
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, Record
from membership.view import Member, Status, View
from p2p.messages.keys import ALONE_META, DISK_META, GIVEN_UP_META
from p2p.messages.roles import Role
from p2p.messages.wire import Kind

REPLACED = "replaced"
"""The kind of event that names the digest of a result or a spec that a merge has dropped."""

_RANK = {JobStatus.RUNNING: 0, JobStatus.FAILED: 1, JobStatus.CANCELLED: 2, JobStatus.COMMITTED: 3}
_SLOT = 2 * LEAST_LEAP
_SLOTS_DRAWN = 16


class Standing(Struct, frozen=True, kw_only=True, array_like=True):
    """A summary of the sender's vote on a job.

    Attributes:
        acceptor: The sender votes under this id.
        group: The sender votes in this group. It is None if the sender has no record of the job.
        ballot: The sender has seen no higher leadership or generation.
        done: So many tasks are committed.
        absent: By the sender's record, these peers may be running the job separately.
        uses_locks: The job is running, and its record names a group that stores its locks.
        is_reply: This message answers a `Standing`, and is not answered in turn.
        result: It is the `result_digest` of the sender's record.
        spec_digest: It is copied from that record.
    """

    job: JobId
    acceptor: AcceptorId
    group: Group | None = None
    ballot: UInt = 0
    status: JobStatus = JobStatus.RUNNING
    done: UInt = 0
    absent: Few[MaybeNode] = ()
    uses_locks: bool = False
    is_reply: bool = False
    result: Hex = ""
    spec_digest: Hex = ""


PAIR_KINDS: tuple[Kind, ...] = (Kind(tag=158, message=Standing, role=Role.PEER),)


# ---- the ring ----------------------------------------------------------------------------------------------


def death_mark(member: Member) -> str:
    """Return a short name for a member's death. If it returns and dies again, its incarnation is higher."""
    return f"{member.id[:8]}@{member.incarnation}"


def given_up(view: View) -> list[Member]:
    """Return the dead members that were lost from a ring of two, or that an operator has declared lost.

    Peers announce them in their meta, so that a replacement makes a ring of two again.
    """
    dead = [member for member in view if member.status is Status.DEAD]
    if not dead:
        return []
    marks = {mark for member in view for mark in dict(member.meta).get(GIVEN_UP_META, "").split()}
    return [member for member in dead if death_mark(member) in marks]


def counted_dead(view: View) -> list[Member]:
    """Return the dead members that may only be cut off: not given up, and not replaced at their address."""
    taken = {member.address for member in view.ring_members}
    lost = given_up(view)
    return [one for one in view if one.status is Status.DEAD and one.address not in taken and one not in lost]


def unseen(view: View, nodes: Collection[NodeId]) -> list[NodeId]:
    """Return the nodes of which this process has not heard since its start."""
    return [node for node in nodes if view.get(node) is None]


def counted_peers(view: View, voters: Collection[NodeId] = ()) -> int:
    """Return the size of the ring, including the dead members that may only be cut off.

    Args:
        voters: They are remembered from before a restart. A single unseen one does not count: it is a partner
            that was replaced, or two peers are a majority of that list and drop it.
    """
    missing = len(unseen(view, voters))
    seen = len({member.address for member in (*view.ring_members, *counted_dead(view))})
    return seen + missing if missing > 1 else seen


def is_ring_of_two(view: View, voters: Collection[NodeId] = ()) -> bool:
    """Whether the ring has at most two peers. A restarted peer may be in the view twice."""
    return len(view.ring_members) <= 3 and counted_peers(view, voters) <= 2


def was_one_of_two(view: View, newcomers: Collection[NodeId], voters: Collection[NodeId] = ()) -> bool:
    """Whether a peer that has just died was lost from a ring of two.

    Args:
        newcomers: They joined after its last message. Those that are alive may be its replacement.
    """
    elders = (one for one in view if one.id not in newcomers or one.status is not Status.ALIVE)
    return is_ring_of_two(View.of(elders), unseen(view, voters))


def forms_pairs(view: View, replicas: int, voters: Collection[NodeId] = ()) -> bool:
    """Whether two peers keep the record of a job with so many replicas."""
    return replicas > 1 and is_ring_of_two(view, voters)


def waits_when_alone(member: Member) -> bool:
    """Whether a peer was started with `--when-alone wait`."""
    return (ALONE_META, "wait") in member.meta


def is_present(acceptor: AcceptorId, view: View) -> bool:
    """Whether an acceptor's peer is in the ring, with the same disk."""
    member = view.get(acceptor.node)
    return member is not None and member.status.in_ring and (DISK_META, acceptor.disk) in member.meta


# ---- parting -----------------------------------------------------------------------------------------------


def obstacle(
    vote: Record,
    record: JobRecord,
    plan: JobPlan | None,
    me: Member,
    view: View,
    voters: Collection[NodeId] = (),
    *,
    cancels: bool = False,
) -> str:
    """Return why a member of a pair must not continue without its partner; "" if it may.

    Args:
        vote: The member has accepted this vote last.
        record: It is the job's record in that vote.
        plan: It is None while the member lacks the job's spec.
        me: It names that member.
        view, voters: They are that member's; see `counted_peers`.
        cancels: The member continues only to cancel the job.
    """
    if vote.sealed and [member.node for member in vote.sealed_to] != [me.id]:
        return "its record was being handed to other peers"
    if not is_ring_of_two(view, voters) and 2 * len(view.ring_members) <= counted_peers(view, voters):
        return "the ring has grown, and most of it is missing"
    if record.status.is_final:
        return ""
    if record.lock_members and not cancels:
        return "a job that uses task.lock does not continue on one of two peers"
    if plan is None and not cancels:
        return "this peer lacks the job's spec"
    if plan is not None and plan.runs_once and not cancels:
        return "a job with --no-resubmit or max_attempts=1 does not continue on one of two peers"
    return "this peer runs with --when-alone wait" if waits_when_alone(me) else ""


def generation_after(highest: int, me: NodeId, other: NodeId, rng: Random) -> int:
    """Return a later generation that differs from every one that the `other` peer may found meanwhile.

    The two use alternate slots. The random part separates branches of different pairs.
    """
    slot = highest // _SLOT + 2 + 2 * rng.randrange(_SLOTS_DRAWN)
    own_parity = 1 if me < other else 0
    if slot % 2 != own_parity:
        slot += 1
    return slot * _SLOT


# ---- meeting -----------------------------------------------------------------------------------------------


class Move(Enum):
    """What a peer does about another's `Standing`."""

    NONE = auto()
    REPLY = auto()  # the other peer has to act
    MERGE = auto()  # found a generation of both peers from our record
    RESEND = auto()  # our generation includes the other peer, which lacks its record
    RETIRE = auto()  # their generation replaces ours and does not include us


def may_replace(own: JobStatus, other: JobStatus) -> bool:
    """Whether a record of a later generation may replace ours."""
    return _RANK[other] >= _RANK[own]


def result_digest(record: JobRecord) -> str:
    """Return a digest of the parts of a job's result; "" unless it is committed."""
    if record.status is not JobStatus.COMMITTED:
        return ""
    parts = [winner.digest for stage in record.stages[-1:] for winner in stage.winners if winner is not None]
    return blake2b(b"".join(parts), digest_size=6).hexdigest()


def hides_result(record: JobRecord, other: str) -> bool:
    """Whether a record would replace the result with the digest `other` by other bytes, without saying so."""
    if not other or result_digest(record) in ("", other):
        return False
    return not any(event.subject == other for event in record.events if event.kind == REPLACED)


def on_meeting(mine: Standing, theirs: Standing, *, hides: bool = False) -> Move:
    """Decide what the peer with standing `mine` does. Of two peers, at most one gets MERGE.

    Args:
        hides: Our record `hides_result` of theirs, so it wins only by a merge.
    """
    me = mine.acceptor
    other = theirs.acceptor
    if mine.group is None:
        return Move.REPLY if me.node in theirs.absent else Move.NONE
    if theirs.group is None:
        return Move.MERGE if other.node in mine.absent else Move.NONE
    lead = mine.group.place.generation - theirs.group.place.generation
    if abs(lead) < LEAST_LEAP:  # a stored record gives its ballot, which is a little above its generation
        return Move.NONE
    if _shields_locks(mine, theirs) or _shields_locks(theirs, mine):
        return Move.NONE
    if _merit(mine, theirs, lead) < _merit(theirs, mine, -lead):
        is_replaced = lead < 0 and me.node not in theirs.absent and me not in theirs.group.members
        return Move.RETIRE if is_replaced else Move.REPLY
    if hides and lead > 0:
        return Move.MERGE if me == next(one for one in mine.group.members if one != other) else Move.NONE
    if lead > 0 and other in mine.group.members:
        return Move.RESEND
    if lead > 0 and other.node not in mine.absent:
        return Move.REPLY
    return Move.MERGE if _merger(mine, theirs) == me else Move.NONE


def _merger(winner: Standing, loser: Standing) -> AcceptorId:
    """Return the peer of the winning side that merges; the other member of a pair is left out.

    If both members merged, two generations could grant locks. If the one that is left out stayed absent, it
    would have to be merged next, and so on for ever.
    """
    assert winner.group is not None
    members = winner.group.members
    # Without absent peers no standings are sent around, so the other member may never hear of the loser.
    if len(members) != 2 or loser.acceptor in members or not (winner.absent or loser.absent):
        return winner.acceptor
    return next((member for member in members if member.node in loser.absent), members[0])


def _shields_locks(one: Standing, branch: Standing) -> bool:
    """Whether a later, running branch must leave a generation alone, since a merge founds the locks anew.

    A generation that needed the branch's own vote has granted none.
    """
    if not one.uses_locks or not branch.absent or branch.status.is_final:
        return False
    assert one.group is not None
    assert branch.group is not None
    return one.group.place < branch.group.place and branch.acceptor not in one.group.members


def _merit(one: Standing, other: Standing, lead: int) -> tuple[int, int, int]:
    # Progress counts only between branches: a generation without absent peers has replaced those before it.
    return _RANK[one.status], one.done if one.absent and other.absent else 0, lead
