"""A peer's records of all other members, and how updates are applied to them.

Every update passes through here: rumours, state exchanges, our own failed probes and expired suspicions.
`view.supersedes` decides whether an update is new. If it is, then in this order:

1. the record replaces the old one, and the probe roster is updated;
2. a suspicion begins or ends;
3. the change is added to the history (`why`), and events are announced;
4. the update is queued for gossip.

Dead and departed members stay in the table for `reap_after_s`, so that one that is really alive can learn of
its status and refute it. After that only a tombstone remains: the last record, which blocks resurrection by
stale rumours and provides an address to retry.

An accusation against an unknown node is still stored and gossiped. In addition, a peer that contacts us is
sent any accusation against it (see `outgoing`). Together these rules ensure that an accusation reaches its
subject after a mass restart (hashicorp/memberlist issue 311).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, replace
from heapq import heappop, heappush
from itertools import chain, islice
from math import inf, log

from msgspec import structs

from membership.bounds import NodeId
from membership.probing.roster import Roster
from membership.swim.awareness import Awareness
from membership.swim.config import SwimConfig
from membership.swim.effects import (
    Announce,
    Effect,
    Event,
    MemberDied,
    MemberJoined,
    MemberLeft,
    MemberRefuted,
    MemberReturned,
    MemberSuspected,
    MemberUpdated,
)
from membership.swim.gossip import GossipQueue, transmissions_max
from membership.swim.history import Cause, History, WhyEntry
from membership.swim.messages import Rumour
from membership.swim.table import Members, MemberTable
from membership.view import Member, Status, supersedes


def events_of(before: Member | None, after: Member, by: tuple[NodeId, ...]) -> list[Event]:
    """Return the events to announce when one record replaces another.

    Args:
        before: It is the old record or tombstone, or None for an unknown node.
        by: The update originates from these nodes.
    """
    events: list[Event] = []
    if after.status.in_ring:
        if before is None:
            events.append(MemberJoined(after))
        elif not before.status.in_ring:
            events.append(MemberReturned(after, before.status))
        elif before.description != after.description:
            events.append(MemberUpdated(after, before))
    was = None if before is None else before.status
    if after.status is Status.ALIVE and was is Status.SUSPECT:
        events.append(MemberRefuted(after))
    elif after.status is Status.SUSPECT:
        events.append(MemberSuspected(after, by))
    elif after.status is Status.DEAD and was is not Status.DEAD:
        events.append(MemberDied(after, by))
    elif after.status is Status.LEFT and was is not Status.LEFT:
        events.append(MemberLeft(after))
    return events


_CAUSES: dict[type[Event], Cause] = {
    MemberJoined: Cause.JOINED,
    MemberReturned: Cause.RETURNED,
    MemberUpdated: Cause.UPDATED,
    MemberRefuted: Cause.REFUTED,
    MemberSuspected: Cause.ACCUSED,
    MemberDied: Cause.DECLARED_DEAD,
    MemberLeft: Cause.LEFT,
}


class Beliefs:
    """The member table and the state derived from it.

    Args:
        me: Our own record is in the table, but never in the roster or in the updates handled here.
        awareness: Our own health score stretches the suspicions that we begin.
        base: These members are known at the start.

    Attributes:
        tombstones: They are the last records of reaped members and of dead nodes that we never saw alive. The
            oldest is first.
        reap_at: No member has to be reaped before this time.
    """

    def __init__(self, *, me: Member, config: SwimConfig, awareness: Awareness, base: MemberTable) -> None:
        self.me = me
        self._config = config
        self._awareness = awareness
        self._base = base
        self.members = Members(base)
        self.roster = Roster(base.ids, base.position)
        for node in (me.id, *base.not_in_ring):
            self.roster.remove(node)
        if base.by_id.get(me.id) != me:
            self.members.put(me)
        self.queue = GossipQueue()
        self.suspicions = Suspicions()
        self.history = History(config.history_max)
        self.tombstones: dict[NodeId, Member] = {}
        self._departed: dict[NodeId, float] = {}  # in the table but not in the ring -> since when
        self._recently_dead: deque[tuple[float, NodeId]] = deque()
        self.reap_at = inf

    def start(self, now: float) -> None:
        """Start the timers of the suspect and dead members known at start."""
        for node in self._base.not_in_ring:
            self._departed[node] = now
            self.reap_at = now + self._config.reap_after_s
        for node in self._base.suspects:
            self._suspect(node, (self.me.id,), now)

    # Our own record.

    def become(self, me: Member) -> None:
        """Replace our own record and gossip it."""
        self.me = me
        self.members.put(me)
        self.queue.put(Rumour(member=me))

    def repeat(self, member: Member) -> None:
        """Gossip a member's record again, unless it is already queued."""
        if member.id not in self.queue:
            self.queue.put(self.rumour_about(member))

    # Queries.

    def known(self, node: NodeId) -> Member | None:
        """Return a node's last record, which may be a tombstone."""
        return self.members.get(node) or self.tombstones.get(node)

    def is_alive(self, node: NodeId) -> bool:
        """Return whether a node is a member with status ALIVE."""
        member = self.members.get(node)
        return member is not None and member.status is Status.ALIVE

    def rumour_about(self, member: Member) -> Rumour:
        """Return the rumour about a member, with its accusers."""
        suspicion = self.suspicions.get(member.id)
        return Rumour(member=member, accusers=() if suspicion is None else suspicion.accusers)

    @property
    def transmissions(self) -> int:
        """How often each rumour is sent, in a cluster of this size."""
        return transmissions_max(self._config.retransmit_mult, len(self.roster) + 1)

    def recently_dead(self, now: float) -> deque[tuple[float, NodeId]]:
        """Return the nodes that died within `gossip_to_dead_s`, with the time; some may have returned."""
        while self._recently_dead and self._recently_dead[0][0] <= now - self._config.gossip_to_dead_s:
            self._recently_dead.popleft()
        return self._recently_dead

    def lost(self) -> int:
        """Return the number of remembered dead nodes, which are candidates for reconnection."""
        return len(self._departed) + len(self.tombstones)

    def lost_one(self, position: int) -> Member | None:
        """Return the node at an index below `lost`; None if it left gracefully and needs no retry."""
        member = self.known(next(islice(chain(self._departed, self.tombstones), position, None)))
        return member if member is not None and member.status is Status.DEAD else None

    # Updates.

    def hear(self, new: Member, accusers: tuple[NodeId, ...], now: float, out: list[Effect]) -> None:
        """Apply a record of another node, from any source."""
        listed = self.members.get(new.id)
        if listed is new and new.status is not Status.SUSPECT:
            return  # simulations share records; a suspect may still have new accusers
        known = listed if listed is not None else self.tombstones.get(new.id)
        if known is not None and not supersedes(new, known):
            if known.incarnation == new.incarnation and known.status is new.status is Status.SUSPECT:
                self._confirm(known, accusers, now)
        elif listed is None and not new.status.in_ring:
            # An unknown node: keep its incarnation and gossip the record, since it may be alive.
            self._lay_tombstone(new)
            self.queue.put(Rumour(member=new, accusers=self._bounded(accusers)))
        elif listed is not None or len(self.members) < self._config.members_max:
            self._believe(known, new, accusers, now, out)

    def hear_in_state(self, new: Member, sender: NodeId, now: float, out: list[Effect]) -> None:
        """Apply a record from a state exchange, treating a death as a suspicion.

        When a partition heals, each side considers the other dead. Accepting those deaths would empty both
        rings until all members had refuted them. A suspicion gives them time to refute, as in memberlist.
        """
        listed = self.members.get(new.id)
        if listed is new:
            return
        accusers: tuple[NodeId, ...] = ()
        if listed is None and not new.status.in_ring:
            # Stored but not gossiped: a state contains a whole day's deaths, which are old.
            if supersedes(new, self.tombstones.get(new.id)):
                self._lay_tombstone(new)
            return
        if listed is not None and listed.status.in_ring and new.status is Status.DEAD:
            new, accusers = structs.replace(new, status=Status.SUSPECT), (sender,)
        self.hear(new, accusers, now, out)

    def accuse(self, node: NodeId, now: float, out: list[Effect], *, refused: bool = False) -> None:
        """Our own probe of a node failed: suspect it, or confirm the suspicion.

        If its host refused us, the suspicion ends early.
        """
        member = self.members.get(node)
        if member is not None and member.status is Status.ALIVE:
            suspect = structs.replace(member, status=Status.SUSPECT)
            cause = Cause.REFUSED if refused else Cause.PROBE_FAILED
            self._believe(member, suspect, (self.me.id,), now, out, cause=cause)
        elif member is not None and member.status is Status.SUSPECT:
            self._confirm(member, (self.me.id,), now)
        suspicion = self.suspicions.get(node)
        if refused and suspicion is not None:
            limit_s = self._awareness.scale(self._config.refused_suspicion_s(len(self.roster) + 1))
            latest_s = min(suspicion.latest_s, now + limit_s)
            self.suspicions.put(node, replace(suspicion, latest_s=latest_s))

    def bury_due(self, now: float, out: list[Effect]) -> None:
        """Declare dead the suspects that did not refute in time."""
        for node, suspicion in self.suspicions.pop_due(now):
            member = self.members.get(node)
            if member is not None:
                dead = structs.replace(member, status=Status.DEAD)
                self._believe(member, dead, suspicion.accusers, now, out, cause=Cause.TIMED_OUT)

    def note_silent(self, now: float) -> float:
        """Update `View.silent`; return when the next suspect will count as silent."""
        if not self.suspicions and not self.members.silent:
            return inf
        patience_s = self._awareness.scale(self._config.silent_s)
        due = {node: at + patience_s for node, at in self.suspicions.starts().items()}
        silent = frozenset(node for node, at in due.items() if at <= now)
        if silent != self.members.silent:
            self.members.version += 1
        self.members.silent = silent
        return min((at for at in due.values() if at > now), default=inf)

    def reap_due(self, now: float) -> None:
        """Replace members that have been dead or departed long enough with tombstones."""
        while self._departed:
            node, since = next(iter(self._departed.items()))
            self.reap_at = since + self._config.reap_after_s
            if self.reap_at > now:
                return
            del self._departed[node]
            member = self.members.get(node)
            if member is not None:
                self.members.remove(node)
                self._lay_tombstone(member)
            self.queue.drop(node)
            self.history.forget(node)
        self.reap_at = inf

    # Consequences of an update.

    def _believe(
        self,
        before: Member | None,
        new: Member,
        accusers: tuple[NodeId, ...],
        now: float,
        out: list[Effect],
        cause: Cause | None = None,
    ) -> None:
        node = new.id
        self.members.put(new)
        self.tombstones.pop(node, None)
        if new.status.in_ring:
            self.roster.add(node)
            self._departed.pop(node, None)
        else:
            self.roster.remove(node)
            self._departed.setdefault(node, now)
            self.reap_at = min(self.reap_at, now + self._config.reap_after_s)
            if new.status is Status.DEAD:
                self._recently_dead.append((now, node))
        self.suspicions.drop(node)
        if new.status is Status.SUSPECT:
            self._suspect(node, accusers, now)
        for event in events_of(before, new, accusers):
            by = accusers if new.status is Status.SUSPECT or new.status is Status.DEAD else (node,)
            self.write(new, cause or _CAUSES[type(event)], by, now)
            out.append(Announce(event))
        bounded = self._bounded(accusers) if new.status is not Status.ALIVE else ()
        self.queue.put(Rumour(member=new, accusers=bounded))

    def _suspect(self, node: NodeId, accusers: tuple[NodeId, ...], now: float) -> None:
        members = len(self.roster) + 1
        min_s = self._config.suspicion_min_s(members)
        suspicion = Suspicion(
            accusers=self._bounded(accusers),
            started_s=now,
            # Neither the suspect nor the first accuser confirms: in a small cluster few are left.
            expected=max(0, min(self._config.suspicion_confirmations, members - 2)),
            min_s=min_s,
            # Poor local health extends the suspicion only while it is unconfirmed.
            max_s=self._awareness.scale(min_s * self._config.suspicion_max_mult),
        )
        self.suspicions.put(node, suspicion)

    def _confirm(self, member: Member, accusers: tuple[NodeId, ...], now: float) -> None:
        suspicion = self.suspicions.get(member.id)
        if suspicion is None:
            return
        confirmed = suspicion.confirm(accusers, self._config.suspicion_confirmations + 1)
        if confirmed is not suspicion:
            self.suspicions.put(member.id, confirmed)
            further = confirmed.accusers[len(suspicion.accusers) :]
            self.write(member, Cause.CONFIRMED, further, now)
            self.queue.put(Rumour(member=member, accusers=confirmed.accusers))

    def _lay_tombstone(self, member: Member) -> None:
        self.tombstones.pop(member.id, None)
        while len(self.tombstones) >= self._config.tombstones_max:
            del self.tombstones[next(iter(self.tombstones))]
        self.tombstones[member.id] = member

    def _bounded(self, accusers: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
        return accusers[: self._config.suspicion_confirmations + 1]

    def write(self, member: Member, cause: Cause, by: tuple[NodeId, ...], now: float) -> None:
        """Add a change of a member's record to its history."""
        entry = WhyEntry(at_s=now, cause=cause, by=by, status=member.status, incarnation=member.incarnation)
        self.history.add(member.id, entry)


# -- death timers ---------------------------------------------------------------------------------------
#
# Suspicion timeouts, which shrink as more peers independently accuse the suspect.
#
# Lifeguard (section IV-B, "Local Health Aware Suspicion"): an accusation by one peer may be that peer's own
# fault, so it lasts `max_s`; each further accuser that failed to reach the suspect by a probe of its own
# shrinks it, logarithmically, until with `expected` of them it lasts `min_s`, counted from the start of the
# suspicion.
#
#     confirmations  0        1        2 (expected = 2)
#     lasts          max_s    …        min_s
#
# If the suspect's host refused our connection, the suspicion ends early regardless of confirmations; see
# `membership.probing.hints`.
#
# Suspicions are values; `Suspicions` keeps those under way, with their deadlines in a heap from which
# outdated entries are dropped when they come to the top.


def suspicion_timeout_s(confirmations: int, expected: int, min_s: float, max_s: float) -> float:
    """Return how long a suspicion lasts from its start.

    Args:
        confirmations: This many accusers have joined the first.
        expected: This many confirmations shorten it from `max_s` to `min_s`. It is 0 if no peer could
            confirm.
    """
    if expected <= 0 or confirmations >= expected:
        return min_s
    return max_s - (max_s - min_s) * log(confirmations + 1) / log(expected + 1)


@dataclass(frozen=True, slots=True)
class Suspicion:
    """One suspicion under way.

    Attributes:
        accusers: Each is listed once, in the order in which we heard of them. At most `expected` + 1 count.
        started_s: The suspicion began on this peer at this time.
        expected, min_s, max_s: See `suspicion_timeout_s`.
        latest_s: The suspicion ends by this time, however few confirm it.
    """

    accusers: tuple[NodeId, ...]
    started_s: float
    expected: int
    min_s: float
    max_s: float
    latest_s: float = inf

    @property
    def deadline_s(self) -> float:
        """When the suspect is dead."""
        confirmations = max(0, len(self.accusers) - 1)  # a state exchange names no accusers
        lasts_s = suspicion_timeout_s(confirmations, self.expected, self.min_s, self.max_s)
        return min(self.started_s + lasts_s, self.latest_s)

    def confirm(self, accusers: Iterable[NodeId], accusers_max: int) -> Suspicion:
        """Return the suspicion with further accusers; itself if they are not new, or enough are known."""
        merged = tuple(dict.fromkeys((*self.accusers, *accusers)))[:accusers_max]
        return self if len(merged) <= len(self.accusers) else replace(self, accusers=merged)


class Suspicions:
    """The suspicions under way, by suspect.

    Attributes:
        deadline_s: The first suspicion runs out at this time. It is infinity if there is none.
    """

    __slots__ = ("_by_node", "_entries", "_heap", "deadline_s")

    def __init__(self) -> None:
        self._by_node: dict[NodeId, Suspicion] = {}
        self._heap: list[tuple[float, int, NodeId, Suspicion]] = []  # the int only keeps entries comparable
        self._entries = 0
        self.deadline_s = inf

    def __len__(self) -> int:
        return len(self._by_node)

    def get(self, node: NodeId) -> Suspicion | None:
        """Return the suspicion of a node, if it is under way."""
        return self._by_node.get(node)

    def refusing(self) -> frozenset[NodeId]:
        """Return the suspects whose hosts have refused us."""
        return frozenset(node for node, suspicion in self._by_node.items() if suspicion.latest_s < inf)

    def starts(self) -> dict[NodeId, float]:
        """Return when each suspicion began."""
        return {node: suspicion.started_s for node, suspicion in self._by_node.items()}

    def put(self, node: NodeId, suspicion: Suspicion) -> None:
        """Begin or replace the suspicion of a node."""
        self._by_node[node] = suspicion
        self._entries += 1
        heappush(self._heap, (suspicion.deadline_s, self._entries, node, suspicion))
        self._tidy()

    def drop(self, node: NodeId) -> Suspicion | None:
        """End the suspicion of a node, if there is one, and return it."""
        suspicion = self._by_node.pop(node, None)
        if suspicion is not None:
            self._tidy()
        return suspicion

    def pop_due(self, now: float) -> list[tuple[NodeId, Suspicion]]:
        """End and return the suspicions whose time is up, in order of their deadlines."""
        due = []
        while self.deadline_s <= now:
            _, _, node, suspicion = heappop(self._heap)
            del self._by_node[node]
            due.append((node, suspicion))
            self._tidy()
        return due

    def postpone(self, by_s: float) -> None:
        """Extend all suspicions, since we could not receive refutations while paused."""
        waiting = list(self._by_node.items())
        self._heap.clear()
        for node, suspicion in waiting:
            started_s = suspicion.started_s + by_s
            latest_s = suspicion.latest_s + by_s
            self.put(node, replace(suspicion, started_s=started_s, latest_s=latest_s))

    def _tidy(self) -> None:
        """Drop entries that were ended or replaced from the top of the heap, and note the deadline."""
        heap = self._heap
        while heap and self._by_node.get(heap[0][2]) is not heap[0][3]:
            heappop(heap)
        self.deadline_s = heap[0][0] if heap else inf
