"""Admission: decides which process keeps a node id when two claim it.

Node ids are stored in data directories, which get copied, restored and mounted twice. The second process may
be legitimate (the peer restarted on another host) or not (the first still runs). The record alone cannot
distinguish the two cases, so these rules apply:

    claim                            verdict
    -------------------------------  ---------------------------------------------------------------------
    same session                     one process; the incarnation decides
    other session, same address      a restart: two processes cannot listen at one address
    other session, other address,    a restart: the old one said so
      the holder has LEFT
    other session, other address     the holder is pinged at its own address (`challenge_pings` times). If it
                                     answers, the claimant gets a `Conflict` and stops; if not, it is admitted

Every peer that receives a claim directly from the claimant makes this check, called the *door*. Once any peer
has admitted a record, it spreads like any other. So the process that loses is the one that asks for admission
while the other still answers.

An unreachable holder (partitioned, or stopped by a debugger) may return as a *zombie*: its id now has an
admitted holder with a greater session. When the zombie learns this from any peer, it contacts the new holder
directly, up to `challenge_pings` times. If the holder replies with a `Conflict`, the zombie stops. Without a
reply the zombie overrides the record, because the new holder may be gone: one peer may have admitted it while
another, which could reach the older process, rejected it. If a rumour were enough, both processes would stop.

Sessions order processes by start time. The shell uses max(persisted + 1, wall clock in ms), so the processes
of one data directory are ordered even if the clock is wrong. A claimant that finds a dead holder with a
greater session raises its own session above it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import inf

from membership.bounds import NodeId
from membership.view import Member, Status


def must_be_challenged(claimant: Member, holder: Member | None) -> bool:
    """Return whether the holder must be pinged before the claim is admitted; see the table above."""
    return (
        holder is not None
        and claimant.session != holder.session
        and claimant.address != holder.address
        and holder.status is not Status.LEFT
    )


@dataclass(frozen=True, slots=True)
class Challenge:
    """A claim to an id that is being checked.

    Attributes:
        claimant, holder: These two records have the same id.
        number: It identifies the pings to the holder.
        pings: This many pings have been sent.
        due_s: At this time the holder is pinged again, or the claimant is admitted.
    """

    claimant: Member
    holder: Member
    number: int
    pings: int
    due_s: float


class IdChallenges:
    """The pending challenges, by id.

    Args:
        challenges_max: While this many are pending, further claims are ignored. Their claimants retry.

    Attributes:
        deadline_s: The next challenge is due at this time. It is infinity if there is none.
    """

    __slots__ = ("_by_node", "_challenges_max", "deadline_s")

    def __init__(self, challenges_max: int) -> None:
        self._challenges_max = challenges_max
        self._by_node: dict[NodeId, Challenge] = {}
        self.deadline_s = inf

    def __len__(self) -> int:
        return len(self._by_node)

    def __contains__(self, node: NodeId) -> bool:
        return node in self._by_node

    def put(self, challenge: Challenge) -> bool:
        """Add or update a challenge; return False if there are too many."""
        node = challenge.claimant.id
        if node not in self._by_node and len(self._by_node) >= self._challenges_max:
            return False
        self._by_node[node] = challenge
        self._note_deadline()
        return True

    def answered(self, number: int) -> Challenge | None:
        """Remove and return the challenge whose ping the holder has answered."""
        for node, challenge in self._by_node.items():
            if challenge.number == number:
                del self._by_node[node]
                self._note_deadline()
                return challenge
        return None

    def pop_due(self, now: float) -> list[Challenge]:
        """Remove and return the challenges that are due, oldest first."""
        due = [challenge for challenge in self._by_node.values() if challenge.due_s <= now]
        for challenge in due:
            del self._by_node[challenge.claimant.id]
        self._note_deadline()
        return due

    def postpone(self, by_s: float) -> None:
        """Shift all deadlines after a process pause or a clock change."""
        for node, challenge in self._by_node.items():
            self._by_node[node] = replace(challenge, due_s=challenge.due_s + by_s)
        self._note_deadline()

    def _note_deadline(self) -> None:
        self.deadline_s = min((challenge.due_s for challenge in self._by_node.values()), default=inf)
