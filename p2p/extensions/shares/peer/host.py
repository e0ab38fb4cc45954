"""Serves the channels of sessions with `share`. Each has one folder, which may be cached (see `kept`).

A channel closes when its client says so, is gone (`p2p.extensions.calls.peer.presence`) or opens another for
the same share, when its folder fails, and when it rests between two pools while a new one needs its links or
its slot among `MAX_CHANNELS`. Nothing is stored for a restart: the client has every file that a result relies
on.

Drives the folders.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from math import inf

from msgspec.msgpack import Decoder

from mapreduce.errors import describe_os_error
from mapreduce.system.sharing.paths import SharedPaths, split_pattern
from p2p.core.context import Context
from p2p.errors import WireError
from p2p.extensions.calls.peer.channel import Channel
from p2p.extensions.calls.peer.obstacles import sendable
from p2p.extensions.calls.peer.presence import AWAKE_S, expiry
from p2p.extensions.shares.peer.folder import Folder, relative_path
from p2p.extensions.shares.peer.kept.folder_reuse import KeptFolder
from p2p.extensions.shares.peer.kept.shelf import Key, Shelf, key_of
from p2p.extensions.shares.peer.misplaced import Misplaced
from p2p.extensions.shares.peer.places import Places
from p2p.extensions.shares.peer.readonly.relay import Relay
from p2p.extensions.shares.peer.tree import FolderFailed, Tree
from p2p.extensions.shares.peer.work import SharedWork
from p2p.extensions.shares.peer.workers import ShareWorkers
from p2p.files.blobs.extent_copies import ExtentCopies
from p2p.messages import readonly as r
from p2p.messages import shares as s
from p2p.messages.calls import ChannelClosed, Packet
from p2p.storage.job_files import JobFiles
from p2p.tasks.events import RunnerEvent
from p2p.tasks.runner import TaskRunner
from p2p.transport.interface import Connection

MAX_CHANNELS = 64  # each has a thread, and one of the user's 128 instances of inotify
MAX_REASON_CHARS = 1_000


@dataclass(slots=True, eq=False)
class _Client:
    channel: Channel[s.FromFolder, s.ToFolder]
    connection: Connection
    share: str = ""
    key: Key | None = None


@dataclass(eq=False, repr=False)
class ShareHost:
    """The shared folders of one peer. `room` returns how many more bytes the peer can store."""

    _context: Context
    _files: JobFiles
    _runner: TaskRunner
    _copies: ExtentCopies
    _work: SharedWork
    _room: Callable[[], int]
    _shelf: Shelf
    relay: Relay

    def __post_init__(self) -> None:
        self._clients: dict[int, _Client] = {}  # by the id of their end
        self._closings: dict[str, Future[KeptFolder | None]] = {}

    def receive(self, frame: Packet | ChannelClosed, connection: Connection, now: float) -> None:
        """Take a client's frame."""
        client = self._clients.get(frame.sender)
        if client is None or not client.channel.is_addressed_by(frame):
            if isinstance(frame, Packet):
                self._accept(frame, connection, now)
            return
        if isinstance(frame, ChannelClosed):
            self._close(client, "its client has closed it", keeps=True)
            return
        client.connection = connection
        try:
            for message in client.channel.receive(frame, now):
                self._obey(client, message)
        except Exception as error:  # the messages are consumed, and would get no answer
            self._fail(client, error)

    def pump(self, events: list[RunnerEvent], now: float) -> list[RunnerEvent]:
        """Take the runner's events of this turn, and return those that the engine may act on."""
        # Losses come first: the runner has already forgotten their processes.
        passed = [event for event in events if not self._work.holds(event)]
        self.relay.listen(now)
        for client in list(self._clients.values()):
            self._advance(client, now)
        self.relay.flush()
        self._shelf.review(now)
        passed += self._work.advance(now)
        for client in self._clients.values():
            for packet in client.channel.packets(now):
                self._context.answer(client.connection, s.SharePacket(packet))
        return passed

    def next_deadline(self) -> float:
        """When `pump` is due."""
        of_folders = [folder.due_at for folder in self._work.folders.values()]
        of_channels = [client.channel.next_deadline() for client in self._clients.values()]
        return min([*of_folders, *of_channels, self._shelf.next_deadline()])

    def has_delivered(self, now: float) -> bool:
        """Whether every client that is awake has all files, also those that workers wrote as they exited."""
        awake = (folder for folder in self._work.folders.values() if now < folder.channel.heard_at + AWAKE_S)
        return all(folder.due_at == inf and not folder.channel.backlog_bytes for folder in awake)

    def leave(self) -> None:
        """Close all channels, so that no client has to wait for a timeout."""
        for client in list(self._clients.values()):
            self._close(client, "the peer has left")

    def _accept(self, packet: Packet, connection: Connection, now: float) -> None:
        if len(self._clients) >= MAX_CHANNELS and not packet.receiver:
            self._close_resting(lambda _: True)
        if packet.receiver or not packet.sender:
            reason = "the peer has restarted, or has given the channel up"
        elif len(self._clients) >= MAX_CHANNELS:
            reason = f"the peer serves {MAX_CHANNELS} sessions with shared files already"
        else:
            number = self._context.fresh_number()
            self._clients[packet.sender] = _Client(
                Channel(number, Decoder(s.ToFolder), s.MAX_MESSAGE_BYTES, now), connection
            )
            self.receive(packet, connection, now)
            return
        closed = ChannelClosed(sender=packet.receiver, receiver=packet.sender, reason=reason)
        self._context.answer(connection, s.ShareClosed(closed))

    def _obey(self, client: _Client, message: s.ToFolder) -> None:
        folder = self._work.folders.get(client.share)
        match message:
            case s.OpenFolder() if folder is None and message.share:
                self._open(client, message)
            case s.AskRoom():
                client.channel.send(s.Room(self._room_for(folder)))
            case s.MakeBlob() | s.AskLook() if folder is not None:
                folder.take_request(message)
            case s.Entries() if folder is not None:
                folder.take_entries(message)
            case s.Generation() if folder is not None:
                folder.take_generation(message)
            case s.HarvestStored() if folder is not None:
                folder.gate.stored(message.number)
            case r.Found() | r.Listing() | r.Refused() | r.Blocks() | r.Stale() if folder is not None:
                if folder.mounts is not None:
                    folder.mounts.tell(message)
            case _:
                raise FolderFailed(f"the client has sent {type(message).__name__} out of turn")

    def _room_for(self, folder: Folder | None) -> int:
        """A file arrives in a blob, and is copied. One that is cached needs neither, or gives way."""
        offered_bytes = 0 if folder is None else folder.reuse.offered_bytes
        return (self._room() + self._shelf.held_bytes) // 2 + offered_bytes

    def _open(self, client: _Client, request: s.OpenFolder) -> None:
        share = request.share
        shared = _shared_of(request)
        root = self._files.shared_folder(share)
        tree = Tree(root, shared, Places(root, shared, request), Misplaced(request, shared))
        for earlier in list(self._clients.values()):
            if earlier.share == share:
                self._close(earlier, "its client has opened another channel", keeps=True)
        if shared.same_path:
            self._close_resting(lambda folder: folder.has_links)
        client.key = key_of(request, shared)
        self._work.folders[share] = Folder(
            tree,
            self._shelf.take(client.key, tree),
            client.channel,
            ShareWorkers(self._runner, share),
            self._copies,
            self._work.interrupt,
            self._closings.get(share),
            self.relay.open(request, shared, root, client.channel.send) if request.readonly else None,
        )
        client.share = share

    def _close_resting(self, is_in_the_way: Callable[[Folder], bool]) -> None:
        for client in list(self._clients.values()):
            folder = self._work.folders.get(client.share)
            if folder is not None and folder.is_resting and is_in_the_way(folder):
                self._close(client, "it was idle, and was removed for another share", keeps=True)

    def _advance(self, client: _Client, now: float) -> None:
        if now >= expiry(heard_at=client.channel.heard_at, closed_at=client.connection.closed_at):
            self._close(client, "its client was silent for too long", keeps=True)
        elif client.share:
            try:
                self._work.folders[client.share].advance(now)
            except Exception as error:  # its results would wait for ever
                self._fail(client, error)

    def _fail(self, client: _Client, error: Exception) -> None:
        if isinstance(error, OSError):
            reason = describe_os_error(error)
        elif isinstance(error, FolderFailed | WireError):
            reason = str(error)
        else:
            reason = f"unexpected {error!r}"
        self._context.warn(f"closes a shared folder: {reason}")
        self._close(client, sendable(reason)[:MAX_REASON_CHARS])

    def _close(self, client: _Client, reason: str, *, keeps: bool = False) -> None:
        del self._clients[client.channel.other_id]
        if client.share:
            folder = self._work.withdraw(client.share, f"the shared folder was closed: {reason}")
            self.relay.close(client.share)
            self._closings = {share: work for share, work in self._closings.items() if not work.done()}
            self._closings[client.share] = folder.close(keeps=keeps)
            if keeps and client.key is not None:
                self._shelf.put(client.key, self._closings[client.share])
        self._context.answer(client.connection, s.ShareClosed(client.channel.closing(reason)))


def _shared_of(request: s.OpenFolder) -> SharedPaths:
    """Decode what a client shares. Raises `FolderFailed` for a name that leads out of the folder."""
    patterns = tuple(map(os.fsdecode, request.patterns))
    parts = [os.fsencode(part) for pattern in patterns for part in split_pattern(pattern)]
    for name in filter(None, (*parts, request.project_name, request.home)):
        relative_path(name)
    project = os.fsdecode(request.roots[0]) if request.roots else ""
    return SharedPaths(
        root=os.sep if request.project_name else project,
        paths=tuple(map(relative_path, request.paths)),
        patterns=patterns,
        same_path=request.same_path,
        project_name=os.fsdecode(request.project_name),
        aliases=tuple((relative_path(alias), relative_path(target)) for alias, target in request.aliases),
        home=os.fsdecode(request.home),
        readonly=tuple(relative_path(one.path) for one in request.readonly),
        holes=tuple(map(relative_path, request.holes)),
    )
