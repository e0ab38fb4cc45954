"""Short-circuit reads: data on the reader's own machine is read from disk instead of being sent.

Theory
------
Peers and clients on one machine see the same files. Encrypting, sending, receiving and decrypting local data
costs ten times as much as reading it. So the sender offers the file ranges, as HDFS does for a client on a
data node's host, and the reader copies them itself.

This is only an optimisation. The copy is verified against the announced digest like any transfer. If the
ranges are unusable (another user's directory, another file system at the same address, a deleted file), the
bytes are sent normally. Two peers never share a file, since damage to it would affect both replicas.

Two peers are on one machine if their addresses have the same host. A client has no address and checks whether
the peer's is local (`is_this_machine`). Any holder of a peer key can send ranges, so only regular files are
opened (`p2p.storage.file_ranges.read_here`).

This module asks the system for its own addresses.
"""

from __future__ import annotations

import os
import socket
from typing import Any, Final

from p2p.bounds import MAX_PATH_BYTES
from p2p.storage.file_ranges import FileRange
from p2p.transport.addresses import parse_address

# Smaller data fits in one message, which is faster than an offer.
LEAST_OFFERED_BYTES: Final = 256 << 10
MAX_OFFERED_RANGES: Final = 1 << 12


def is_tellable(path: str) -> bool:
    """Whether a path can be sent in a message. Some file names are not valid text."""
    try:
        return len(path.encode()) <= MAX_PATH_BYTES
    except UnicodeEncodeError:
        return False


def parse_ranges(rows: Any) -> list[FileRange]:
    """Parse untrusted ranges.

    Raises:
        ValueError: they are invalid or too many.
    """
    if not isinstance(rows, list) or not 0 < len(rows) <= MAX_OFFERED_RANGES:
        raise ValueError("no list of ranges")
    ranges = []
    for row in rows:
        path, offset, length = row
        if not (isinstance(path, str) and is_tellable(path) and os.path.isabs(path)):
            raise ValueError("a path")
        if type(offset) is not int or type(length) is not int or offset < 0 or length < 0:
            raise ValueError("a range")
        ranges.append(FileRange(path, offset, length))
    return ranges


def is_this_machine(address: str) -> bool:
    """Return whether an address is local, by trying to bind it."""
    host = parse_address(address)
    if host.is_loopback or not host.is_numeric:
        return host.is_loopback
    try:
        with socket.socket(host.family, socket.SOCK_DGRAM) as probe:
            probe.bind((host.host, 0))
    except OSError:  # not ours, or of a family that this machine does not speak
        return False
    return True
