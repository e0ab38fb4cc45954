"""Decides from the surviving votes of a job's register whether the job can be restarted.

`p2p.jobs.recovery.restarts` asks every peer for its *vote*, the version of the job's record that it has last
accepted. `find` looks at the answers.

Pure: no clock, no socket.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from msgspec import Struct

from mapreduce.packing.specs.bounds import Hex, JobId
from membership.bounds import Few, MaybeNode, NodeId, UInt
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import NO_BALLOT, Ballot, Group, Record, majority
from p2p.messages.keys import nodes_of
from p2p.messages.roles import Role
from p2p.messages.wire import Kind


class AskVote(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for a peer's vote on a job that is to be restarted, and reserve it against other restarts."""

    number: UInt
    job: JobId


class VoteIs(Struct, frozen=True, kw_only=True, array_like=True):
    """What the sender knows of the job.

    Attributes:
        acceptor: The sender votes under this id.
        busy_with: This other peer is restarting the job already. If it is set, the reply says nothing else.
        group: The sender knows no later group of the job's register.
        accepted, record: They are the sender's vote, if it is a member of the group.
        ballot: The sender has seen no higher leadership.
        keepers: These peers hold the job's record, as its leader said.
        has_ended: The sender was notified of the job's end.
        spec_digest: It is set if the sender has a copy of the job's spec.
        has_final_record: The sender stores the job's chosen final record (`p2p.jobs.results.result_records`).
    """

    number: UInt
    job: JobId
    acceptor: AcceptorId
    busy_with: MaybeNode = NodeId("")
    group: Group | None = None
    accepted: Ballot = NO_BALLOT
    record: Record | None = None
    ballot: UInt = 0
    keepers: Few[MaybeNode] = ()
    has_ended: bool = False
    spec_digest: Hex = ""
    has_final_record: bool = False


VOTE_KINDS: tuple[Kind, ...] = (
    Kind(tag=156, message=AskVote, role=Role.PEER),
    Kind(tag=157, message=VoteIs, role=Role.PEER),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """Why a job is not restarted; see `p2p.messages.restarts.JobRestarted`."""

    reason: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Left:
    """What a job can be restarted from.

    Attributes:
        record: It is the newest surviving record of the job's register, or None if none has survived.
        lost: These keepers of the record do not answer, or have lost their disks.
        highest: No peer knows a higher generation or leadership.
        keepers: So many peers held the job's record.
    """

    record: Record | None
    lost: tuple[NodeId, ...]
    highest: int
    spec_digest: str
    keepers: int


def find(votes: Mapping[NodeId, VoteIs], absent: Sequence[NodeId] = ()) -> Left | Refusal:
    """Look at the answers of all peers on the ring.

    Args:
        absent: The job's locks wait for these peers, although its record has a quorum.
    """
    answers = [votes[node] for node in sorted(votes)]
    busy = next((one.busy_with for one in answers if one.busy_with), None)
    if busy is not None:
        return Refusal(
            reason="busy", text=f"peer {busy} is restarting it: check its status, or try again later"
        )
    groups = [one.group for one in answers if one.group is not None]
    latest = max(groups, key=lambda group: group.place, default=None)
    ballots = [(one.record.place, one.accepted, one.record) for one in answers if one.record is not None]
    record = max(ballots, key=lambda vote: vote[:2], default=(None, None, None))[2]
    digests = [one.spec_digest for one in answers if one.spec_digest]
    if latest is None and not digests:
        return Refusal(reason="unknown", text="no peer knows it")
    here = {one.acceptor for one in answers}
    if latest is not None:
        present = [member for member in latest.members if member in here]
        if len(present) >= majority(latest.members) and not absent:
            how_many = f"{len(present)} of the {len(latest.members)} peers that keep its record are here"
            return Refusal(reason="quorum", text=f"{how_many}, which is a quorum: it needs no restart")
    if any(one.has_final_record for one in answers) and (record is None or not record.terminal):
        return Refusal(reason="ended", text="it has ended, and its record is stored: it needs no restart")
    if any(one.has_ended for one in answers) and (record is None or not record.terminal):
        return Refusal(reason="ended", text="it has ended, and its record is lost: submit it again")
    if not digests:
        return Refusal(reason="spec", text="no peer here has its code and its plan: submit it again")
    return Left(
        record=record,
        lost=(*_lost(latest, answers, here), *absent),
        highest=max([one.ballot for one in answers] + [group.place.generation for group in groups]),
        spec_digest=digests[0],
        keepers=0 if latest is None else len(latest.members),
    )


def _lost(latest: Group | None, answers: Sequence[VoteIs], here: set[AcceptorId]) -> tuple[NodeId, ...]:
    if latest is not None:
        return nodes_of(member for member in latest.members if member not in here)
    # Their disk ids are unknown: the members that are present have lost their disks.
    return tuple(dict.fromkeys(node for one in answers for node in one.keepers))
