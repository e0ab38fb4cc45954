"""Register messages: Paxos between proposers and acceptors, and leader election between members.

They are frozen values, as in `membership.swim.messages`. The sender's node id comes from the connection. A
request names its target acceptor, so that the same node with a different disk does not answer it. A reply
names the acceptor that sends it.

===============  =================================================  ==========================================
message          answered with                                      purpose
===============  =================================================  ==========================================
`Prepare`        `Promise`, or `Nack`, `Unborn`, `Group`            phase 1: promise, and return the record
`Accept`         `Accepted`, or `Nack`, `Group`                     phase 2: accept; promise the next ballot
`Birth`          `Born`, or `Group`                                 start voting in this record's epoch
`Group`          nothing                                            that epoch is over; this group keeps the
                                                                    key now (a reply, or sent unprompted)
`Heartbeat`      nothing                                            I lead this key
`AskHearing`     `Hearing`                                          I don't hear the leader: do you?
===============  =================================================  ==========================================
"""

from __future__ import annotations

from msgspec import Struct

from membership.bounds import Few, Key, MaybeNode, UInt
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Ballot, Fence, Group, GroupPlace, Record


class Prepare(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask an acceptor to reject lower ballots and to return the record it accepted last."""

    key: Key
    place: GroupPlace
    ballot: Ballot
    to: AcceptorId


class Promise(Struct, frozen=True, kw_only=True, array_like=True):
    """The acceptor now rejects ballots below `ballot`. It last accepted `record`, at `accepted`."""

    key: Key
    place: GroupPlace
    ballot: Ballot
    acceptor: AcceptorId
    accepted: Ballot
    record: Record


class Accept(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask an acceptor to accept `record` at `ballot` and to promise `promise` (at least `ballot`)."""

    key: Key
    ballot: Ballot
    promise: Ballot
    record: Record
    to: AcceptorId


class Accepted(Struct, frozen=True, kw_only=True, array_like=True):
    """The acceptor accepted the record at `ballot` and made the accompanying promise."""

    key: Key
    place: GroupPlace
    ballot: Ballot
    acceptor: AcceptorId


class Nack(Struct, frozen=True, kw_only=True, array_like=True):
    """The acceptor rejects `ballot` because it has promised `promised`."""

    key: Key
    place: GroupPlace
    ballot: Ballot
    acceptor: AcceptorId
    promised: Ballot


class Birth(Struct, frozen=True, kw_only=True, array_like=True):
    """Begin to vote in this record's epoch, with this record.

    The record is the founder's, or the successor of a sealed record that is known to be chosen.
    """

    key: Key
    record: Record
    to: AcceptorId


class Born(Struct, frozen=True, kw_only=True, array_like=True):
    """The acceptor holds a record of that `place`."""

    key: Key
    place: GroupPlace
    acceptor: AcceptorId


class Unborn(Struct, frozen=True, kw_only=True, array_like=True):
    """The acceptor has no record of that `place` and cannot vote there until it is sent one.

    `earlier` is the latest group it knows of, or None if it does not know the key.
    """

    key: Key
    place: GroupPlace
    acceptor: AcceptorId
    earlier: Group | None


class Heartbeat(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender leads the key with this fence, and its last round had a majority. For liveness only."""

    key: Key
    fence: Fence
    members: Few[AcceptorId]


class AskHearing(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask a member which leader it still hears. The reply echoes `number`."""

    key: Key
    number: UInt


class Hearing(Struct, frozen=True, kw_only=True, array_like=True):
    """The leader that the sender hears, and its fence; None if it hears none."""

    key: Key
    number: UInt
    leader: MaybeNode | None
    fence: Fence | None


Request = Prepare | Accept | Birth | Group
"""The messages that an acceptor handles."""

Answer = Promise | Accepted | Nack | Born | Unborn
"""An acceptor's replies, apart from `Group`."""

ElectionMessage = Heartbeat | AskHearing | Hearing
"""The messages of leader election."""

RegisterMessage = Request | Answer | ElectionMessage
"""All register messages."""
