"""A client's channels to the members of its ring, and when it gives one up.

Theory
------
Each member gets one channel, which is a site of the owner of calls. Giving a site up is always safe, but its
running calls start again. So a client must not blame a peer for its own sleep or outage. It counts only
*witnessed* silence: time in which it heard other peers without a break, and not this one.

==========  ===========================================================  ===================================
a link is   when                                                         then it is
==========  ===========================================================  ===================================
opening     the peer tells its slots                                     ready
opening     it is silent for `SILENT_S`                                  opening; the user is told once
ready       it is silent for `QUIET_S`, or disconnected                  quiet: it gets no further batch
quiet       a packet arrives                                             ready
quiet       the ring has dropped the member                              lost
quiet       it is disconnected, and the ring suspects the member         lost
quiet       it is silent for `SUSPECT_S` as a suspect, or `SILENT_S`     lost
any         the peer closes the channel, or breaks its protocol          lost
lost        a later list of members has the peer                         replaced by a new link and site
==========  ===========================================================  ===================================

Suspicion must suffice, because a minority needs minutes to declare the majority dead. While no peer answers,
nothing is lost, and each channel continues where it was.

Pure: frames, members and the time go in; frames and events come out.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from math import inf
from typing import Generic

from mapreduce.extensions.calls.direct.sites import Event, Notice, SiteLost, SiteReady
from membership.view import Member, Status
from p2p.errors import WireError
from p2p.extensions.calls.peer.channel import KEEP_ALIVE_S, Channel, Received, Sent, client_end
from p2p.messages.calls import ChannelClosed, HoldCarriers, Packet, Slots, ToClient, ToPeer
from p2p.messages.keys import ALONE_META

QUIET_S = 3 * KEEP_ALIVE_S
SUSPECT_S = 10.0
SILENT_S = 30.0  # many peers that share a slow link each take long for one packet


@dataclass(slots=True, eq=False)
class _Link(Generic[Sent, Received]):
    node: str
    advertised: str
    address: str
    channel: Channel[Sent, Received]
    status: Status
    waits_when_alone: bool = False
    slots: int = 0
    offered_slots: int = 0  # what the owner was told
    is_disconnected: bool = False
    is_reported: bool = False  # as unreachable


class PeerLinks(ABC, Generic[Sent, Received]):
    """The links of one executor or shared folder. A site's number is the id of its channel.

    Args:
        first_id: It is random, and positive.
        events: It receives what the owner must know.

    Attributes:
        heard_at: It says when any peer was last heard.
        next_deadline: It says when `frames` is due.
    """

    def __init__(self, first_id: int, events: list[Event], now: float) -> None:
        self.heard_at = now
        self.next_deadline = now
        self._ids = count(first_id)
        self._events = events
        self._links: dict[int, _Link[Sent, Received]] = {}
        self._touched: dict[int, _Link[Sent, Received]] = {}  # they may have packets early
        self._closings: list[tuple[str, ChannelClosed]] = []
        self._in_contact_since = now

    def __contains__(self, site: int) -> bool:
        return site in self._links

    @property
    def addresses(self) -> list[str]:
        """Those of all peers with a channel, even if it is still opening."""
        return [link.address for link in self._links.values()]

    @property
    def ready_addresses(self) -> list[str]:
        """Those of the peers that take batches."""
        return [link.address for link in self._links.values() if link.offered_slots]

    def node_of(self, site: int) -> str:
        """Return the id of a site's peer."""
        return self._links[site].node

    def see_members(self, members: Sequence[Member], speaker: str, reached_at: str, now: float) -> None:
        """Take the list of the peer `speaker`, whose port may be forwarded to the address `reached_at`."""
        self._hear(now)
        present = {str(member.id): member for member in members if member.status.in_ring}
        for link in list(self._links.values()):
            member = present.pop(link.node, None)
            link.status = Status.DEAD if member is None else member.status
            if member is not None and member.address != link.advertised:
                link.address = link.advertised = member.address
            if link.node == speaker and self._is_quiet(link):
                link.address = reached_at
            self._judge(link)
        for node, member in present.items():
            self._open(member, reached_at if node == speaker else member.address, now)

    def disconnected(self, address: str) -> None:
        """Note that a connection has ended, or could not be made."""
        for link in self._links.values():
            if link.address == address:
                link.is_disconnected = True

    def receive(self, frame: Packet | ChannelClosed, address: str, now: float) -> list[Received]:
        """Take a frame for the site `frame.receiver`, and return the messages that it completes."""
        link = self._links.get(frame.receiver)
        if link is None or not link.channel.is_addressed_by(frame):
            if isinstance(frame, Packet):  # the peer has missed our closing, and may still run batches
                self._closings.append((address, ChannelClosed(sender=frame.receiver, receiver=frame.sender)))
            return []
        self._hear(now)
        if isinstance(frame, ChannelClosed):
            self._lose(
                link, f"has closed the channel: {frame.reason or 'it gave no reason'}", may_run_on=False
            )
            return []
        try:
            messages = link.channel.receive(frame, now)
        except WireError as error:
            self._lose(link, f"has sent a bad message: {error}")
            return []
        link.is_disconnected = False
        self._touched[frame.receiver] = link
        link.slots = self._slots_after(messages, link.slots)
        self._offer(link, link.slots)
        return messages

    def send(self, site: int, message: Sent) -> None:
        """Write a message to a site, unless it is lost."""
        link = self._links.get(site)
        if link is not None:
            link.channel.send(message)
            self._touched[site] = link

    def frames(self, now: float) -> list[tuple[str, Packet | ChannelClosed]]:
        """Return what to transmit, and to which address."""
        due = self._touched
        if now >= self.next_deadline:
            due = self._links
            self.next_deadline = inf
        frames: list[tuple[str, Packet | ChannelClosed]] = [*self._closings]
        for link in due.values():
            frames += ((link.address, packet) for packet in link.channel.packets(now))
            self.next_deadline = min(self.next_deadline, link.channel.next_deadline())
        self._closings.clear()
        self._touched.clear()
        return frames

    def close(self) -> None:
        """Give all sites up. The next `frames` tell their peers."""
        for link in list(self._links.values()):
            self._lose(link, "is no longer used")

    @abstractmethod
    def _new_end(self, site: int, now: float) -> Channel[Sent, Received]:
        """Return this end of a new channel."""

    @abstractmethod
    def _slots_after(self, messages: Sequence[Received], slots: int) -> int:
        """Return a peer's slots after a packet with these messages."""

    def _greet(self, site: int) -> None:
        """Write what a peer must know whenever it becomes ready."""

    def _open(self, member: Member, address: str, now: float) -> None:
        site = next(self._ids)
        link = _Link(member.id, member.address, address, self._new_end(site, now), member.status)
        link.waits_when_alone = (ALONE_META, "wait") in member.meta
        self._links[site] = link
        self._touched[site] = link

    def _hear(self, now: float) -> None:
        if now - self.heard_at > QUIET_S:
            self._in_contact_since = now
        self.heard_at = now

    def _silent_s(self, link: _Link[Sent, Received]) -> float:
        return self.heard_at - max(link.channel.heard_at, self._in_contact_since)

    def _is_quiet(self, link: _Link[Sent, Received]) -> bool:
        return link.is_disconnected or self._silent_s(link) >= QUIET_S

    def _judge(self, link: _Link[Sent, Received]) -> None:
        if not self._is_quiet(link):
            return
        self._offer(link, 0)
        is_suspect = link.status is Status.SUSPECT
        is_overdue = self._silent_s(link) >= (SUSPECT_S if is_suspect else SILENT_S)
        if not link.status.in_ring:
            self._lose(link, "is gone")
        elif link.channel.other_id:
            if is_overdue or (is_suspect and link.is_disconnected):
                self._lose(link, "does not answer")
        elif is_overdue and not is_suspect and not link.is_reported:
            link.is_reported = True
            problem = f"this machine cannot reach peer {link.address}, so it runs no calls"
            remedy = "behind a firewall, RINGREDUCE_VIA must name a host that reaches all peers"
            self._events.append(Notice(f"warning: {problem}; {remedy}"))

    def _offer(self, link: _Link[Sent, Received], slots: int) -> None:
        if slots == link.offered_slots:
            return
        if not link.offered_slots:
            self._greet(link.channel.own_id)
        link.offered_slots = slots
        self._events.append(SiteReady(link.channel.own_id, slots, link.waits_when_alone))

    def _lose(self, link: _Link[Sent, Received], why: str, *, may_run_on: bool = True) -> None:
        site = link.channel.own_id
        del self._links[site]
        self._touched.pop(site, None)
        if link.channel.other_id:
            self._closings.append((link.address, link.channel.closing()))
            self._events.append(SiteLost(site, f"peer {link.node} {why}", may_run_on))


class Links(PeerLinks[ToPeer, ToClient]):
    """The links of one executor."""

    _held = HoldCarriers(())

    def send_to_any(self, message: ToPeer) -> None:
        """Write a message to the peer that was heard last."""
        answering = [link.channel for link in self._links.values() if link.channel.other_id]
        if answering:
            self.send(max(answering, key=lambda channel: channel.heard_at).own_id, message)

    def broadcast(self, message: ToPeer) -> None:
        """Write a message to all peers that have answered; for the others, messages would pile up."""
        if isinstance(message, HoldCarriers):
            self._held = message
        for site, link in self._links.items():
            if link.channel.other_id:
                self.send(site, message)

    def _new_end(self, site: int, now: float) -> Channel[ToPeer, ToClient]:
        return client_end(site, now)

    def _slots_after(self, messages: Sequence[ToClient], slots: int) -> int:
        for message in messages:
            if isinstance(message, Slots):
                slots = message.count
        return slots

    def _greet(self, site: int) -> None:
        self.send(site, self._held)
