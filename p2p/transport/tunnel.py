"""Which route the clients of this process take to a ring.

A command makes several clients in several threads, and all of them need the same route. So routes belong to
the process. The first of these applies:

1. The route that the user chose with `--via`, for this ring or for all (`choose`). After `up --over-ssh`,
   that host is instead the jump host of route 3.
2. In a peer with `--ssh-routes` and in its children, that peer's forwardings (`p2p.transport.peer_routes`).
3. Once a client was given a peer that `up` started, the route that `p2p.transport.route_finder` finds.
   With a token of `up --over-ssh`, that of `p2p.transport.token_routes`, which includes route 1.
4. The direct route. A peer behind an address translation and its children reach that peer where it listens,
   because many routers do not pass a host's connections to its own public address.

A command that asks no peer starts no ssh.
"""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from p2p.errors import NoPeerReached
from p2p.transport.addresses import HostPort
from p2p.transport.route import DIRECT, PENDING, Route, Way

if TYPE_CHECKING:
    from p2p.transport.keys import KeySet, SshHost


LENT_VARIABLE = "RINGREDUCE_OWN_FORWARDS"  # a peer sets it to `PeerRoutes.lent`
_TRANSLATION_VARIABLE = "RINGREDUCE_OWN_TRANSLATION"  # ADVERTISED=LISTENING


class _Via(Route):
    """The route through one SSH host, and no other."""

    def __init__(self, host: str) -> None:
        from p2p.transport.forwarder import Forwarder

        self.host = host
        self._forwarder = Forwarder(host, may_ask=True)
        self._has_logged_in = False

    @property
    def is_tunnelled(self) -> bool:
        return True

    def way(self, address: str) -> Way:
        return self._forwarder.way(address)

    def prepare(self, address: str) -> None:
        """Raise if the first login fails. After it, links fail, and clients retry as after any fault."""
        if self._has_logged_in:
            return
        from p2p.transport.ssh import ssh_command

        ssh_command(self.host)  # raises for a bad name or a missing ssh, which are errors of usage
        while (way := self.way(address)) == PENDING:
            time.sleep(0.01)
        if way.failure:
            self._forwarder.end_pause()
            raise NoPeerReached(way.failure)
        self._has_logged_in = True

    def close(self) -> None:
        self._forwarder.close()


class _Borrowed(Route):
    """The route through the forwardings of this host's peer."""

    def __init__(self, folder: str) -> None:
        self._folder = folder

    def way(self, address: str) -> Way:
        try:
            text = os.readlink(os.path.join(self._folder, address))
        except OSError:
            return Way(address=address)
        return Way(path=text) if os.path.isabs(text) else Way(address=text)


class _Translated(Route):
    """The direct route, except that it reaches this host's peer where that listens."""

    def __init__(self, translation: str) -> None:
        self._advertised, _, self._listening = translation.partition("=")

    def way(self, address: str) -> Way:
        return Way(address=self._listening if address == self._advertised else address)


# All by the ring's public key.
directories: dict[str, Path] = {}  # from which its keys were loaded
hosts_of_tokens: dict[str, Sequence[SshHost]] = {}
_chosen: dict[str | None, Route] = {}
_found: dict[str, Route] = {}


def _leave_logins_to_parent() -> None:
    """A forked child cannot watch its parent's ssh, and has neither the search's thread nor sound locks."""
    _found.clear()
    for ring, route in _chosen.items():
        if isinstance(route, _Via):
            _chosen[ring] = _Via(route.host)


os.register_at_fork(after_in_child=_leave_logins_to_parent)


def choose(host: str, ring: str | None = None) -> None:
    """Route this process's clients through an SSH host, or directly if `host` is "".

    Args:
        host: It is an SSH destination.
        ring: This applies only to the ring with that public key. None means all rings.
    """
    present = _chosen.get(ring)
    if not (isinstance(present, _Via) and present.host == host):
        release(ring)
        _chosen[ring] = _Via(host) if host else DIRECT


def release(ring: str | None = None) -> None:
    """Undo `choose`."""
    _chosen.pop(ring, DIRECT).close()


def follow(directory: Path, ring: str) -> None:
    """End all logins for a ring. Its next clients find their route from the `ring.json` in `directory`."""
    release(ring)
    _found.pop(ring, DIRECT).close()
    directories[ring] = directory


def note_translation(advertised: str, listening: HostPort) -> None:
    """Tell the clients of this peer's process, and of its later children, where it listens."""
    if listening.is_wildcard:
        listening = HostPort("::1" if ":" in listening.host else "127.0.0.1", listening.port)
    os.environ[_TRANSLATION_VARIABLE] = f"{advertised}={listening}"


def introduce(keys: KeySet, addresses: Sequence[str], *, begins_directly: bool = False) -> None:
    """Note the peers that a client is given, which decide about the route; see `RouteFinder`."""
    ring = keys.ring.public
    if ring in _found:
        return
    if folder := os.environ.get(LENT_VARIABLE):
        _found[ring] = _Borrowed(folder)
    elif ring in directories:
        from p2p.transport.route_finder import RouteFinder

        finder = RouteFinder(
            directories[ring], keys, jump=lambda: _chosen_host(ring), begins_directly=begins_directly
        )
        if finder.leads_to(addresses):
            _found.setdefault(ring, finder)
    elif any(host.address in addresses for host in hosts_of_tokens.get(ring, ())):
        from p2p.transport.token_routes import TokenRoutes

        _found.setdefault(ring, TokenRoutes(hosts_of_tokens[ring], keys, jump=lambda: _chosen_host(ring)))
    if translation := os.environ.get(_TRANSLATION_VARIABLE):
        _found.setdefault(ring, _Translated(translation))


def route_of(ring: str) -> Route:
    """Return the route to the ring with this public key."""
    found = _found.get(ring, DIRECT)
    if found.logs_in_to_each_host and _chosen_host(ring):
        return found
    return _chosen.get(ring) or _chosen.get(None) or found


def _chosen_host(ring: str) -> str:
    chosen = _chosen.get(ring) or _chosen.get(None)
    return chosen.host if isinstance(chosen, _Via) else ""
