"""What a peer and its FUSE server say to each other, besides the client's questions and answers.

This module reads and writes a socket.
"""

from __future__ import annotations

import socket
import struct
from typing import Generic, TypeVar

from msgspec import Struct
from msgspec.msgpack import Decoder, encode

from membership.bounds import NodeId
from p2p.messages import readonly as r
from p2p.messages.relay import AskRelay, Relayed

READ_BYTES = 256 << 10
_LENGTH = struct.Struct("<I")
Sent = TypeVar("Sent")
Received = TypeVar("Received")


class Setup(Struct, frozen=True, array_like=True, tag=100):
    """The first message to a server.

    Attributes:
        folder: It is the working folder, in which the mount points exist.
        nested: These are the shared folders that are in read-only ones.
        exempt: Workers mount folders of the host, such as their `.venv`, at these paths inside read-only
            ones.
        first_number: The server's first question has this number. It is random: an answer names only a
            number, and may be for an earlier server of the share, even one from before this peer's restart.
    """

    share: str
    folder: bytes
    paths: tuple[r.ReadonlyPath, ...]
    nested: tuple[bytes, ...]
    cache: bytes
    cache_bytes: int
    exempt: tuple[bytes, ...] = ()
    first_number: int = 0


class Homes(Struct, frozen=True, array_like=True, tag=101):
    """The peers that may be asked for blocks, and this one."""

    me: NodeId
    others: tuple[NodeId, ...]


class WithPeer(Struct, frozen=True, array_like=True, tag=102):
    """A question or an answer, from or for another peer."""

    peer: NodeId
    question: AskRelay | None = None
    answer: Relayed | None = None


class Check(Struct, frozen=True, array_like=True, tag=103):
    """Answer once the kernel has forgotten all names that were stale so far."""

    number: int


class Checked(Struct, frozen=True, array_like=True, tag=104):
    """The answer to `Check`."""

    number: int


class Ready(Struct, frozen=True, array_like=True, tag=105):
    """All is mounted: in the server's own namespace, or else for the whole host."""

    has_namespace: bool


class Failed(Struct, frozen=True, array_like=True, tag=106):
    """The mounts must not be used any more; see `Unservable`."""

    path: bytes
    reason: str
    is_final: bool = False


class Written(Struct, frozen=True, array_like=True, tag=107):
    """A process has tried to change a path. It gets its error only after this was sent."""

    path: bytes


class CacheBound(Struct, frozen=True, array_like=True, tag=108):
    """A new bound of the disk cache. It replaces `Setup.cache_bytes`."""

    size_bytes: int


ToServer = Setup | CacheBound | Homes | WithPeer | Check | r.ToMount
FromServer = Ready | r.NeedsCopy | WithPeer | Checked | Failed | Written | r.Question | r.ReadsWaiting


class Pipe(Generic[Sent, Received]):
    """One end of a stream of messages. It blocks if its socket does.

    Attributes:
        is_closed: The other end is gone.
    """

    def __init__(self, connection: socket.socket, decoder: Decoder[Received]) -> None:
        self.connection = connection
        self.is_closed = False
        self._decoder = decoder
        self._inbox = bytearray()
        self._outbox = bytearray()

    @property
    def backlog_bytes(self) -> int:
        """How much waits for `flush`."""
        return len(self._outbox)

    def send(self, message: Sent) -> None:
        """Have a message leave with the next `flush`."""
        data = encode(message)
        self._outbox += _LENGTH.pack(len(data))
        self._outbox += data

    def flush(self) -> None:
        """Write as much as the socket takes."""
        try:
            while self._outbox:
                del self._outbox[: self.connection.send(self._outbox)]
        except BlockingIOError:
            pass
        except ConnectionError:  # `receive` tells, after the other end's last words
            self._outbox.clear()

    def receive(self) -> list[Received]:
        """Read once, and return the messages that are complete."""
        try:
            data = self.connection.recv(READ_BYTES)
        except BlockingIOError:
            return []
        except ConnectionError:
            data = b""
        self.is_closed = not data
        self._inbox += data
        messages = []
        while len(self._inbox) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(self._inbox)[0]
            if len(self._inbox) < end:
                break
            messages.append(self._decoder.decode(memoryview(self._inbox)[_LENGTH.size : end]))
            del self._inbox[:end]
        return messages
