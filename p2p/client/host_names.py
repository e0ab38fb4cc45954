"""Matches a ring's members with the hosts of `up`: names them, and reports missing hosts.

A peer of `up` is named as the user named its host. Another peer has its host name, or its address if several
peers share that name. Peers on loopback keep their ids, because their host tells nothing.

Shell: reads `ring.json`.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Sequence

from mapreduce.engines.ring.replicas.environment_rules import host_of
from mapreduce.system import peer_names
from mapreduce.system.plain_text import plain
from mapreduce.system.warning_lines import warn
from membership.view import Member
from p2p.errors import BadConfig
from p2p.messages.shortfall import PeerRow
from p2p.transport import saved_ring
from p2p.transport.addresses import parse_address
from p2p.transport.saved_ring import SavedHost


def hosts_at(addresses: Collection[str]) -> list[SavedHost]:
    """Return the hosts of the ring of `up` that has one of these addresses, if this process uses it."""
    for directory in list(saved_ring.in_use):
        with contextlib.suppress(BadConfig):
            hosts = saved_ring.load(directory).hosts  # anew: `up` and `down` may run beside a notebook
            if any(host.is_up and host.address in addresses for host in hosts):
                return hosts
    return []


def names_of(members: Sequence[Member], absent: Sequence[PeerRow] = ()) -> dict[str, str]:
    """Return the names of the members and absent peers that have one, by id."""
    peers = [PeerRow(node=one.id, address=one.address, host=host_of(one)) for one in members]
    peers += absent
    saved = {host.address: host.name for host in hosts_at({one.address for one in peers})}
    sharing = Counter(host for host, _ in {(one.host, one.address) for one in peers})
    names: dict[str, str] = {}
    for peer in peers:
        if peer.address in saved:
            names[peer.node] = saved[peer.address]
        elif peer.host and not parse_address(peer.address).is_loopback:
            is_unique = sharing[peer.host] == 1 and peer.host not in saved.values()
            names[peer.node] = plain(peer.host) if is_unique else peer.address
    return names


def members_called(members: Sequence[Member], text: str) -> list[Member]:
    """Return the members with this id, address or name; else those with this host name or IP address."""
    found = [one for one in members if text in (one.id, one.address, peer_names.name_of(one.id))]
    return found or [one for one in members if text in (host_of(one), parse_address(one.address).host)]


def missing_text(members: Sequence[Member]) -> str:
    """Say which hosts of `up` should run a peer and have none in the ring; "" if none."""
    present = {one.address for one in members if one.status.in_ring}
    hosts = [host for host in hosts_at(present) if host.is_up]
    missing = sorted(host.name for host in hosts if host.address not in present)
    if not missing:
        return ""
    risk = ", so jobs may wait after another loss" if len(present) == 2 else ""
    leave = "; 'ringreduce down localhost' leaves this machine out" if "localhost" in missing else ""
    return (
        f"the ring lacks {', '.join(missing)} ({len(missing)} of {len(hosts)} hosts){risk}: 'ringreduce up'"
        f" restarts peers, and 'ringreduce down --forget HOST' drops a host that is gone{leave}"
    )


def hear_of(members: Sequence[Member]) -> None:
    """Have messages name these members from now on, and warn once of missing hosts."""
    peer_names.learn(names_of(members))
    text = missing_text(members)
    if text and not any(map(saved_ring.is_locked, list(saved_ring.in_use))):  # else the absence is planned
        warn(text)


def hear_of_absent(absent: Sequence[PeerRow], members: Sequence[Member]) -> None:
    """Have messages name these peers too. After a restart of the ring, they are not among its members."""
    if located := [peer for peer in absent if peer.address]:
        peer_names.learn(names_of(members, located))


def without_repeats(warnings: Sequence[str], absence: str, members: Sequence[Member]) -> list[str]:
    """Return the peers' warnings, without the one about an `absence` if `hear_of` has explained that."""
    return [text for text in warnings if not (text == absence and missing_text(members))]
