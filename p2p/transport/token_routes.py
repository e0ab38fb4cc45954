"""The route of a token's holder to a ring of `up --over-ssh`.

The token lists the hosts, but holds no SSH key: the holder logs in to each with an account of their own.
Ports may be open to them all the same, directly or from the host of `--via`, so that is tried first. One such
route often reaches only some peers. So the search takes the route that reaches the most, and names the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path

from mapreduce.system.warning_lines import warn
from p2p.transport.addresses import parse_address
from p2p.transport.keys import KeySet, SshHost
from p2p.transport.route import DIRECT, Route
from p2p.transport.route_finder import Race, RouteFinder, Tunnels
from p2p.transport.saved_ring import SavedHost, SavedRing

_REMEDY = "this ring is reached over SSH, so you need a login on each host"


class TokenRoutes(RouteFinder):
    """A `RouteFinder` whose hosts come from a token."""

    _wants_all = True

    def __init__(self, hosts: Sequence[SshHost], keys: KeySet, *, jump: Callable[[], str]) -> None:
        self._listed = [_saved_host(host) for host in hosts]
        super().__init__(Path(), keys, jump=jump)

    def _reread(self) -> None:
        self.saved = SavedRing(hosts=self._listed, over_ssh=True)
        self.hosts = {host.address: host for host in self._listed}

    def _first_guess(self, _via: str) -> Route:
        return Tunnels(self, (self.jump(), ""), may_ask=True) if self.jump() else DIRECT

    def _candidates(self, now: float) -> list[Route]:
        if self._searched_at == -inf and not self._has_worked:  # the command is just starting
            return [self._present, Tunnels(self, None, may_ask=True)]
        return super()._candidates(now)

    def _conclude(self, race: Race, now: float) -> None:
        super()._conclude(race, now)
        if race.winner is None:
            self.trouble += f"; {_REMEDY}" if self.trouble else ""
            return
        by_own_hosts = list(race.trials.values())[-1]  # its reasons are those of the logins
        for address in sorted(self.hosts.keys() - race.trials[race.winner].reached):
            reason = by_own_hosts.failures.get(address) or race.trials[race.winner].failures[address]
            warn(f"this machine cannot reach peer {address} ({reason}); {_REMEDY}")


def _saved_host(host: SshHost) -> SavedHost:
    """Name a host by its IP address: the owner's name for it may mean nothing here."""
    ip = parse_address(host.address).host
    # ssh takes no port beside an IPv6 address; the holder's configuration can give it.
    name = ip if host.sshd_port == 22 or ":" in ip else f"ssh://{ip}:{host.sshd_port}"
    return SavedHost(name=name, address=host.address, target=host.target, is_up=True)
