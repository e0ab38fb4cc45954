"""Checks that other machines can use the address that a peer advertises, and chooses its data port."""

from __future__ import annotations

from collections.abc import Iterable

from p2p.errors import BadConfig
from p2p.transfers.short_circuit import is_this_machine
from p2p.transport.addresses import HostPort, outbound_host, parse_address, resolve


def is_loopback_by_accident(text: str, resolved: HostPort) -> bool:
    """Whether a machine's name has resolved to loopback, as its own name does on Debian and Ubuntu."""
    given = parse_address(text)
    is_meant = given.is_numeric or "localhost" in given.host.lower() or "loopback" in given.host.lower()
    return resolved.is_loopback and not is_meant


def resolve_own(text: str, seeds: Iterable[HostPort]) -> HostPort:
    """Resolve an address of this machine. A name that means loopback stands for the way to the seeds.

    Raises:
        BadAddress, NameNotResolved: as `parse_address` and `resolve`.
        BadConfig: the name means loopback, and no seed shows a better address.
    """
    address = resolve(parse_address(text))
    if not is_loopback_by_accident(text, address):
        return address
    for seed in seeds:
        if not seed.is_loopback and (host := outbound_host(seed)):
            return HostPort(host, address.port)
    raise BadConfig(
        f"{parse_address(text).host!r} means {address.host} here (see /etc/hosts), which other machines"
        " cannot reach: give this machine's IP address, or 127.0.0.1 for a ring on this machine alone"
    )


def refuse_loopback(advertised: HostPort, seeds: Iterable[HostPort]) -> None:
    """Refuse to give a loopback address to a peer on another machine.

    Raises:
        BadConfig: the address is loopback, and a seed is on another machine.
    """
    if not advertised.is_loopback:
        return
    for seed in seeds:
        if seed.is_numeric and not is_this_machine(str(seed)):
            better = HostPort(outbound_host(seed) or "IP", advertised.port)
            raise BadConfig(f"the peer at {seed} could not connect to {advertised}: use --listen {better}")


def default_bulk_port(listen: HostPort) -> int:
    """Return the port after that of `listen` if it is free, so that a firewall can allow it; else 0.

    On loopback there is no firewall, and the next port often belongs to a peer that starts later.
    """
    if listen.is_loopback or not 0 < listen.port < 65_535:
        return 0
    return listen.port + 1 if HostPort(listen.host, listen.port + 1).can_listen() else 0
