"""The requests and replies that every client needs.

A question carries a number that its answers repeat, so that an answer that comes late is not taken for
another. Answers go back over the connection on which the question came: a client has no inbox.  What else
there is to ask is about the ring (`p2p.messages.ring`), jobs (`p2p.messages.jobs`) or files
(`p2p.messages.files`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, Struct

from membership.bounds import Most, Text, UInt
from membership.view import Member
from p2p.bounds import State
from p2p.messages.roles import Role
from p2p.messages.shortfall import Shortfall
from p2p.messages.wire import Kind, exchange

_Counts = Annotated[Mapping[Text, UInt], Meta(max_length=4_096)]


class AskMembers(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask for a peer's view of the members. `counts_files` asks for `Shortfall.files` too."""

    number: UInt
    counts_files: bool = False


class MembersAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The view of the peer that was asked.

    `me` is its id, `health` its own ill health (0 is well).  `refused` counts what it has turned away since
    its start, by kind; `counters` what else it has counted.  `cut_off` says why it cannot talk to its ring
    (`p2p.peer.cut_off`).  `awaited` has the seconds for which repairs still wait for each absent peer
    (`p2p.files.absences`).  `earlier_peers` names the peers that are absent because of their release.
    """

    number: UInt
    cluster: Text
    me: Text
    health: UInt
    ring_digest: State
    members: Most[Member]
    refused: _Counts
    counters: _Counts
    cut_off: Text = ""
    awaited: _Counts = {}
    shortfall: Shortfall = Shortfall()
    earlier_peers: Text = ""


class Refused(Struct, frozen=True, kw_only=True, array_like=True):
    """A frame was rejected. `kind` names the counter of such refusals, and `text` gives the reason.

    A frame is rejected before its number is read, so `number` is 0, and a client treats this as the reply to
    its current request. A peer that receives it records why it cannot talk to the sender.
    """

    number: UInt
    kind: Text
    text: Text


COMMON_KINDS: tuple[Kind, ...] = (
    *exchange(20, AskMembers, MembersAre, Role.OBSERVE),
    Kind(tag=28, message=Refused, role=Role.PEER),
)
