"""Answers clients' questions about the ring, and keeps watchers informed.

A watcher holds a lease and renews it; one that died is forgotten when its lease ends, and a full table
forgets the one whose lease ends first.  The ring is kept from one question to the next and changed by
what came and went, which is much cheaper than building it anew.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from math import ceil, inf
from typing import Any, assert_never

from membership.bounds import NodeId
from membership.ring import Ring
from membership.swim import effects as events
from membership.swim.effects import Event
from membership.swim.swim import Swim
from membership.view import Member
from p2p.core.service import Effect, EngineService, Origin, Reply, Service
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.ring import (
    AskWhere,
    AskWhy,
    Happened,
    Question,
    Story,
    Watch,
    WhereIs,
    WhyIs,
    WhyLine,
)
from p2p.messages.shortfall import Shortfall
from p2p.peer.cut_off import OtherReleases
from p2p.transport.interface import Connection

MAX_WATCHERS = 64
MAX_LEASE_S = 60.0
MAX_STORIES = 32


@dataclass(slots=True)
class _Watcher:
    number: int
    connection: Connection
    until_s: float
    told: int = 0


@dataclass(eq=False, repr=False)
class RingQueries(Service):
    """The service of the peer's loop that answers questions about the ring.

    Args:
        swim: It is only read.
        refused: It gives the counters of refusals.
        counters: It gives all other counters.
        others: It knows the peers of other releases.
        engine: It knows what the ring lacks and waits for.
    """

    handles = frozenset({AskMembers, AskWhere, AskWhy, Watch})

    _cluster: str
    _swim: Swim
    _refused: Callable[[], Mapping[str, int]]
    _counters: Callable[[], Mapping[str, int]]
    _others: OtherReleases
    _engine: EngineService | None = None

    def __post_init__(self) -> None:
        self._ring = Ring()
        self._ring_version = -1
        self._watchers: dict[tuple[NodeId, int], _Watcher] = {}

    def receive(self, message: Any, origin: Origin, now: float) -> Sequence[Effect]:
        """See `Service.receive`."""
        if origin.connection is None:
            return ()  # there is no connection for the answer
        question: Question = message
        match question:
            case AskMembers():
                answer: object = self.members(question, now)
            case AskWhere():
                answer = self._where(question)
            case AskWhy():
                answer = self._why(question, now)
            case Watch():
                answer = self._watch(question, origin, origin.connection, now)
            case _:
                assert_never(question)
        return (Reply(origin.connection, answer),)

    def hear(self, event: Event, _now: float) -> Sequence[Effect]:
        """See `Service.hear`."""
        told: list[Effect] = []
        for watcher in self._watchers.values():
            watcher.told += 1
            told.append(Reply(watcher.connection, describe(event, watcher.number, watcher.told)))
        return told

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        for key in [key for key, watcher in self._watchers.items() if watcher.until_s <= now]:
            del self._watchers[key]
        return ()

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        return min(watcher.until_s for watcher in self._watchers.values()) if self._watchers else inf

    @property
    def ring(self) -> Ring:
        """The ring of alive and suspected members, as this peer sees them now."""
        if self._ring_version != self._swim.version:
            self._ring = Ring.of(self._swim.view.ring_members)
            self._ring_version = self._swim.version
        return self._ring

    def members(self, question: AskMembers, now: float) -> MembersAre:
        """Return this peer's view of the ring, and its counters."""
        view = self._swim.view
        engine = self._engine
        awaited = {} if engine is None else engine.awaited()
        return MembersAre(
            number=question.number,
            cluster=self._cluster,
            me=self._swim.me.id,
            health=self._swim.health,
            ring_digest=view.digest,
            members=view.members,
            refused=dict(self._refused()),
            counters=dict(self._counters()),
            cut_off=self._others.cut_off(view, now),
            awaited={node: ceil(end - now) for node, end in awaited.items() if end > now},
            shortfall=Shortfall() if engine is None else engine.shortfall(now, question.counts_files),
            earlier_peers=self._others.earlier_peers(view, now),
        )

    def _where(self, question: AskWhere) -> WhereIs:
        ring = self.ring
        nodes = ring.owners(question.key, question.count) if len(ring) else ()
        owners = tuple(member for node in nodes if (member := self._swim.get(node)) is not None)
        explanation = tuple(ring.explain(question.key, question.count))
        return WhereIs(number=question.number, key=question.key, owners=owners, explanation=explanation)

    def _why(self, question: AskWhy, now: float) -> WhyIs:
        exact = self._swim.get(NodeId(question.node))
        found = (exact,) if exact else [m for m in self._swim.view if m.id.startswith(question.node)]
        stories = tuple(self._story(member, now) for member in found[:MAX_STORIES])
        return WhyIs(number=question.number, node=question.node, stories=stories)

    def _story(self, member: Member, now: float) -> Story:
        steps = tuple(
            WhyLine(
                age_s=max(0.0, now - entry.at_s),
                cause=entry.cause,
                by=entry.by,
                status=entry.status,
                incarnation=entry.incarnation,
            )
            for entry in self._swim.why(member.id)
        )
        return Story(member=member, steps=steps)

    def _watch(self, question: Watch, origin: Origin, connection: Connection, now: float) -> Happened:
        key = (origin.node, question.number)
        watcher = self._watchers.get(key)
        if watcher is None:
            if len(self._watchers) >= MAX_WATCHERS:
                first_to_end = min(self._watchers, key=lambda other: self._watchers[other].until_s)
                del self._watchers[first_to_end]
            watcher = self._watchers[key] = _Watcher(question.number, connection, now)
        watcher.connection = connection
        watcher.until_s = now + min(max(question.lease_s, 0.0), MAX_LEASE_S)
        me = self._swim.me
        return Happened(
            number=question.number,
            sequence=watcher.told,
            event="watching",
            node=me.id,
            address=me.address,
            incarnation=me.incarnation,
            by=(),
        )


def describe(event: Event, number: int = 0, sequence: int = 0) -> Happened:
    """A membership event as watchers and the log are told of it."""
    happened = partial(Happened, number=number, sequence=sequence)
    by: tuple[NodeId, ...] = ()
    match event:
        case events.MemberJoined(member):
            name = "joined"
        case events.MemberReturned(member):
            name = "returned"
        case events.MemberSuspected(member, accusers):
            name = "suspected"
            by = accusers
        case events.MemberRefuted(member):
            name = "refuted"
        case events.MemberDied(member, accusers):
            name = "died"
            by = accusers
        case events.MemberLeft(member):
            name = "left"
        case events.MemberUpdated(member):
            name = "updated"
        case events.SelfRefuted(incarnation, _, accusers):
            return happened(event="self_refuted", node="", address="", incarnation=incarnation, by=accusers)
        case events.ConflictingIdentity(_, holder):
            member = holder
            name = "identity_taken"
        case events.SeedSilent(address):
            return happened(event="seed_silent", node="", address=address, incarnation=0, by=())
        case _:
            assert_never(event)
    return happened(event=name, node=member.id, address=member.address, incarnation=member.incarnation, by=by)
