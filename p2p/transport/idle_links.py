"""Asks the kernel whether a connection's link is waiting for busy processors.

Theory
------
Chunks that wait for a core are acknowledged as late as chunks that wait for a slow link. But the kernel
handles TCP without waiting for any process, so it can tell the two apart. A link is *idle* if all this holds:

- The other machine's kernel has acknowledged what was sent. A link that limits a flow always has a queue.
- The kernel has measured a fast delivery.
- This thread has lately had to wait for a core. Without that, the first two may only show a nearby proxy
  with a slow link behind it.

Where the system does not say, no link is idle. The answer only steers `p2p.transfers.compression`.

This module reads socket options, a clock and /proc.
"""

from __future__ import annotations

import socket
import struct
import sys
import threading
import time
from functools import cache, lru_cache
from math import inf
from typing import Any, Final

from mapreduce.system.core_waits import ran_and_waited_s
from p2p.transport.addresses import parse_address

LEAST_BYTES_PER_S: Final = 70_000_000
DELAYED_SEGMENTS: Final = 2  # a receiver need not acknowledge so few at once
PERIOD_S: Final = 0.25
WAITING_SHARE: Final = 0.25  # of the time on a core
# `tcpi_unacked` and `tcpi_delivery_rate` of Linux's `struct tcp_info`.
_TCP_INFO: Final = struct.Struct("=24xI132xQ")


class _CoreWaits(threading.local):
    """How long the calling thread has run, and waited for a core."""

    _read_at = -inf
    _ran_s = _waited_s = 0.0
    _are_long = False

    def are_long(self) -> bool:
        now = time.monotonic()
        if now - self._read_at >= PERIOD_S:
            self._read_at = now
            ran_s, waited_s = ran_and_waited_s()
            self._are_long = waited_s - self._waited_s > WAITING_SHARE * (ran_s - self._ran_s)
            self._ran_s, self._waited_s = ran_s, waited_s
        return self._are_long


_core_waits = _CoreWaits()


def is_link_idle(descriptor: int, address: str = "") -> bool:
    """Return whether the link of a TCP connection is idle at this moment.

    Args:
        address: The connection must lead there. libzmq may have closed it, and descriptors are reused.
    """
    if sys.platform != "linux" or not _core_waits.are_long():
        return False
    if address and not _leads_to(descriptor, address):
        return False
    info = _ask("getsockopt", descriptor, socket.IPPROTO_TCP, socket.TCP_INFO)
    if len(info) < _TCP_INFO.size:
        return False
    unacknowledged, bytes_per_s = _TCP_INFO.unpack(info)
    return bool(unacknowledged <= DELAYED_SEGMENTS and bytes_per_s >= LEAST_BYTES_PER_S)


def _leads_to(descriptor: int, address: str) -> bool:
    port, host = _packed(address)
    found = _ask("getpeername", descriptor)
    return found[2:4] == port and host in found[4:]


@lru_cache(maxsize=256)  # parsing takes longer than asking the kernel
def _packed(address: str) -> tuple[bytes, bytes]:
    parsed = parse_address(address)
    return parsed.port.to_bytes(2), socket.inet_pton(parsed.family, parsed.host.partition("%")[0])


def _ask(function: str, *arguments: int) -> bytes:
    """Return what a libc function puts into its buffer; b"" if it fails.

    A `socket.socket` would own the descriptor, and closing a duplicate could release a file's locks.
    """
    import ctypes

    buffer = ctypes.create_string_buffer(_TCP_INFO.size)
    size = ctypes.c_uint(len(buffer))
    has_failed = getattr(_libc(), function)(*arguments, buffer, ctypes.byref(size))
    return b"" if has_failed else buffer.raw[: size.value]


@cache
def _libc() -> Any:
    import ctypes

    return ctypes.PyDLL(None)  # keeps the interpreter lock, as these calls do not wait
