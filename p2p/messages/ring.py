"""The client messages about the ring: key owners, member histories, events, scrubbing and draining.

A client that asks about jobs or files only imports nothing of this; see `p2p.messages.client_protocol`.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from membership.bounds import Finite, Many, MemberId, Text, UInt
from membership.swim.history import Cause
from membership.view import Member, Status
from p2p.messages.questions import AskMembers
from p2p.messages.roles import Role
from p2p.messages.wire import Kind, exchange


class AskWhere(Struct, frozen=True, kw_only=True, array_like=True):
    """Which peers own this key, the first `count` of them?"""

    number: UInt
    key: Text
    count: Annotated[int, Meta(ge=1, le=1_024)]


class WhereIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The owners of a key, nearest first, and how that came about, a step a line."""

    number: UInt
    key: Text
    owners: Annotated[tuple[Member, ...], Meta(max_length=1_024)]
    explanation: Many[Text]


class AskWhy(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the history behind a node's status."""

    number: UInt
    node: Annotated[str, Meta(max_length=64, pattern=r"\A[\x21-\x7e]+\Z")]


class WhyLine(Struct, frozen=True, kw_only=True, array_like=True):
    """One step of a member's story (`membership.swim.history`), `age_s` seconds before the answer."""

    age_s: Finite
    cause: Cause
    by: Many[MemberId]
    status: Status
    incarnation: UInt


class Story(Struct, frozen=True, kw_only=True, array_like=True):
    """One member, and how it came to be what it is, oldest step first."""

    member: Member
    steps: Many[WhyLine]


class WhyIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The stories of the members whose ids begin with `node`."""

    number: UInt
    node: Text
    stories: Many[Story]


class Watch(Struct, frozen=True, kw_only=True, array_like=True):
    """Subscribe to membership events for `lease_s` seconds. Repeating it in time renews the lease."""

    number: UInt
    lease_s: Finite


class Happened(Struct, frozen=True, kw_only=True, array_like=True):
    """One membership event.

    `sequence` counts the events told to this watcher, so that it notices a gap; 0 confirms a `Watch`.
    """

    number: UInt
    sequence: UInt
    event: Text
    node: Text
    address: Text
    incarnation: UInt
    by: Many[MemberId]


class AskScrub(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for the progress of scrubbing. `begins` starts a full pass now."""

    number: UInt
    begins: bool


class ScrubIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The numbers of segments that are checked, found `damaged`, and still `waiting`.

    `set_aside` counts all that the peer has set aside now, also before this pass.
    """

    number: UInt
    checked: UInt
    damaged: UInt
    waiting: UInt
    set_aside: UInt = 0


class AskDrain(Struct, frozen=True, kw_only=True, array_like=True):
    """How far has this peer come with leaving?

    `begins`: leave now, and hand on first what you hold; `is_forced`: also where too few could take it.
    """

    number: UInt
    node: MemberId
    begins: bool = False
    is_forced: bool = False


class DrainIs(Struct, frozen=True, kw_only=True, array_like=True):
    """What a peer that leaves has still to hand on (`p2p.core.service.LeftHere`).

    `refusal` says why it does not begin; `waits_for` why it cannot come to an end at the moment.
    """

    number: UInt
    refusal: Text = ""
    is_draining: bool = False
    waits_for: Text = ""
    tasks: UInt = 0
    jobs: UInt = 0
    results: UInt = 0
    blocks: UInt = 0


class ClockIs(Struct, frozen=True, kw_only=True, array_like=True):
    """This is the time here, from peer to peer; `asks`: tell me yours. See `p2p.core.ring_clock`."""

    time_s: Finite
    is_sure: bool
    asks: bool = False


Question = AskMembers | AskWhere | AskWhy | Watch

RING_KINDS: tuple[Kind, ...] = (
    *exchange(22, AskWhere, WhereIs, Role.OBSERVE),
    *exchange(24, AskWhy, WhyIs, Role.OBSERVE),
    *exchange(26, Watch, Happened, Role.OBSERVE),
    *exchange(29, AskScrub, ScrubIs, Role.SUBMIT),
    Kind(tag=31, message=ClockIs, role=Role.PEER),
    *exchange(32, AskDrain, DrainIs, Role.PEER),
)
