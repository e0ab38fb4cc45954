"""Asks for a ring's members on behalf of a pool, and has all its connections made meanwhile.

One after another, the handshakes of a pool's clients would take more than thirty round trips. So their lines
(`p2p.client.lines`) are dialled in two waves: to the known addresses while the question is on its way, and to
the other members as soon as the answer names them. libzmq shakes hands in its own threads, while the script
imports the engine and packs its program.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from membership.view import Member
from p2p.client.connection import Client
from p2p.client.contact import Addresses
from p2p.client.lines import Heard
from p2p.errors import PeerError
from p2p.messages.client_protocol import Topic
from p2p.messages.questions import AskMembers, MembersAre
from p2p.transport.keys import KeySet

# The topics of a pool's clients. Importing those would delay the handshakes.
CARRIERS = frozenset[Topic]({"jobs"})
CALLS = frozenset[Topic]({"calls"})
FOLDERS = frozenset[Topic]({"shares"})
BLOBS = frozenset[Topic]({"jobs", "files"})


class _Caller(Client):
    """A client that dials the line for a later client with these topics."""

    def __init__(self, keys: KeySet, peers: Addresses, topics: frozenset[Topic]) -> None:
        self.topics = topics
        super().__init__(keys, peers)

    def connected_address(self) -> str:
        return next(filter(self._transport.is_connected, self._addresses), "")

    def ask_over(self, address: str) -> MembersAre | None:
        """Ask one peer alone. An answer over a new link would prove nothing about the old ones."""
        self._may_probe = False
        return self._ask_one(address, AskMembers(number=0), MembersAre)

    def dial(self, addresses: Sequence[str]) -> None:
        for address in addresses:
            self._transport.connect(address)

    def take(self, heard: Heard) -> None:
        """Use a recent answer as if this client had asked: learn the members, and that its peer is up."""
        self._note_members(heard.answer)
        self._hear(heard.address)


def survey(keys: KeySet, peers: Addresses, *, shares_files: bool) -> Sequence[Member]:
    """Return the ring's members, as of a moment ago at most. The contact of `peers` must have `lines`.

    Raises:
        NoPeerReached: no peer answers.
    """
    lines = peers.contact.lines
    assert lines is not None
    with _Caller(keys, peers, CARRIERS) as scout:
        connected = scout.connected_address()
        heard = lines.recently_heard() if connected else None
        if connected and heard is None and (answer := scout.ask_over(connected)) is not None:
            heard = lines.note_answer(answer, connected)
        if heard is not None:
            scout.take(heard)
            return heard.answer.members
    if connected:  # it is silent, and a change of networks may have cut all lines unnoticed
        lines.close()
    try:
        with _Caller(keys, peers, CARRIERS) as scout:
            scout.dial(scout.addresses[:1])
            _dial_others(keys, peers, scout.addresses, shares_files=shares_files)
            answer = scout.ask_members()
            address = scout.addresses[0]
    except BaseException:
        lines.close()
        raise
    lines.note_answer(answer, address)
    others = [one.address for one in answer.members if one.status.in_ring and one.id != answer.me]
    with suppress(PeerError):  # the clients report it
        _dial_others(keys, peers, [address, *others], shares_files=shares_files)
    return answer.members


def _dial_others(keys: KeySet, peers: Addresses, addresses: Sequence[str], *, shares_files: bool) -> None:
    wanted = {CALLS: addresses}
    if shares_files:
        wanted |= {FOLDERS: addresses, BLOBS: addresses[:1]}
    for topics, reached in wanted.items():
        with _Caller(keys, peers, topics) as caller:
            caller.dial(reached)
