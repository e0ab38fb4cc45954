"""Keeps a shared folder's channels moving on one thread, and hands their messages to a second one.

The second thread waits for the disk, at times for longer than peers wait for a silent client. While it has
`MAX_QUEUED_BYTES` to do, the first one receives nothing, so memory does not grow with the files.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from queue import SimpleQueue
from typing import Protocol

from msgspec.msgpack import Decoder

from mapreduce.extensions.calls.direct.sites import Event, Notice, SiteLost, SiteReady
from mapreduce.system.resting_threads import RestingThread
from p2p.client.contact import Addresses
from p2p.client.releases import require_this_release
from p2p.extensions.calls.client.connection import LinkConnection
from p2p.extensions.calls.client.links import PeerLinks
from p2p.extensions.calls.peer.channel import KEEP_ALIVE_S, Channel
from p2p.messages.calls import ChannelClosed, Packet
from p2p.messages.shares import MAX_MESSAGE_BYTES, FileData, FromFolder, ShareClosed, SharePacket, ToFolder
from p2p.transport.keys import KeySet

OUTAGE_S = 10.0
MAX_QUEUED_BYTES = 16 << 20
MESSAGE_BYTES = 1 << 10  # what a queued message costs besides its data


class ShareListener(Protocol):
    """Receives the events of a shared folder's channels, in their order and on one thread."""

    def open(self, site: int, node: str) -> None:
        """A peer has answered on a new channel."""

    def receive(self, site: int, message: FromFolder) -> None:
        """A message has arrived on an open channel."""

    def lose(self, site: int) -> None:
        """An open channel has ended."""

    def note_outage(self, has_begun: bool, /) -> None:
        """No peer has answered for `OUTAGE_S`, or one answers again. No site is lost meanwhile."""

    def break_down(self, error: Exception) -> None:
        """An unexpected error has occurred."""


class ShareExchange:
    """The channels of one shared folder, and their two threads. Making it connects; call `start` next.

    Raises:
        NoPeerReached: no peer answers.
        UsageError: a member runs an earlier release.
    """

    def __init__(self, keys: KeySet, peers: Addresses, tell: Callable[[str], None]) -> None:
        self._tell = tell
        self._events: list[Event] = []
        self._links = FolderLinks(1 + int.from_bytes(os.urandom(7)), self._events, time.monotonic())
        self._open_sites: set[int] = set()
        self._outbox: deque[tuple[int, ToFolder]] = deque()
        self._inbox: SimpleQueue[tuple[Callable[[], None], int] | None] = SimpleQueue()
        self._queued_bytes = 0
        self._dequeued = threading.Condition()
        self._is_closing = False
        self._is_in_outage = False
        self.threads: list[RestingThread] = []
        self._connection = FolderConnection(keys, peers, self._links)
        try:
            self._join()
        except BaseException:
            self._connection.close()
            raise

    def start(self, receiver: ShareListener) -> None:
        """Begin to open channels."""
        for work in (self._move_frames, self._deliver):
            thread = RestingThread("ringreduce-share", work, receiver)
            thread.start()
            self.threads.append(thread)

    def send(self, site: int, message: ToFolder) -> None:
        """Write a message, from any thread. One for a lost site is dropped."""
        self._outbox.append((site, message))
        self._connection.wake()

    def close(self) -> None:
        """End all channels, and wait until the receiver knows it."""
        self._is_closing = True
        self._connection.wake()
        for thread in self.threads:
            thread.join()

    def _join(self) -> None:
        self._connection.join()
        require_this_release(self._connection.contact.members, "share cannot be used")

    def _move_frames(self, receiver: ShareListener) -> None:
        try:
            with self._connection:
                while not self._is_closing:
                    self._turn(receiver)
                self._connection.close_channels()
        except Exception as error:
            self._queue(partial(receiver.break_down, error))
        finally:
            for site in self._open_sites:
                self._queue(partial(receiver.lose, site))
            self._inbox.put(None)

    def _turn(self, receiver: ShareListener) -> None:
        while self._outbox:
            self._links.send(*self._outbox.popleft())
        with self._dequeued:
            has_room = self._dequeued.wait_for(lambda: self._queued_bytes < MAX_QUEUED_BYTES, KEEP_ALIVE_S)
        if not has_room:
            self._connection.keep_alive()
            return
        self._connection.wait(KEEP_ALIVE_S)
        for site, message in self._connection.messages(time.monotonic()):
            self._pass_events(receiver)
            data_bytes = len(message.data) if isinstance(message, FileData) else 0
            self._queue(partial(receiver.receive, site, message), data_bytes)
        self._pass_events(receiver)
        is_in_outage = time.monotonic() - self._links.heard_at > OUTAGE_S
        if is_in_outage != self._is_in_outage:
            self._is_in_outage = is_in_outage
            self._queue(partial(receiver.note_outage, is_in_outage))

    def _pass_events(self, receiver: ShareListener) -> None:
        for event in self._events:
            match event:
                case SiteReady(site=site) if site in self._links and site not in self._open_sites:
                    self._open_sites.add(site)
                    self._queue(partial(receiver.open, site, self._links.node_of(site)))
                case SiteLost(site=site) if site in self._open_sites:
                    self._open_sites.remove(site)
                    self._queue(partial(receiver.lose, site))
                case Notice():
                    self._queue(partial(self._tell, event.text))
        self._events.clear()

    def _queue(self, action: Callable[[], None], data_bytes: int = 0) -> None:
        size_bytes = MESSAGE_BYTES + data_bytes
        with self._dequeued:
            self._queued_bytes += size_bytes
        self._inbox.put((action, size_bytes))

    def _deliver(self, receiver: ShareListener) -> None:
        for action, size_bytes in iter(self._inbox.get, None):
            try:
                action()
            except Exception as error:
                receiver.break_down(error)
            with self._dequeued:
                self._queued_bytes -= size_bytes
                self._dequeued.notify()


# -- connection -----------------------------------------------------------------------------------------
#
# The channels of a shared folder.
#
# They are opened and given up by the rules of `p2p.extensions.calls.client.links`.


class FolderLinks(PeerLinks[ToFolder, FromFolder]):
    """The links of one shared folder to the peers. A link has one slot while its peer answers."""

    def _new_end(self, site: int, now: float) -> Channel[ToFolder, FromFolder]:
        return Channel(site, Decoder(FromFolder), MAX_MESSAGE_BYTES, now)

    def _slots_after(self, messages: Sequence[FromFolder], slots: int) -> int:  # noqa: ARG002
        return 1


class FolderConnection(LinkConnection[ToFolder, FromFolder]):
    """The connection of a shared folder. Its frames are wrapped, so that peers can tell them from calls."""

    topics = frozenset({"shares"})

    def keep_alive(self) -> None:
        """Transmit without receiving. Each peer then stops after one window of bytes."""
        self._flush(time.monotonic())

    def _transmit(self, address: str, frame: object) -> None:
        if isinstance(frame, Packet):
            frame = SharePacket(frame)
        elif isinstance(frame, ChannelClosed):
            frame = ShareClosed(frame)
        super()._transmit(address, frame)

    def _frames(self) -> Iterator[tuple[str, object]]:
        for address, frame in super()._frames():
            yield address, frame.frame if isinstance(frame, SharePacket | ShareClosed) else frame
