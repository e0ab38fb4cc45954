"""The rules by which a job id that a user chose stays one job when the ring is cut.

Theory
------
A generated id is submitted once. A chosen one may be submitted again, to a peer that cannot see the first
submission because peers are *missing*: dead, or known from disk and not seen since the start. Two registers
that began in generation 0 would never be compared, and would grant the same lock tokens. So:

==========================================  =================================================================
the peer that is asked for an unknown id    the job
==========================================  =================================================================
misses no peer outside the job's group      begins in generation 0
sees no majority of three or more peers     is refused
is one of two, and was told to wait         is refused
is one of two, and the job runs once        is refused
is one of two                               begins as a branch (`p2p.jobs.recovery.pair_rules`)
misses others, or once went on without one  begins in a generation that follows from its id and its group
==========================================  =================================================================

Why it is safe
--------------
1. *At most one side grants locks.* Of three or more peers, only one side has a majority. A branch grants none
   until it is merged, and a merge needs the missing peer.
2. *The sides converge.* Registers with different groups have different generations. A branch sends its
   standing until it is merged. Elsewhere the later generation wins, as after `ringreduce restart`.
3. *A repeated birth founds the same register*, since the generation does not depend on the founder.

Not guaranteed: a minority still takes jobs with generated ids, and two peers that have both restarted in a
cut miss no peer. A majority may not know a job whose keepers are all in the minority: nobody else hears of a
queued one. Such a job runs on both sides, with different tokens, until they meet. So does one on two peers
that have each got a new partner, and one that a minority of several peers takes after `forget-absent`.

Pure: no clock, no socket.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import NamedTuple

from mapreduce.engines.protocol.generations import LEAST_LEAP
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.view import Member, Status, View
from p2p.jobs.recovery.pair_rules import counted_peers, generation_after, unseen, waits_when_alone

_LEAPS = range(128, 8_192)  # above every generation in which a branch begins


class Known(NamedTuple):
    """What a peer's disk says of the ring: its `voters` on names, and those it has `parted` from alone."""

    voters: Collection[NodeId] = ()
    parted: Collection[NodeId] = ()


class Beginning(NamedTuple):
    """The generation of a job's first record, and the peers that it names as absent."""

    generation: int = 0
    absent: tuple[NodeId, ...] = ()


def refusal(me: Member, view: View, known: Known, *, runs_once: bool = False) -> str:
    """Return why this peer must not begin a job under a chosen id; "" if it may."""
    missing = _missing(view, known)
    if not missing:
        return ""
    here = len({member.address for member in view.ring_members})
    size = counted_peers(view) + len(unseen(view, known.voters))
    if size > 2 and 2 * here <= size:
        why = f"this peer sees only {here} of {size} peers"
        remedy = "start the others, or run 'ringreduce forget-absent' if they are lost"
    elif here == 1 and waits_when_alone(me):
        why = "this peer is alone and runs with --when-alone wait"
        remedy = "start the other peer"
    elif here == 1 and runs_once:
        why = "this peer is alone and the job has --no-resubmit or max_attempts=1"
        remedy = "start the other peer"
    else:
        return ""
    return f"{why}, so a job with this id may exist elsewhere: {remedy}; or submit it without an id"


def beginning(job: str, members: Sequence[AcceptorId], view: View, known: Known) -> Beginning:
    """Return how the record of a job with a chosen id begins, given its group."""
    nodes = sorted(member.node for member in members)
    missing = tuple(node for node in _missing(view, known) if node not in nodes)
    if not (missing or unseen(view, known.parted)):
        return Beginning()
    rng = Random(f"{job} {' '.join(nodes)}")
    if missing and nodes == [member.id for member in view.ring_members] and len(nodes) == 1:
        return Beginning(generation_after(0, nodes[0], missing[0], rng), missing)
    return Beginning(2 * LEAST_LEAP * rng.choice(_LEAPS))


def _missing(view: View, known: Known) -> list[NodeId]:
    taken = {member.address for member in view.ring_members}
    dead = [one.id for one in view if one.status is Status.DEAD and one.address not in taken]
    return sorted((*dead, *unseen(view, known.voters)))
