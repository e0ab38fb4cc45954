"""The sockets of a client's channels, and its search for the members of its ring."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import Generic

from p2p.client.connection import ANSWERS_PER_TURN, MAX_PEERS, Client
from p2p.client.host_names import hear_of
from p2p.client.lines import Heard
from p2p.client.releases import other_release
from p2p.errors import NoPeerReached, PeerError, WireError
from p2p.extensions.calls.client.links import QUIET_S, PeerLinks
from p2p.extensions.calls.peer.channel import Received, Sent
from p2p.messages.calls import ChannelClosed, Packet, ToClient, ToPeer
from p2p.messages.questions import AskMembers, MembersAre, Refused
from p2p.process.system import Wakeup
from p2p.transport.interface import LinkEnded, LinkFailed
from p2p.transport.keys import KeySet

MEMBERS_EVERY_S = 1.0
FAREWELL_S = 1.0


class LinkConnection(Client, Generic[Sent, Received]):
    """Moves frames between `PeerLinks` and the peers.

    Attributes:
        trouble: It is the last reason for which a peer was not reached.
    """

    def __init__(self, keys: KeySet, addresses: Sequence[str], links: PeerLinks[Sent, Received]) -> None:
        super().__init__(keys, addresses)
        self.trouble = ""
        self._links = links
        self._turns = count()
        self._ask_at = 0.0
        self._is_answered = True
        self._wakeup = Wakeup()
        self._waking = threading.RLock()  # a finalizer or a signal handler may wake too
        self._transport.watch(self._wakeup.fileno())

    def join(self) -> None:
        """Take the list of members that was just heard, or wait for one. Raises `NoPeerReached`."""
        lines = self.contact.lines
        heard = None if lines is None else lines.recently_heard()
        if heard is None or other_release(heard.answer.members):
            heard = self._ask_for_first_members()
        self._hear(heard.address)
        self._see(heard.answer, heard.address, time.monotonic())

    def wake(self) -> None:
        """End the current or the next `wait`, from any thread."""
        with self._waking:
            self._wakeup.wake()

    def wait(self, timeout_s: float) -> None:
        """Transmit, and wait for frames. It returns early when something else is due."""
        now = time.monotonic()
        if now >= self._ask_at:
            self._ask_at = now + MEMBERS_EVERY_S
            self._transport.maintain(now)
            self._ask_for_members(now)
        self._flush(now)
        self._transport.wait(min(timeout_s, self._ask_at - now, self._links.next_deadline - now))
        self._wakeup.drain()

    def messages(self, now: float) -> Iterator[tuple[int, Received]]:
        """Yield the messages that have arrived, each after its site."""
        for address, frame in self._frames():
            if isinstance(frame, Packet | ChannelClosed):
                for message in self._links.receive(frame, address, now):
                    yield frame.receiver, message
            elif isinstance(frame, MembersAre):
                self._see(frame, address, now)
                if self.contact.lines is not None:
                    self.contact.lines.note_members(frame.members)
            elif isinstance(frame, Refused):
                self.trouble = f"{address} refuses: {frame.text}"
        for notice in self._transport.take_notices():
            if isinstance(notice, LinkFailed):
                self.trouble = f"{notice.address}: {notice.reason}"
                self._links.disconnected(notice.address)
            elif isinstance(notice, LinkEnded):
                # A new link restores a tunnel at once. Peers wait only seconds after a hang-up.
                self._transport.forget(notice.address)
                self._links.disconnected(notice.address)

    def close_channels(self) -> None:
        """Wait briefly for the peers to confirm: closing a socket discards the frames that it still holds."""
        now = time.monotonic()
        deadline = now + FAREWELL_S
        awaited = set(self._links.ready_addresses)
        unconfirmed = set(self._links.addresses)
        self._flush(now)
        self._links.close()
        self._flush(now)
        while unconfirmed & awaited and time.monotonic() < deadline and not self.contact.is_gone():
            self._wakeup.drain()
            self._transport.wait(deadline - time.monotonic())
            unconfirmed -= {address for address, frame in self._frames() if isinstance(frame, ChannelClosed)}
        for address in unconfirmed:  # the hang-up tells them
            self._transport.forget(address)

    def close(self) -> None:
        """See `Client.close`. Channels that are still open end with their connections."""
        if self._links.addresses:
            self._lender = None
        if not self._is_closed:
            self._transport.unwatch(self._wakeup.fileno())
        super().close()
        with self._waking:
            self._wakeup.close()

    def _ask_for_first_members(self) -> Heard:
        answer = self.ask_members()
        self._ask_at = time.monotonic() + MEMBERS_EVERY_S
        return Heard(answer, self._addresses[0])

    def _flush(self, now: float) -> None:
        for address, frame in self._links.frames(now):
            self._transmit(address, frame)

    def _transmit(self, address: str, frame: object) -> None:
        try:
            self._send(address, frame)
        except NoPeerReached as error:  # the login to a new tunnel may succeed later
            self.trouble = str(error)

    def _frames(self) -> Iterator[tuple[str, object]]:
        for arrival in self._transport.receive(ANSWERS_PER_TURN):
            try:
                yield arrival.remote, self._decoded(arrival.frame)
            except WireError as error:
                self.trouble = f"{arrival.remote}: {error}"

    def _ask_for_members(self, now: float) -> None:
        """Ask the peers in turn; after a question without an answer, try all known addresses."""
        ready = self._links.ready_addresses
        if now - self._links.heard_at > QUIET_S:
            with suppress(PeerError):  # a name may resolve later
                self._look_for_peers()
        if ready and self._is_answered:
            asked = [ready[next(self._turns) % len(ready)]]
        else:
            asked = list(dict.fromkeys((*ready, *self._addresses)))
        self._is_answered = False
        for address in asked:
            self._transmit(address, AskMembers(number=0))

    def _see(self, answer: MembersAre, address: str, now: float) -> None:
        present = [member for member in answer.members if member.status.in_ring]
        self._is_answered = True
        if list(answer.members) != self.contact.members:
            hear_of(answer.members)
            self.contact.members[:] = answer.members
            self.contact.learned[:] = [member.address for member in present][:MAX_PEERS]
        self._links.see_members(answer.members, answer.me, address, now)


class CallConnection(LinkConnection[ToPeer, ToClient]):
    """The connection of an executor."""

    topics = frozenset({"calls"})
