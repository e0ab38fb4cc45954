"""The messages of the membership protocol.

They are frozen values. The field types set the limits (`membership.bounds`), and `p2p.messages.wire` has the
rules for changing a message. `membership.swim.swim` sends and handles them.

The sender's node id is not a field: it comes from the authenticated connection. The sender's address is a
field (`reply_to`), because the receiver may not know the sender or may have a stale address for it.

=============  ============================  =========================================================
message        answered with                 purpose (source)
=============  ============================  =========================================================
`Ping`         `Ack`                         are you there? (SWIM 3.1)
`PingRequest`  `Ack` or `Nack`               ping somebody for me (SWIM 3.1; nack: Lifeguard IV-A)
`Gossip`       nothing                       news between probes (memberlist)
`SyncRequest`  `SyncState`s or `Conflict`    join, anti-entropy: my digests; what do you know?
`SyncState`    `SyncState`s if it wants any  the records where our digests differ
`Conflict`     nothing                       your id belongs to another live process
=============  ============================  =========================================================
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from membership.bounds import Address, MemberId, Most, UInt
from membership.view import Member


class Rumour(Struct, frozen=True, kw_only=True, array_like=True):
    """A gossiped member record and its sources.

    Attributes:
        accusers: For a suspicion, these peers' own probes have failed. For a death, this peer has declared
            it. Otherwise there are none. There are at most `SwimConfig.suspicion_confirmations` + 1.
    """

    member: Member
    accusers: Annotated[tuple[MemberId, ...], Meta(max_length=16)] = ()


class Ping(Struct, frozen=True, kw_only=True, array_like=True):
    """A liveness probe, answered by an `Ack` with the same number.

    Attributes:
        number: The sender chooses it, and does not reuse it while the answer may still come.
        target: Only this node answers, even if another one now has its address.
        reply_to: The answer goes to this "host:port".
    """

    number: UInt
    target: MemberId
    reply_to: Address
    rumours: Annotated[tuple[Rumour, ...], Meta(max_length=256)] = ()


class Ack(Struct, frozen=True, kw_only=True, array_like=True):
    """The probed peer is alive. Sent by that peer or forwarded by a relay.

    Attributes:
        number: It repeats the number of the `Ping` or `PingRequest`.
        rumours: Any accusation against the requester comes first.
    """

    number: UInt
    rumours: Annotated[tuple[Rumour, ...], Meta(max_length=256)] = ()


class Nack(Struct, frozen=True, kw_only=True, array_like=True):
    """The relay is alive, but the target did not answer it in time (Lifeguard, LHA-Probe)."""

    number: UInt


class PingRequest(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask a relay to ping `target` and forward its `Ack`, or to send a `Nack` if there is none.

    Attributes:
        number: It identifies the requester's probe. The reply repeats it.
        target_address: The relay pings this "host:port", since it may never have heard of the target.
        reply_to: The reply goes to this "host:port".
    """

    number: UInt
    target: MemberId
    target_address: Address
    reply_to: Address
    rumours: Annotated[tuple[Rumour, ...], Meta(max_length=256)] = ()


class Gossip(Struct, frozen=True, kw_only=True, array_like=True):
    """News, between probes and without an answer."""

    rumours: Annotated[tuple[Rumour, ...], Meta(max_length=256)]


class SyncRequest(Struct, frozen=True, kw_only=True, array_like=True):
    """Start a state exchange. A peer also joins with this message.

    Attributes:
        number: The reply repeats it.
        me: It is the sender's own record.
        digests: Members fall into fixed buckets by their ids. Each bucket has one unsigned 64-bit digest.
    """

    number: UInt
    me: Member
    digests: Annotated[tuple[UInt, ...], Meta(max_length=256)]


class SyncState(Struct, frozen=True, kw_only=True, array_like=True):
    """The records in the buckets where two peers differ. A large state comes in several of these.

    Attributes:
        number: It repeats the number of the `SyncRequest`.
        me: It is the sender's own record. A reply goes to its address.
        buckets: Bit b is set when `members` holds all that the sender knows of bucket b.
        reply_wanted: The receiver should send back its newer records in these buckets.
    """

    number: UInt
    me: Member
    buckets: UInt
    members: Most[Member]
    reply_wanted: bool


class Conflict(Struct, frozen=True, kw_only=True, array_like=True):
    """Your id belongs to another process, which is alive: stop.

    Attributes:
        session: The process with this session is refused. Any other with this id ignores the message.
        holder: This process keeps the id.
    """

    session: UInt
    holder: Member


Message = Ping | Ack | Nack | PingRequest | Gossip | SyncRequest | SyncState | Conflict
"""Everything `membership.swim.swim.Swim` sends and receives."""
