"""Authenticates connections: answers libzmq's questions about CURVE keys (ZAP, https://rfc.zeromq.org/spec/27).

For each handshake libzmq sends a request with the key that the other side has proven to own, and waits.
The answer 200 lets it in and names a user, which libzmq then attaches to every frame of that connection;
400 turns it away. Anything but a known CURVE key gets 400. Frames that are not a ZAP request get no answer.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from p2p.messages.roles import Role

ZAP_DOMAIN = b"ringreduce"
"""With an empty domain, libzmq skips authentication and admits every connection."""

UNKNOWN_KEY = "it does not know our key, which was replaced or is another cluster's: ask for a new token"
OTHER_CLUSTER = "it hung up during the handshake; perhaps it belongs to another cluster"
"""The reasons that `p2p.transport.zmq_sockets` gives a refused sender. "It" is the peer that refused."""

_KEY_BYTES = 32


class Verdict(NamedTuple):
    """The frames of the answer, the granted role (None: refused), and the sender's address."""

    reply: list[bytes]
    role: Role | None
    remote: str


def user_id(key: bytes, role: Role) -> str:
    """Return what libzmq attaches to the frames of a connection: the role, and which of its keys it was."""
    return f"{role.label} {key[:8].hex()}"


def judge(request: Sequence[bytes], users: Mapping[bytes, Role]) -> Verdict | None:
    """Answer one request.

    Args:
        request: It has the frames after ZeroMQ's envelope: version, request id, domain, address, identity,
            mechanism and, for CURVE, the client's public key (32 bytes).
        users: It maps public keys (32 bytes) to roles.

    Returns:
        The verdict, or None for frames that are no ZAP request at all and cannot be answered.
    """
    if len(request) < 6 or request[0] != b"1.0":
        return None
    version, request_id, domain, remote, _identity, mechanism = request[:6]
    role = None
    if domain == ZAP_DOMAIN and mechanism == b"CURVE" and len(request) == 7 and len(request[6]) == _KEY_BYTES:
        role = users.get(request[6])
    if role is None:
        answer = [version, request_id, b"400", b"unknown key", b"", b""]
    else:
        answer = [version, request_id, b"200", b"OK", user_id(request[6], role).encode(), b""]
    return Verdict(answer, role, remote.decode("ascii", "replace"))
