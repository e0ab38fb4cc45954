"""The effects and events that the membership state machine returns.

The *shell* is the code that runs the machine and owns the sockets and the disk.

The shell performs effects in the order in which they are returned: a `Persist` comes before the `Send` that
tells others the persisted value.
"""

from __future__ import annotations

from msgspec import Struct

from membership.bounds import NodeId
from membership.swim.messages import Message
from membership.view import Member, Status


class MemberJoined(Struct, frozen=True):
    """A previously unknown node has joined."""

    member: Member


class MemberReturned(Struct, frozen=True):
    """A node that was dead or had left is here again, as a higher incarnation."""

    member: Member
    was: Status


class MemberSuspected(Struct, frozen=True):
    """A member is suspected. It keeps its keys until it is declared dead."""

    member: Member
    by: tuple[NodeId, ...]


class MemberRefuted(Struct, frozen=True):
    """A suspect refuted the suspicion and is alive."""

    member: Member


class MemberDied(Struct, frozen=True):
    """A member is dead: nobody refuted the suspicion in time."""

    member: Member
    by: tuple[NodeId, ...]


class MemberLeft(Struct, frozen=True):
    """A member left gracefully."""

    member: Member


class MemberUpdated(Struct, frozen=True):
    """A member changed its address, session, zone, weight, slots or meta."""

    member: Member
    before: Member


class SelfRefuted(Struct, frozen=True):
    """We refuted an accusation by raising our incarnation to `incarnation`."""

    incarnation: int
    accusation: Status
    by: tuple[NodeId, ...]


class ConflictingIdentity(Struct, frozen=True):
    """Another live process keeps our id. The state machine has stopped, and the peer must exit.

    Attributes:
        holder: This process keeps the id.
    """

    mine: Member
    holder: Member


class SeedSilent(Struct, frozen=True):
    """A seed does not answer. Announced once; the seed is retried for ever."""

    address: str


Event = (
    MemberJoined
    | MemberReturned
    | MemberSuspected
    | MemberRefuted
    | MemberDied
    | MemberLeft
    | MemberUpdated
    | SelfRefuted
    | ConflictingIdentity
    | SeedSilent
)


class Send(Struct, frozen=True):
    """Send a message, once, without waiting; losing it is expected and harmless.

    Attributes:
        to_address: It has the form "host:port".
        to: This node is expected there. It is None for a seed, of which only the address is known.
    """

    to_address: str
    to: NodeId | None
    message: Message


class Persist(Struct, frozen=True):
    """Remember our incarnation (and session) across restarts: the next start uses both + 1.

    May be written lazily: a peer that starts with too low an incarnation hears of the higher one and outbids
    it.
    """

    incarnation: int
    session: int


class Announce(Struct, frozen=True):
    """Report an event to the rest of the peer."""

    event: Event


class Knock(Struct, frozen=True):
    """Test without blocking whether an address accepts connections; see `membership.probing.hints`.

    The shell calls `Swim.refused` only if the host refuses the connection. It may skip the test if it already
    has a connection to that address.
    """

    address: str


Effect = Send | Persist | Announce | Knock
"""Everything `membership.swim.swim.Swim` returns."""
