"""The leader's state for each worker of a job: capacity, granted attempts and responsiveness.

A worker's capacity (*room*) is a credit that only the worker knows. Each `Claim` states it in full, with the
number of the last grant seen. Later grants are in flight and are subtracted. The credit thus stays correct if
messages are lost, delayed or duplicated, and a lost grant ties up capacity only until the next claim.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from mapreduce.engines.protocol.messages import Claim
from mapreduce.engines.protocol.record import JobRecord
from membership.bounds import NodeId
from membership.view import Status, View


@dataclass(slots=True)
class PeerState:
    """One worker.

    Attributes:
        pace: It is 0 for a worker of usual speed, and higher for a slower one; see
            `mapreduce.engines.ring.leader.paces`.
        link_bytes_per_s: The worker stated this speed in its last claim.
        awaits_input: By the worker's last report, some attempt has a slot and waits for blocks.
        session: It identifies the worker's process. It is 0 until the worker sends a message or membership
            reports a restart.
        room: The worker's last claim asked for this many tasks.
        idle: It counts the slots that were free at the last claim, less the tasks granted since.
        wants_any: The worker has claimed all of its own tasks, and now takes those of others.
        waiting_claim: The leader could not answer this claim yet. Only the latest one is stored.
        grants: The last grant to this worker had this number.
        attempts: The keys are the numbers of the attempts that the worker holds, the oldest first.
        knows_inventory: The worker has listed all of the job's outputs that it stores.
        asked_at: The leader last asked for that list at this time.
        revoked_at: The leader last revoked queued tasks from this worker at this time.
        is_stuck: The worker is silent, or it holds tasks of the stage but runs none, because another job has
            its slots.
        waits_behind: By the worker's last report, these jobs have its slots.
        is_left_out: A rule of `mapreduce.engines.ring.replicas.eligibility` excludes the worker from the job.
    """

    node: NodeId
    slots: int = 1
    pace: float = 0.0
    link_bytes_per_s: int = 0
    awaits_input: bool = False
    session: int = 0
    room: int = 0
    idle: int = 0
    wants_any: bool = False
    waiting_claim: Claim | None = None
    grants: int = 0
    attempts: dict[int, None] = field(default_factory=dict)
    knows_inventory: bool = False
    asked_at: float = -1e18
    revoked_at: float = -1e18
    is_stuck: bool = False
    waits_behind: tuple[str, ...] = ()
    is_left_out: bool = False
    _unseen: deque[tuple[int, int]] = field(default_factory=deque)

    def claimed(self, claim: Claim) -> None:
        """Take note of a claim."""
        self.room = claim.room
        self.link_bytes_per_s = claim.link_bytes_per_s
        self.wants_any = not claim.tasks
        self.grants = max(self.grants, claim.seen)  # our count begins anew after we have taken it for dead
        while self._unseen and self._unseen[0][0] <= claim.seen:
            self._unseen.popleft()
        self.idle = max(0, claim.idle - sum(count for _, count in self._unseen))

    def granted(self, count: int) -> int:
        """Count a grant of so many tasks; return its number."""
        self.grants += 1
        self._unseen.append((self.grants, count))
        self.idle = max(0, self.idle - count)
        return self.grants

    @property
    def room_left(self) -> int:
        """How many more tasks may be granted."""
        return self.room - sum(count for _, count in self._unseen)

    def begin_stage(self) -> None:
        """Reset the room, which is claimed again in each stage."""
        self.room = self.idle = 0
        self.wants_any = self.is_stuck = self.awaits_input = False
        self.waiting_claim = None
        self._unseen.clear()
        self.attempts.clear()

    def begin_session(self, session: int) -> None:
        """Reset the state after the worker has restarted."""
        self.begin_stage()
        self.session = session
        self.grants = 0
        self.knows_inventory = False
        self.asked_at = -1e18


class PeerStates:
    """The state of all current workers, by id. They begin with these `paces`."""

    def __init__(self, paces: Iterable[tuple[NodeId, float]] = ()) -> None:
        self._paces = dict(paces)
        self._peers: dict[NodeId, PeerState] = {}

    def __iter__(self) -> Iterator[PeerState]:
        return iter(self._peers.values())

    def get(self, node: NodeId) -> PeerState | None:
        """Return a current worker's state."""
        return self._peers.get(node)

    def session(self, node: NodeId, view: View) -> int:
        """Return a node's latest known session, from its own messages or from membership; 0 for none."""
        return max(one.session if one is not None else 0 for one in (self.get(node), view.get(node)))

    def follow(self, view: View) -> tuple[list[PeerState], list[PeerState]]:
        """Match the states to the current members; return (joined, gone), each in order of id."""
        here = {member.id: member.slots for member in view.ring_members}
        gone = [self._peers.pop(node) for node in sorted(self._peers.keys() - here.keys())]
        joined = [PeerState(one, here[one], self._paces.get(one, 0.0)) for one in here if not self.get(one)]
        self._peers |= {peer.node: peer for peer in joined}
        return joined, gone


def unlogged_deaths(record: JobRecord, view: View) -> list[NodeId]:
    """Return the nodes that died before this leader took over and were not reported, in order of id.

    Only nodes named in the record matter to the job. This includes deaths that the previous leader saw but
    had not yet written.
    """
    told = {event.node for event in record.events if event.kind == "lost"}
    named = {*record.nodes, record.leader} - told
    dead = {member.id for member in view.members if member.status is Status.DEAD}
    return sorted(named & dead)
