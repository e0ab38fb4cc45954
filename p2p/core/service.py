"""The interface of the services that the peer's loop runs, each a state machine with its own messages.

A service is pure in the sense of the design: time comes in as `now`, what must happen goes out as effects, in
order. The loop (`p2p.peer.loop`) owns the sockets, routes each message to the service that handles its type,
tells every service of membership's events, ticks each when its deadline has come, and performs the effects.
To add a service, put it in the peer's list of services and register its messages in `p2p.peer.message_table`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any, Protocol

from msgspec import Struct

from membership.bounds import NodeId
from membership.swim.effects import Announce, Event, Knock, Persist, Send
from p2p.messages.roles import Role
from p2p.messages.shortfall import Shortfall
from p2p.transport.interface import BulkArrival, Connection


class Origin(Struct, frozen=True):
    """Where a message came from.

    `node` and `incarnation` are claimed by the sender; the incarnation distinguishes its restarts. `role` is
    proved by its key. `connection` is where to reply, or None if the message is itself a reply.
    """

    node: NodeId
    incarnation: int
    role: Role
    connection: Connection | None


class Reply(Struct, frozen=True):
    """Answer over the connection of a question; lost if the asker has gone."""

    connection: Connection
    message: Any


class Say(Struct, frozen=True):
    """Send a message to a peer, once, without waiting; losing it is expected and harmless."""

    to: NodeId
    address: str
    message: Any


Effect = Send | Persist | Announce | Knock | Reply | Say
"""Everything the loop can do for a service."""


class Service(Protocol):
    """A machine in the loop. Subclasses override the hooks they need.

    Attributes:
        handles: Messages of these types are routed here. No two services share a type.
    """

    handles: frozenset[type] = frozenset()

    def start(self, _now: float, /) -> Sequence[Effect]:
        """Begin."""
        return ()

    def receive(self, _message: Any, _origin: Origin, _now: float, /) -> Sequence[Effect]:
        """Take a message of a type in `handles`; it has passed the gate."""
        return ()

    def hear(self, _event: Event, _now: float, /) -> Sequence[Effect]:
        """Take note of a membership event."""
        return ()

    def tick(self, _now: float, /) -> Sequence[Effect]:
        """Do what is due."""
        return ()

    def next_deadline(self) -> float:
        """When to be ticked again; infinity when never."""
        return inf


class Timer(Service):
    """A service that is ticked once `due_at` has come."""

    due_at = 0.0

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        return self.due_at


class LeftHere(Struct, frozen=True, kw_only=True):
    """The work and data that still depend on a peer.

    Attributes:
        tasks: So many attempts run or wait here.
        jobs: So many jobs have tasks that run here, or a record that this peer helps to keep.
        results: So many results of ended jobs, with their records, are yet to be handed over.
        blocks: So many blocks of files have too few copies elsewhere.
        replicas: No job or file is to have more copies than this. It is 0 if there is neither.
    """

    tasks: int = 0
    jobs: int = 0
    results: int = 0
    blocks: int = 0
    replicas: int = 0


class EngineService(Service, Protocol):
    """The one service that also does I/O: it manages child processes and the data plane."""

    def set_early(self, perform: Callable[[Sequence[Effect], float], None], /) -> None:
        """Set the callback that performs effects immediately, before this peer waits for its disk."""

    def pump(self, arrivals: Sequence[BulkArrival], now: float, /) -> Sequence[Effect]:
        """Handle bulk arrivals and reports from children. Called in every turn."""

    def counters(self) -> Mapping[str, int]:
        """What it has counted."""

    def awaited(self) -> Mapping[NodeId, float]:
        """Until when repairs wait for each absent peer."""

    def shortfall(self, now: float, counts_files: bool, /) -> Shortfall:
        """What the ring lacks."""

    def drain(self, now: float, /) -> Sequence[Effect]:
        """Prepare to leave: start nothing new, and hand over the stored data."""

    def is_drained(self, now: float, /) -> bool:
        """Whether nothing would be missed if the peer left now."""

    def left_here(self) -> LeftHere:
        """What would be missed if the peer left now."""

    def leave(self, now: float, /) -> Sequence[Effect]:
        """The peer is about to announce its leave."""
