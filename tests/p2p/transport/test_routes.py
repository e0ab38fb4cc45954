"""Routes through SSH, with a stand-in for ssh's process."""

from __future__ import annotations

import os
import socket
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from p2p.client.connection import Client
from p2p.client.swarm import Swarm
from p2p.errors import BadConfig, NoPeerReached
from p2p.transport import forwarder, person, route_finder, saved_ring, token_routes, tunnel
from p2p.transport.addresses import HostPort
from p2p.transport.forwarder import LASTING_S, LOGIN_LIMIT_S, Forwarder
from p2p.transport.interface import LinkEnded, LinkFailed
from p2p.transport.key_source import KeySource
from p2p.transport.keys import SshHost, Token, generate
from p2p.transport.peer_routes import PeerRoutes, SshPeer, SshRoutes
from p2p.transport.route import DIRECT, PENDING, Route, Way
from p2p.transport.route_finder import SETTLE_S, STAGGER_S, Race, RouteFinder
from p2p.transport.saved_ring import SavedHost, SavedRing
from p2p.transport.ssh import Settings
from p2p.transport.zmq_sockets import NOT_THROUGH_TUNNEL, new_key_pair
from p2p.transport.zmq_transport import Knocks, ZmqTransport

KEYS = generate("test", new_key_pair)
A, B, C = (f"10.0.0.{number}:7700" for number in (1, 2, 3))  # nothing connects to these


@dataclass
class Network:
    """Hosts m1, m2 and m3, whose peers are A, B and C."""

    now: float = 0.0
    errors: dict[str, str] = field(default_factory=dict)
    silent: set[str] = field(default_factory=set)
    open_ports: set[str] = field(default_factory=set)
    logins: list[str] = field(default_factory=list)
    running: list[str] = field(default_factory=list)
    options: dict[str, Sequence[str]] = field(default_factory=dict)
    has_person: bool = False
    attended: list[str] = field(default_factory=list)

    def log_in(self, host: str, options: Sequence[str], _settings: Settings, *, is_attended: bool) -> Any:
        folder = f"/{host}/{len(self.logins)}"
        self.logins.append(host)
        self.running.append(host)
        self.options[host] = options
        if is_attended:
            self.attended.append(host)

        def is_open() -> bool:
            if host in self.errors:
                raise ConnectionError(self.errors[host])
            return host not in self.silent

        return SimpleNamespace(
            path=folder,
            is_open=is_open,
            forward=lambda target: Way(path=f"{folder}/{target}"),
            close=lambda: self.running.remove(host),
        )

    def try_route(self, _keys: object, route: Route, addresses: Sequence[str]) -> Any:
        ways = {address: route.way(address) for address in addresses}
        reached = {address for address, way in ways.items() if way.path or way.address in self.open_ports}
        return trial(reached, {address: ways[address].failure for address in ways.keys() - reached})


def trial(reached: set[str], failures: dict[str, str]) -> Any:
    return SimpleNamespace(reached=reached, failures=failures, poll=lambda: None, close=lambda: None)


@pytest.fixture(autouse=True)
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    made = Network()
    monkeypatch.setattr(forwarder, "Master", made.log_in)
    monkeypatch.setattr(forwarder, "settings_of", lambda _host, jumps: Settings(jumps=tuple(jumps)))
    monkeypatch.setattr(forwarder, "through", lambda path: f"through {path}")
    monkeypatch.setattr(forwarder, "_gateways", {})
    monkeypatch.setattr(person, "is_there", lambda: made.has_person)
    monkeypatch.setattr(person.Turn, "holder", None)
    monkeypatch.setattr(route_finder, "Trial", made.try_route)
    monkeypatch.setattr(route_finder, "POLL_S", 0.0)
    for table in ("_found", "_chosen", "directories", "hosts_of_tokens"):
        monkeypatch.setattr(tunnel, table, {})
    return made


def host_of(way: Way) -> str:
    return way.path.split("/")[1]


def test_a_login_to_a_silent_host_is_pending_until_its_limit(network: Network) -> None:
    network.silent.add("m1")
    login = Forwarder("m1", clock=lambda: network.now)
    assert login.way(A) == PENDING
    network.now = LOGIN_LIMIT_S
    assert (login.way(A).failure, network.running) == ("no tunnel through m1: no login", [])


def test_a_lasting_login_is_redone_at_once_with_new_sockets(network: Network) -> None:
    login = Forwarder("m1", clock=lambda: network.now)
    first = login.way(A)
    network.now, network.errors = LASTING_S, {"m1": "Broken pipe"}
    assert "Broken pipe" in login.way(A).failure
    network.errors.clear()
    assert login.way(A).path not in ("", first.path)


@pytest.mark.parametrize(("error", "count"), [("No route to host", 17), ("Permission denied (publickey)", 3)])
def test_a_refused_key_is_retried_more_slowly(network: Network, error: str, count: int) -> None:
    network.errors["m1"] = error
    login = Forwarder("m1", clock=lambda: network.now)
    for second in range(60):
        network.now = second
        login.way(A)
    assert len(network.logins) == count


def test_two_refused_logins_fall_below_a_firewalls_limit_of_six_in_30_s(network: Network) -> None:
    network.errors["m1"] = "ssh: connect to host m1 port 22: Connection refused"
    logins = [Forwarder("m1", clock=lambda: network.now) for _ in range(2)]
    for second in range(60):
        network.now = second
        if second == 30:
            network.logins.clear()
        for login in logins:
            login.way(A)
    assert 0 < len(network.logins) < 6


def finder_of(directory: Path, **settings: Any) -> RouteFinder:
    hosts = [SavedHost(name=f"m{n}", address=address, is_up=True) for n, address in enumerate((A, B, C), 1)]
    hosts[2].target = "172.17.0.3"
    saved_ring.store(SavedRing(hosts=hosts, **settings), directory)
    return RouteFinder(directory, KEYS)


def test_a_client_goes_on_through_another_host_and_later_directly(network: Network, tmp_path: Path) -> None:
    finder = finder_of(tmp_path, via="m1")
    finder.prepare(A)
    assert network.logins == ["m1"]
    network.errors["m1"] = "timeout"
    finder.recover()
    assert (host_of(finder.way(C)), network.running) == ("m2", ["m2"])
    network.errors["m2"], network.open_ports = "timeout", {A, B, C}
    finder.recover()
    assert (finder.way(C), finder.changes, network.running) == (Way(address=C), 2, [])


@pytest.mark.parametrize("has_ssh_ended", [False, True])
def test_silence_begins_a_search_and_the_end_of_ssh_does_so_at_once(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_ssh_ended: bool
) -> None:
    finder = finder_of(tmp_path, via="m1")
    searches: list[float] = []
    monkeypatch.setattr(finder, "_begin_search", lambda: searches.append(network.now))
    finder.heard()
    finder.asked(0.0)
    if has_ssh_ended:
        network.errors["m1"] = "Connection reset"
    finder.way(A)
    for second in range(9):
        network.now = second
        finder.tend(second)
    assert searches[0] == (0 if has_ssh_ended else route_finder.PATIENCE_S)


def test_dead_peers_cause_no_login_while_one_answers(network: Network, tmp_path: Path) -> None:
    network.open_ports = {C}
    finder_of(tmp_path).recover()
    assert not network.logins


def test_a_failed_search_says_why_and_is_not_repeated_at_once(network: Network, tmp_path: Path) -> None:
    network.errors = dict.fromkeys(("m1", "m2", "m3"), "No route to host")
    finder = finder_of(tmp_path)
    finder.recover()
    finder.recover()
    assert "no tunnel through m3: No route to host" in finder.trouble
    assert (len(network.logins), finder.is_tunnelled) == (3, False)


def test_over_ssh_a_client_reaches_each_peer_through_its_own_host(tmp_path: Path) -> None:
    finder = finder_of(tmp_path, over_ssh=True)
    assert [host_of(finder.way(address)) for address in (A, B, C)] == ["m1", "m2", "m3"]
    assert finder.way(C).path.endswith("/172.17.0.3:7700")


def test_the_search_serves_only_peers_of_up_and_yields_to_via(tmp_path: Path) -> None:
    finder_of(tmp_path, via="m1")
    ring = KEYS.ring.public
    tunnel.follow(tmp_path, ring)
    tunnel.introduce(KEYS, ["127.0.0.1:7700"])
    assert tunnel.route_of(ring) is DIRECT
    tunnel.introduce(KEYS, [B])
    assert host_of(tunnel.route_of(ring).way(B)) == "m1"
    tunnel.choose("gateway")
    assert host_of(tunnel.route_of(ring).way(B)) == "gateway"


def test_over_ssh_via_names_the_jump_host_to_the_others(network: Network, tmp_path: Path) -> None:
    finder_of(tmp_path, over_ssh=True)
    ring = KEYS.ring.public
    tunnel.follow(tmp_path, ring)
    tunnel.choose("m1")
    tunnel.introduce(KEYS, [A])
    for address in (A, B, C):
        tunnel.route_of(ring).way(address)
    assert network.options == {"m1": [], "m2": ["through /m1/1"], "m3": ["through /m1/1"]}


def test_a_client_that_reaches_no_saved_peer_advises_up(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    network.errors = dict.fromkeys(("m1", "m2", "m3"), "No route to host")
    finder_of(tmp_path, over_ssh=True)
    tunnel.follow(tmp_path, KEYS.ring.public)
    monkeypatch.setattr(saved_ring, "_origins", {A: tmp_path})
    monkeypatch.setattr(saved_ring, "_defaults", {})
    with Client(KEYS, [A]) as client, pytest.raises(NoPeerReached, match="'ringreduce up' restarts"):
        client.ask_members()


def test_the_rings_key_stays_out_of_the_users_agent(network: Network, tmp_path: Path) -> None:
    finder_of(tmp_path, over_ssh=True, identity="ssh_key").way(A)
    assert {"-oAddKeysToAgent=no", "-oIdentityAgent=none"} < set(network.options["m1"])


def test_an_empty_via_begins_directly_and_takes_no_tunnel_from_other_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(KeySource, "load", lambda _source: Token(KEYS))
    finder_of(tmp_path, via="m1")
    ring = KEYS.ring.public
    tunnel.follow(tmp_path, ring)
    Swarm(A, via="")
    tunnel.introduce(KEYS, [A])
    assert tunnel.route_of(ring).way(A) == Way(address=A)
    tunnel.route_of(ring).recover()
    assert host_of(tunnel.route_of(ring).way(A)) == "m1"
    Swarm(A, via="gateway")
    Swarm(A, via="")
    assert host_of(tunnel.route_of(ring).way(A)) == "gateway"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_has_its_own_login_to_the_chosen_host(network: Network) -> None:
    tunnel.choose("gateway")
    tunnel.route_of("ring").way(A)
    if (child := os.fork()) == 0:
        try:
            tunnel.route_of("ring").way(A)
        finally:
            os._exit(network.running.count("gateway"))
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2


def test_silent_routes_delay_the_next_only_by_their_head_start() -> None:
    trials = {Route(): trial(set(), {}), DIRECT: trial(set(), {}), Route(): trial({B}, {})}
    race = Race(list(trials), trials.__getitem__, 2, head_start_s=3.0)
    now = 0.0
    while race.step(now):
        now += 0.25
    assert (race.winner, now) == (list(trials)[2], 3.0 + STAGGER_S + 0.25 + SETTLE_S)


def test_a_direct_route_to_some_peers_wins_only_when_tunnels_have_failed() -> None:
    slow_login = trial(set(), {})
    trials = {Route(): slow_login, DIRECT: trial({A}, {B: "refused"})}
    race = Race(list(trials), trials.__getitem__, 2, head_start_s=1.0)
    assert all(race.step(now) for now in range(9))
    slow_login.failures = dict.fromkeys((A, B), "no login")
    assert (race.step(9), race.winner) == (False, DIRECT)


def list_peers(directory: Path, *numbers: int) -> Path:
    peers = [SshPeer(address=f"10.0.0.{n}:7700", user="u", host=f"m{n}", target="::1") for n in numbers]
    fresh = directory / "fresh"
    fresh.write_bytes(msgspec.json.encode(SshRoutes(identity="key", known_hosts="hosts", peers=peers)))
    return fresh.replace(directory / "routes.json")


def test_data_and_tasks_share_a_login_and_gossip_has_its_own(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    routes = PeerRoutes(list_peers(tmp_path, 1, 2), A, pytest.fail)
    routes.tend(0.0)
    monkeypatch.setenv(tunnel.LENT_VARIABLE, str(routes.lent))
    tunnel.introduce(KEYS, [A])
    task = tunnel.route_of(KEYS.ring.public)
    paths = [way.path for way in (routes.way(B), routes.way("10.0.0.2:7701"), task.way(B))]
    assert paths == ["/m2/0/[::1]:7700", "/m2/1/[::1]:7701", "/m2/1/[::1]:7700"]
    assert (task.way(A), task.way(C)) == (Way(address="[::1]:7700"), Way(address=C))
    routes.close()
    assert not network.running


@pytest.mark.parametrize(
    ("listen", "ip"), [("172.17.0.3", "172.17.0.3"), ("0.0.0.0", "127.0.0.1"), ("::", "::1")]
)
@pytest.mark.usefixtures("network")
def test_children_of_a_peer_behind_a_translation_reach_it_where_it_listens(
    listen: str, ip: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", {})
    tunnel.note_translation(A, HostPort(listen, 7700))
    tunnel.introduce(KEYS, [A])
    child = tunnel.route_of(KEYS.ring.public)
    assert (child.way(A), child.way(B)) == (Way(address=str(HostPort(ip, 7700))), Way(address=B))


def test_a_peer_follows_its_file_and_keeps_unchanged_logins(network: Network, tmp_path: Path) -> None:
    routes = PeerRoutes(list_peers(tmp_path, 2, 3), A, pytest.fail)
    routes.tend(0.0)
    kept = routes.way(C)
    list_peers(tmp_path, 3, 4)
    routes.tend(1.0)
    assert (routes.way(C), set(network.running)) == (kept, {"m3", "m4"})
    assert {link.name for link in routes.lent.iterdir()} == {C, "10.0.0.4:7700"}


def test_a_damaged_file_stops_a_start_but_not_a_running_peer(tmp_path: Path) -> None:
    warnings: list[str] = []
    path = list_peers(tmp_path, 2)
    routes = PeerRoutes(path, A, warnings.append)
    list_peers(tmp_path).write_text("{")
    routes.tend(0.0)
    routes.tend(1.0)
    assert (host_of(routes.way(B)), len(warnings)) == ("m2", 1)
    with pytest.raises(BadConfig, match="cannot be read"):
        PeerRoutes(path, A, warnings.append)


@pytest.fixture
def forwarding() -> Iterator[socket.socket]:
    with tempfile.TemporaryDirectory(dir="/tmp") as short, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{short}/socket")
        listener.listen()
        yield listener


@pytest.mark.parametrize("case", ["peer is gone", "peer greets", "host is silent", "ssh ends"])
def test_through_ssh_only_a_closed_port_is_a_refusal(forwarding: socket.socket, case: str) -> None:
    knocks = Knocks()
    descriptor = knocks.begin(A, Way(path=forwarding.getsockname()), 0.0)
    assert descriptor is not None
    with forwarding.accept()[0] as accepted:
        if case == "peer greets":
            accepted.send(b"\xff")
        if case == "ssh ends":
            forwarding.close()
        if case != "host is silent":
            accepted.close()
        assert knocks.end(descriptor) == (A if case == "peer is gone" else None)


class OneWay(Route):
    present = PENDING

    def way(self, address: str) -> Way:
        assert address == A
        return self.present


@pytest.mark.slow
def test_a_port_that_stays_closed_behind_ssh_is_not_taken_for_a_busy_peer(
    network: Network, forwarding: socket.socket
) -> None:
    route = OneWay()
    route.present = Way(path=forwarding.getsockname())
    with closing(ZmqTransport(KEYS, route=lambda: route, clock=lambda: network.now)) as client:
        client.connect(A)
        for _ in range(2):
            network.now += 2.0
            forwarding.accept()[0].close()
            while not (notices := client.take_notices()):
                client.wait(0.1)
            assert notices == [LinkFailed(A, NOT_THROUGH_TUNNEL)]


def test_a_frame_waits_for_the_login_and_a_lost_login_ends_the_link() -> None:
    route = OneWay()
    peer = ZmqTransport(KEYS, listen=HostPort("127.0.0.1", 0))
    client = ZmqTransport(KEYS, route=lambda: route)

    def first(look: Callable[[], list[Any]]) -> list[Any]:
        deadline = time.monotonic() + 30
        while not (found := look()) and time.monotonic() < deadline:
            client.wait(0.01)
            peer.wait(0.0)
        return found

    with closing(peer), closing(client):
        client.send(A, b"early")
        client.wait(0.0)
        assert not client.take_notices()
        route.present = Way(address=peer.address)
        assert first(lambda: peer.receive(1))[0].frame == b"early"
        route.present = Way(failure="no login")
        assert first(client.take_notices) == [LinkEnded(A), LinkFailed(A, "no login")]


DENIED = "op@gate: Permission denied (publickey,password)."


def test_a_jump_host_that_refuses_sees_one_unattended_attempt_for_all_hosts(network: Network) -> None:
    network.errors["gate"] = DENIED
    ways = [Forwarder(host, jump="gate", may_ask=True).way(A) for host in ("m1", "m2", "m3")]
    assert (network.logins, network.attended) == (["gate"], [])
    assert all("use a terminal, or a ControlMaster for gate" in way.failure for way in ways)


def test_a_person_is_asked_once_for_a_jump_host_and_has_time(network: Network) -> None:
    network.has_person, network.silent = True, {"gate"}
    hosts = ("m1", "m2")
    logins = [
        Forwarder(one, jump="gate", may_ask=True, has_key=True, clock=lambda: network.now) for one in hosts
    ]
    for network.now in (0, 3600):
        assert [login.way(A) for login in logins] == [PENDING, PENDING]
    network.silent.clear()
    assert tuple(host_of(login.way(A)) for login in logins) == hosts
    assert (network.logins, network.attended) == (["gate", *hosts], ["gate"])


def test_attended_logins_go_one_at_a_time(network: Network) -> None:
    network.has_person, network.silent = True, {"m1"}
    first, second = (Forwarder(host, may_ask=True, clock=lambda: network.now) for host in ("m1", "m2"))
    for network.now in (0, 3600):
        assert (first.way(A), second.way(A), network.running) == (PENDING, PENDING, ["m1"])
    network.silent.clear()
    assert [host_of(login.way(A)) for login in (first, second)] == network.attended == ["m1", "m2"]


def test_a_login_that_may_not_ask_stays_unattended_beside_a_person(network: Network) -> None:
    network.has_person, network.errors = True, {"gate": DENIED}
    assert Forwarder("m1", jump="gate").way(A).failure
    assert (network.logins, network.attended) == (["gate"], [])


def test_a_question_ends_with_the_login_that_waits_for_it(network: Network) -> None:
    network.has_person, network.silent = True, {"gate"}
    with closing(Forwarder("m1", jump="gate", may_ask=True)) as login:
        login.way(A)
    assert (network.running, person.Turn.holder) == ([], None)


def test_no_route_begins_or_wins_while_a_person_is_asked() -> None:
    trials = {Route(): trial(set(), {}), DIRECT: trial({A}, {})}
    race = Race(list(trials), trials.__getitem__, 1, head_start_s=1.0)
    assert all(race.step(now, is_held=True) for now in range(99))
    assert (len(race.trials), race.winner) == (1, None)


def route_of_token() -> Route:
    hosts = (SshHost(A, 22, ""), SshHost(B, 2222, ""), SshHost(C, 22, "172.17.0.3"))
    KeySource(token=Token(KEYS, (), hosts).to_text()).load()
    tunnel.introduce(KEYS, [A])
    route = tunnel.route_of(KEYS.ring.public)
    route.recover()
    return route


def test_a_tokens_holder_logs_in_to_each_host_and_is_told_which_one_refuses(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(token_routes, "warn", warnings.append)
    network.open_ports, network.errors = {A}, {"ssh://10.0.0.2:2222": DENIED}
    route = route_of_token()
    assert (host_of(route.way(A)), route.way(C).path.endswith("/172.17.0.3:7700")) == ("10.0.0.1", True)
    (warning,) = warnings
    assert f"cannot reach peer {B}" in warning
    assert "Permission denied" in warning


@pytest.mark.parametrize("via", ["", "gate"])
def test_a_tokens_holder_needs_no_account_on_hosts_whose_ports_are_open(network: Network, via: str) -> None:
    network.open_ports = {A, B, C}
    if via:
        tunnel.choose(via)
    route_of_token()
    assert network.logins == ([via] if via else [])
