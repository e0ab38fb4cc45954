"""Finds a client's route to a ring of `up`, and another one whenever no peer answers.

Theory
------
The route in `ring.json` is only the first guess: its host may die, and the laptop may change networks.

state      event                                         next
---------  --------------------------------------------  -----------------------------------------------
content    a frame is sent                               waiting
waiting    silence from all peers, or a client gives up  searching
any        the tunnel's ssh ends                         searching
any        a peer answers                                content
searching  a route wins                                  content; the transports reopen their links
searching  all routes have failed                        waiting, for a growing time; the route stays

A search is a race (`Race`) between the present route, the direct one, and a new login to each host. They
start one after another without waiting for timeouts, as in Happy Eyeballs (RFC 8305). The present route has a
head start, so a long question or one dead peer causes no login. A route reaches a peer when the CURVE
handshake succeeds, so a stranger at the same address in another network does not count.

Peers of `up --over-ssh` have no open port, so each is reached through its own host. A search then only
replaces logins that have stalled.

*Safety.* To clients and peers, a change of route is a broken connection, which both survive anyway. So a
wrong choice costs only time.

The search has its own thread, and asks nobody. Only the logins of the first guess may ask a person, and the
race stands still meanwhile: if another route won, the rest of a password would go to the shell.
"""

from __future__ import annotations

import atexit
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from p2p.errors import BadConfig
from p2p.transport import saved_ring
from p2p.transport.addresses import HostPort, parse_address
from p2p.transport.interface import LinkFailed
from p2p.transport.keys import KeySet
from p2p.transport.route import DIRECT, Route, Way
from p2p.transport.saved_ring import SavedHost, SavedRing
from p2p.transport.zap import UNKNOWN_KEY
from p2p.transport.zmq_transport import ZmqTransport

if TYPE_CHECKING:
    from p2p.transport.forwarder import Forwarder


STAGGER_S = 1.0  # between the starts of two routes; also the patience with a route that has never worked
PATIENCE_S = 3.0  # with one that has: the silence before a search, and its head start
MAX_PAUSE_S = 10.0  # between searches
DENIED_PAUSE_S = 300.0  # before another login to a host that refused our keys
SETTLE_S = 0.5  # for a winner's other handshakes: peers report one that is broken off as a stranger
REREAD_S = 1.0
POLL_S = 0.01

Gateway = tuple[str, str]  # an SSH destination and its jump host
_HERE: Gateway = ("localhost", "")


class Tunnels(Route):
    """A route through SSH: through one gateway, or without one to each peer through its own host."""

    def __init__(self, finder: RouteFinder, gateway: Gateway | None, *, may_ask: bool = False) -> None:
        self.gateway = gateway
        self._finder = finder
        self._may_ask = may_ask
        self._forwarders: dict[tuple[Gateway, str], Forwarder] = {}

    @property
    def is_tunnelled(self) -> bool:
        return True

    def way(self, address: str) -> Way:
        host = self._finder.hosts.get(address)
        own_gateway = (host.name, host.jump) if host else _HERE
        gateway = self.gateway or own_gateway
        target = address
        if host and host.target and gateway == own_gateway:
            target = str(HostPort(host.target, parse_address(address).port))
        if self.gateway is None and own_gateway == _HERE:
            return Way(address=target)
        if self.gateway is None and self._finder.jump() not in ("", gateway[0]):
            gateway = gateway[0], self._finder.jump()
        key = gateway, "" if self.gateway else target  # sshd reads the targets of the ring's key at login
        if key not in self._forwarders:
            self._forwarders.setdefault(key, self._forwarder(*gateway))
        return self._forwarders[key].way(target)

    def close(self) -> None:
        for forwarder in list(self._forwarders.values()):
            forwarder.close()

    def _forwarder(self, name: str, jump: str) -> Forwarder:
        from p2p.transport.forwarder import Forwarder
        from p2p.transport.ssh import path_option

        options = []
        if self.gateway is None and self._finder.saved.identity:  # it opens only the host's own peer
            options.append(path_option("IdentityFile", self._finder.directory / self._finder.saved.identity))
            # From an agent, the user's own ssh would offer this key first, and then get no shell.
            options.append("-oAddKeysToAgent=no")
            # ssh offers an agent's keys first, even with IdentitiesOnly, and each may need a confirmation.
            options += ["-oIdentitiesOnly=yes", "-oIdentityAgent=none"]
        return Forwarder(name, options, jump=jump, may_ask=self._may_ask, has_key=bool(options))


class Trial:
    """Handshakes with all peers over one route.

    Attributes:
        reached: A peer of the ring has answered at these addresses.
        failures: It gives the reason for each address that has failed so far.
    """

    def __init__(self, keys: KeySet, route: Route, addresses: Sequence[str]) -> None:
        self.reached: set[str] = set()
        self.failures: dict[str, str] = {}
        self._addresses = addresses
        self._transport = ZmqTransport(keys, route=lambda: route)
        for address in addresses:
            self._transport.connect(address)

    def poll(self) -> None:
        """Update the attributes."""
        self._transport.wait(0.0)
        self.reached.update(filter(self._transport.is_connected, self._addresses))
        for notice in self._transport.take_notices():
            if isinstance(notice, LinkFailed):
                self._transport.forget(notice.address)
                if notice.reason == UNKNOWN_KEY:  # it is our ring, and no other route would help
                    self.reached.add(notice.address)
                else:
                    self.failures[notice.address] = notice.reason

    def close(self) -> None:
        """Hang up."""
        self._transport.close()


class Race:
    """Decides when each route is tried, and which one wins. The first route is the present one.

    Hosts reach each other, so a tunnel wins with its first peer. A firewall may show the laptop only some
    peers, so a change to the direct route needs all of them, unless all tunnels fail. With `wants_all`, every
    route needs all of them, or else the one that reaches the most wins.
    """

    def __init__(
        self,
        routes: Sequence[Route],
        begin: Callable[[Route], Trial],
        peer_count: int,
        head_start_s: float,
        *,
        wants_all: bool = False,
    ) -> None:
        self._wants_all = wants_all
        self.trials: dict[Route, Trial] = {}
        self.winner: Route | None = None
        self._routes = routes
        self._begin = begin
        self._peer_count = peer_count
        self._head_start_s = head_start_s
        self._next_at = -inf
        self._won_at = inf

    def step(self, now: float, *, is_held: bool = False) -> bool:
        """Look at the trials and begin the next if it is due; return whether the race goes on.

        While it `is_held`, no route begins or wins, and the head start begins anew.
        """
        for trial in self.trials.values():
            trial.poll()
        if is_held and self.trials:
            self._next_at = now + self._head_start_s
            return True
        is_open = False
        for route, trial in self.trials.items():
            is_complete = len(trial.reached | trial.failures.keys()) == self._peer_count
            needs_all = self._wants_all or (route is DIRECT and route is not self._routes[0])
            if len(trial.reached) >= (self._peer_count if needs_all else 1):
                self.winner = route
                self._won_at = min(self._won_at, now)
                return not is_complete and now < self._won_at + SETTLE_S
            is_open |= not is_complete
        untried = self._routes[len(self.trials) :]
        if not untried and not is_open:
            counts = {route: len(trial.reached) for route, trial in self.trials.items() if trial.reached}
            self.winner = max(counts, key=counts.__getitem__, default=None)
            return False
        if untried and (now >= self._next_at or not is_open):
            self._next_at = now + (STAGGER_S if self.trials else self._head_start_s)
            self.trials[untried[0]] = self._begin(untried[0])
        return True


class RouteFinder(Route):
    """The route to the ring whose `ring.json` is in `directory`. Threads share it.

    With `begins_directly`, the saved gateway is not the first guess.

    Attributes:
        saved: The file had this content when it was last readable.
        hosts: The key is the address of the host's peer.
        jump: It returns the jump host through which the user wants to log in to each host, or "" for the
            saved ones.
    """

    _wants_all = False

    def __init__(
        self,
        directory: Path,
        keys: KeySet,
        *,
        jump: Callable[[], str] = lambda: "",
        begins_directly: bool = False,
    ) -> None:
        self.jump = jump
        self.directory = directory.absolute()
        self.saved = SavedRing()
        self.hosts: dict[str, SavedHost] = {}
        self._keys = keys
        self._reread()
        self._present = self._first_guess("" if begins_directly else self.saved.via)
        self._is_prepared = self._present is DIRECT
        self._has_worked = self._is_closed = False
        self._silent_since = inf
        self._reread_at = self._searched_at = -inf
        self._pause_s = 0.0
        self._denied_at: dict[Gateway | None, float] = {}
        self._searcher: threading.Thread | None = None
        self._lock = threading.RLock()

    def leads_to(self, addresses: Sequence[str]) -> bool:
        """Whether `up` has started any of these peers, in a ring that is not on this machine alone."""
        return bool(self._remote_hosts()) and any(address in self.hosts for address in addresses)

    @property
    def is_tunnelled(self) -> bool:
        """See `Route.is_tunnelled`."""
        return self._present.is_tunnelled

    @property
    def logs_in_to_each_host(self) -> bool:
        """See `Route.logs_in_to_each_host`."""
        return self.saved.over_ssh

    def way(self, address: str) -> Way:
        """See `Route.way`."""
        with self._lock:
            way = self._present.way(address)
            if way.failure and not self.saved.over_ssh:
                # The only tunnel has ended. Peers keep a client's calls for just seconds after a hang-up.
                self._silent_since = -inf
                self._has_worked = False
            return way

    def prepare(self, _address: str) -> None:
        """See `Route.prepare`."""
        if not self._is_prepared:
            self.recover()
            self._is_prepared = True

    def asked(self, now: float) -> None:
        """See `Route.asked`."""
        self._silent_since = min(self._silent_since, now)

    def heard(self) -> None:
        """See `Route.heard`."""
        self._silent_since = inf
        self._has_worked = True
        self._pause_s = 0.0
        self.trouble = ""

    def tend(self, now: float) -> None:
        """Follow the file, and begin a search if one is due."""
        if now >= self._reread_at:
            self._reread_at = now + REREAD_S
            self._reread()
        if now >= max(self._silent_since + self._patience_s, self._searched_at + self._pause_s):
            self._begin_search()

    def recover(self) -> None:
        """See `Route.recover`."""
        now = time.monotonic()
        has_just_failed = self._pause_s > 0 and now < self._searched_at + MAX_PAUSE_S
        if not has_just_failed:
            self.asked(now)
            self._begin_search().join()

    def close(self) -> None:
        """See `Route.close`."""
        self._end_search()
        self._present.close()

    @property
    def _patience_s(self) -> float:
        return PATIENCE_S if self._has_worked else STAGGER_S

    def _reread(self) -> None:
        with suppress(BadConfig):
            self.saved = saved_ring.load(self.directory)
        # A running host may have the former address of a stopped one.
        running_last = sorted(self.saved.hosts, key=lambda host: host.is_up)
        self.hosts = {host.address: host for host in running_last if host.address}

    def _remote_hosts(self) -> list[SavedHost]:
        """Return the running hosts. If there are none, `down` may have woken the others."""
        remote = [host for host in self.hosts.values() if (host.name, host.jump) != _HERE]
        return [host for host in remote if host.is_up] or remote

    def _first_guess(self, via: str) -> Route:
        if self.saved.over_ssh:
            return Tunnels(self, None, may_ask=True)
        return Tunnels(self, (via, ""), may_ask=True) if via else DIRECT

    def _candidates(self, now: float) -> list[Route]:
        """Return the routes of a search, in order."""
        routes = [self._present]
        gateways: list[Gateway | None] = [None]
        if not self.saved.over_ssh:
            # A peer on loopback is this machine's, unless `up` has found that it needs a tunnel.
            hosts = [one for one in self._remote_hosts() if not parse_address(one.address).is_loopback]
            gateways = [(self.saved.via, "")] if self.saved.via else []
            gateways += [(host.name, host.jump) for host in hosts]
            gateways += [(host.jump, "") for host in hosts if host.jump]
            routes.append(DIRECT)
        gateways = list(dict.fromkeys(gateways))
        if isinstance(self._present, Tunnels) and self._present.gateway in gateways:
            gateways.remove(self._present.gateway)
            if self._has_worked:  # its connection may have stalled when the laptop changed networks
                gateways.append(self._present.gateway)
        for gateway in gateways:
            if now >= self._denied_at.get(gateway, -inf) + DENIED_PAUSE_S:
                routes.append(Tunnels(self, gateway))
        return list(dict.fromkeys(routes))

    def _begin_search(self) -> threading.Thread:
        with self._lock:
            if self._searcher is None or not self._searcher.is_alive():
                self._searcher = threading.Thread(target=self._search, name="route search", daemon=True)
                self._searcher.start()
            return self._searcher

    def _end_search(self) -> None:
        self._is_closed = True
        if self._searcher is not None:
            self._searcher.join()

    def _search(self) -> None:
        from p2p.transport import person
        from p2p.transport.forwarder import renew_gateways

        self._reread()
        addresses = [host.address for host in self._remote_hosts()]
        routes = self._candidates(time.monotonic())
        with ExitStack() as stack:
            # At exit, finalizers would close the trials' sockets while this thread uses them.
            stack.callback(atexit.unregister, atexit.register(self._end_search))
            stack.callback(self._close_losers, routes)

            def begin(route: Route) -> Trial:
                if self._has_worked and routes.index(route) == 1:
                    renew_gateways()
                return stack.enter_context(closing(Trial(self._keys, route, addresses)))

            race = Race(routes, begin, len(addresses), self._patience_s, wants_all=self._wants_all)
            while race.step(time.monotonic(), is_held=person.is_asked()):
                if self._is_closed or self._silent_since == inf:
                    return
                time.sleep(POLL_S)
            self._conclude(race, time.monotonic())

    def _conclude(self, race: Race, now: float) -> None:
        self._searched_at = now
        if race.winner is not None:
            with self._lock:
                if race.winner is not self._present:
                    self._present = race.winner
                    self.changes += 1
            self.heard()
            return
        self._pause_s = min(max(PATIENCE_S, 2 * self._pause_s), MAX_PAUSE_S)
        reasons: list[str] = []
        for route, trial in race.trials.items():
            if isinstance(route, Tunnels) and route is not self._present:
                reasons += trial.failures.values()
                if any("Permission denied" in reason for reason in trial.failures.values()):
                    self._denied_at[route.gateway] = now
        self.trouble = "; ".join(dict.fromkeys(reasons))

    def _close_losers(self, routes: Sequence[Route]) -> None:
        for route in routes:
            if route is not self._present:
                route.close()
