"""Parses and resolves network addresses.

``host:port``, ``[ipv6]:port``, ``host`` (the default port), ``:port`` (loopback).  Names are resolved once,
when a process starts: libzmq would look them up in its I/O thread, where a slow resolver stops all traffic.
"""

from __future__ import annotations

import ipaddress
import re
import socket

from msgspec import Struct

from membership.view import BULK_PORT_META, Member
from p2p.errors import BadAddress, NameNotResolved

DEFAULT_PORT = 7700

_HOST = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,253}[A-Za-z0-9.])?")


class HostPort(Struct, frozen=True):
    """A host, by name or number, and a port; 0 asks the system for a free one."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_numeric(self) -> bool:
        """Whether the host is an IP address, so that connecting needs no resolver."""
        return self._ip() is not None

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach it.  Of unresolved names, only "localhost" counts."""
        return self.host == "localhost" if (ip := self._ip()) is None else ip.is_loopback

    @property
    def is_wildcard(self) -> bool:
        """Whether it means all interfaces, so that other peers cannot connect to it."""
        return (ip := self._ip()) is not None and ip.is_unspecified

    @property
    def family(self) -> socket.AddressFamily:
        """The family of a socket for it."""
        return socket.AF_INET6 if ":" in self.host else socket.AF_INET

    def can_listen(self) -> bool:
        """Whether the host is this machine and the port is free."""
        try:
            socket.create_server((self.host, self.port), family=self.family).close()
        except OSError:
            return False
        return True

    def _ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        try:
            return ipaddress.ip_address(self.host)
        except ValueError:
            return None


def bulk_address(member: Member) -> str:
    """Return the address at which a member receives data transfers; "" if it advertises no port."""
    port = dict(member.meta).get(BULK_PORT_META)
    return f"{host_of(member.address)}:{port}" if port is not None else ""


def host_of(address: str) -> str:
    """Return the host part of an advertised address, unchanged."""
    return address.rpartition(":")[0]


def parse_address(text: str) -> HostPort:
    """Read an address.

    Raises:
        BadAddress: the text is not an address.
    """
    shape = f"{text!r} is not an address: write HOST:PORT, as in 127.0.0.1:{DEFAULT_PORT}"
    host = text.strip()
    port_text = ""
    if host.startswith("["):
        host, bracket, rest = host[1:].partition("]")
        if not bracket or ":" not in host or (rest and not rest.startswith(":")):
            raise BadAddress(shape)
        port_text = rest[1:]
    elif host.count(":") <= 1:
        host, _, port_text = host.partition(":")
    host = host or "127.0.0.1"
    if not (HostPort(host, 0).is_numeric if ":" in host else _HOST.fullmatch(host)):
        raise BadAddress(shape)
    if not port_text:
        return HostPort(host, DEFAULT_PORT)
    if not (port_text.isascii() and port_text.isdigit()) or int(port_text) > 65_535:
        raise BadAddress(f"{text!r}: {port_text!r} is not a port: use a number from 0 to 65535")
    return HostPort(host, int(port_text))


def resolve(address: HostPort) -> HostPort:
    """Resolve the host to an IP address, preferring IPv4. Blocks on the system's resolver.

    Raises:
        NameNotResolved: the resolver does not know the name.
    """
    if address.is_numeric:
        return address
    try:
        found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        reason = getattr(error, "strerror", None) or "not a host name"
        raise NameNotResolved(f"the name {address.host!r} does not resolve: {reason}") from None
    found.sort(key=lambda entry: entry[0] != socket.AF_INET)
    return HostPort(str(found[0][4][0]), address.port)


def outbound_host(towards: HostPort) -> str | None:
    """Return the local address used to reach another host, or None. Sends nothing."""
    with socket.socket(towards.family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((towards.host, towards.port or DEFAULT_PORT))
        except OSError:
            return None
        return str(probe.getsockname()[0])
