"""Knocks: plain TCP connections that test whether a port is open and are closed immediately.

Theory
------
Only a refusal is informative: the host reports that no process has the port. A successful connection shows
that a process exists, not that it is healthy. Any other outcome (no route, timeout, out of descriptors) may
be a local or network fault. `membership.probing.hints` decides what follows from a refusal.

The target sees a connection that closes before its handshake and counts it as rejected ("unfinished"). So the
transport knocks only if it has no connected link. For a live peer this happens after it was stopped for
seconds and its links were closed; it then counts the abandoned links too.

*Through SSH*, the local ssh accepts every connection, and closes it if the far sshd is refused. A peer's
libzmq sends its greeting unasked. So a refusal is an end without a byte, while ssh still listens. A login
that fails or ends says nothing about the peer.
"""

from __future__ import annotations

import errno
import socket

from msgspec import Struct

from p2p.errors import BadAddress
from p2p.transport.addresses import parse_address
from p2p.transport.route import Way

KNOCK_LIMIT_S = 2.0  # later an answer would be of no use
MAX_KNOCKS = 32  # under way; further ones are not made


class _Knock(Struct, frozen=True):
    socket: socket.socket
    address: str
    result: int  # the immediate result of connecting
    ends_at: float
    path: str  # of the forwarding; "" for TCP


def _connect(way: Way) -> tuple[socket.socket, int]:
    """Begin a connection; return its socket and the immediate result."""
    destination: str | tuple[str, int] = way.path
    family: int = socket.AF_UNIX
    if not way.path:
        target = parse_address(way.address)
        if not target.is_numeric:
            raise BadAddress(f"resolving {way.address} would block")
        family, destination = target.family, (target.host, target.port)
    made = socket.socket(family)
    made.setblocking(False)
    return made, made.connect_ex(destination)


def _is_refused_behind_ssh(knock: _Knock) -> bool:
    try:
        if knock.result != 0 or knock.socket.recv(1):
            return False
        again, result = _connect(Way(path=knock.path))
    except OSError:  # also if nothing has come yet
        return False
    again.close()
    return result == 0


class Knocks:
    """The pending knocks, by descriptor. The owner polls them: TCP for writing, a forwarding for reading."""

    def __init__(self) -> None:
        self._under_way: dict[int, _Knock] = {}

    def __len__(self) -> int:
        return len(self._under_way)

    def begin(self, address: str, way: Way, now: float) -> int | None:
        """Knock at ``host:port``; returns the descriptor to watch, None where that was not possible."""
        if len(self._under_way) >= MAX_KNOCKS or not (way.address or way.path):
            return None
        try:
            made, result = _connect(way)
        except (BadAddress, OSError):
            return None
        self._under_way[made.fileno()] = _Knock(made, address, result, now + KNOCK_LIMIT_S, way.path)
        return made.fileno()

    def end(self, descriptor: int) -> str | None:
        """Close a knock, answered or not; returns the address if it was refused there."""
        knock = self._under_way.pop(descriptor)
        with knock.socket:
            if knock.path:
                return knock.address if _is_refused_behind_ssh(knock) else None
            result = knock.result
            if result in (0, errno.EINPROGRESS):
                result = knock.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return knock.address if result == errno.ECONNREFUSED else None

    def overdue(self, now: float) -> list[int]:
        """The descriptors of those that have waited long enough."""
        return [descriptor for descriptor, knock in self._under_way.items() if knock.ends_at <= now]

    def close(self) -> None:
        """Close all."""
        for knock in self._under_way.values():
            knock.socket.close()
        self._under_way.clear()
