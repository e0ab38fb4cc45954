"""`up --over-ssh`: lets the peers of a ring log in to each other's hosts, and takes that back.

Theory
------
The ring has one SSH key. A host has a line for it in `authorized_keys`
(`p2p.extensions.hosts.authorized_keys`), and a folder with the key, the pinned keys of all hosts, and the
routes that its peer reads (`p2p.transport.peer_routes`). A host reports its own key within the user's login,
so a pin is as trustworthy as that login.

==========  ==================================================================================================
`grant`     saves `SavedHost.sshd`, then adds the line. It allows a peer's old ports and its new ones.
`publish`   writes the routes. They follow the lines, because refused logins can get a host banned.
`settle`    leaves the ports of the peers that should run, and revokes the other hosts.
`revoke`    removes the line and the folder, then clears `SavedHost.sshd`.
==========  ==================================================================================================

So after a crash at any point, `ring.json` names every host that may have the line, and the next `up` or
`down` finishes the work. The `authorized_keys` of other hosts is never opened. Hosts may share their home, so
they edit in turn. The key is deleted with the last line.
"""

from __future__ import annotations

import shlex
import subprocess
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path

import msgspec

from p2p.errors import BadConfig
from p2p.extensions.hosts.agent import SSH_FOLDER
from p2p.extensions.hosts.fleet import ROUTES_FILE, Fleet, Host
from p2p.extensions.hosts.login import HostFailed
from p2p.transport import saved_ring
from p2p.transport.addresses import HostPort, parse_address
from p2p.transport.peer_routes import SshPeer, SshRoutes, login_options
from p2p.transport.saved_ring import SavedHost, Sshd
from p2p.transport.ssh import last_words, settings_of

IDENTITY_FILE = "ssh_key"
PINS_FILE = "known_hosts"
_KEY_REFUSED = (
    "its sshd refuses the ring's key: it must be OpenSSH 7.8 or later, and accept a key in"
    " ~/.ssh/authorized_keys without a second factor"
)
# By the words of ssh.
_CAUSES = {
    "administratively prohibited": "its sshd forbids forwarding: it needs 'AllowTcpForwarding yes',"
    " and no DisableForwarding or PermitOpen against the peer's ports",
    "Permission denied": _KEY_REFUSED,
    "Host key verification failed": "another machine answers at that address",
}


class SshAccess:
    """The access of a ring's SSH key to the hosts of a command. `directory` holds `ring.json`."""

    def __init__(self, fleet: Fleet, directory: Path) -> None:
        self._fleet = fleet
        self._directory = directory
        self._identity = directory / IDENTITY_FILE
        self._editing = threading.Lock()

    def grant(self, hosts: Sequence[Host]) -> None:
        """Let the key reach the peers of these hosts, and give it to them."""
        key = _public_key(self._identity)

        def describe(host: Host) -> None:
            host.own_sshd = host.call("describe_sshd")
            # A translation may change the port too. Then others need the one that the user's ssh takes.
            port = settings_of(host.saved.name).port if host.target else host.own_sshd["port"]
            host.saved.sshd = Sshd(user=host.own_sshd["user"], port=port, host_key=host.own_sshd["host_key"])

        def authorize(host: Host) -> None:
            if self._set_ports(host, [*_saved_route(host.saved), _planned_route(host)], key):
                self._fleet.tell(
                    f"{host.saved.name}: added a line to ~/.ssh/authorized_keys, for a key that only forwards"
                    " to the peer; 'ringreduce down' removes it"
                )
            host.call("store_ssh", files={IDENTITY_FILE: self._identity.read_text(), PINS_FILE: self._pins()})

        self._fleet.each(describe, hosts)
        self._fleet.saved.identity = IDENTITY_FILE
        saved_ring.store(self._fleet.saved, self._directory)
        self._fleet.each(authorize, [host for host in hosts if not host.failure])

    def check_sshd(self, host: Host) -> None:
        """Have a host reach its own peer with the key, to tell faults of sshd from those of the network."""
        route = msgspec.structs.replace(
            _planned_route(host), host=host.own_sshd["ip"], port=host.own_sshd["port"]
        )
        for problem in host.call("try_ssh", logins=[_login(host, route, port) for port in _ports(route)]):
            if _explained(problem) is _KEY_REFUSED and (paths := host.call("loose_ssh_paths")):
                raise HostFailed(
                    "--over-ssh does not work there: sshd ignores ~/.ssh/authorized_keys while others may"
                    f" write to {' or '.join(paths)}; run 'chmod go-w {shlex.join(paths)}' there"
                )
            if problem:
                raise HostFailed(f"--over-ssh does not work there: {_explained(problem)}")

    def probe(self, source: Host, targets: Sequence[Host]) -> list[str]:
        """Return for each target why a host does not reach its peer; "" if it does."""
        routes = [_planned_route(target) for target in targets]
        problems = source.call("try_ssh", logins=[_login(source, one, _ports(one)[0]) for one in routes])
        return [
            f"cannot reach {target.saved.name} by SSH ({_explained(problem)})" if problem else ""
            for target, problem in zip(targets, problems, strict=True)
        ]

    def publish(self, planned: Sequence[Host] = ()) -> None:
        """Give all hosts the routes to the saved peers, and to those that are about to start."""
        fleet = self._fleet
        routes = [route for saved in fleet.saved.hosts for route in _saved_route(saved)]
        by_address = {route.address: route for route in [*routes, *map(_planned_route, planned)]}
        table = _table([by_address[address] for address in sorted(by_address)])
        files = {PINS_FILE: self._pins(), ROUTES_FILE: msgspec.json.encode(table).decode()}

        def store(host: Host) -> None:
            host.call("store_ssh", files=files)

        fleet.each(store, [host for host in fleet.working if host.saved.sshd])
        # A host that the user has not named may be off. It gets its routes from the next `up`.
        with fleet.others([saved for saved in fleet.saved.hosts if saved.sshd], may_ask=True) as others:
            others.each(store, others.working)

    def settle(self, *, is_used: bool) -> None:
        """End a command. `is_used` says whether any peer still dials through SSH."""

        def settle(host: Host) -> None:
            if host.failure:
                self._fleet.open(host, is_any_version=True)
            if is_used and host.saved.is_up:
                self._set_ports(host, _saved_route(host.saved), _public_key(self._identity))
            else:
                self.revoke(host)

        ring = self._fleet.saved
        self._fleet.each(settle, [host for host in self._fleet.hosts if host.saved.sshd and host.facts])
        if any(saved.sshd for saved in ring.hosts):
            self.publish()
        elif ring.identity:
            self._identity.unlink(missing_ok=True)
            ring.identity = ""

    def revoke(self, host: Host) -> None:
        """Undo `grant`, if it was called for this host."""
        if host.saved.sshd is None:
            return
        if self._set_ports(host, []):
            self._fleet.tell(f"{host.saved.name}: removed from ~/.ssh/authorized_keys")
        host.call("delete_ssh")
        host.saved.sshd = None

    def _set_ports(self, host: Host, routes: Sequence[SshPeer], key: str = "") -> bool:
        with self._editing:
            others = [one for one in list(self._fleet.saved.hosts) if one.sshd and one is not host.saved]
            has_changed: bool = host.call(
                "authorize",
                mark=f"ringreduce-{self._fleet.ring_id}",
                key=key,
                owner=host.saved.lasting_name,
                ports=[port for route in routes for port in _ports(route)],
                others=[one.lasting_name for one in others],
            )
        return has_changed

    def _pins(self) -> str:
        return "".join(
            f"{one.lasting_name} {one.sshd.host_key}\n" for one in self._fleet.saved.hosts if one.sshd
        )


def store_identity(directory: Path, text: str) -> None:
    """Take the ring's SSH key as a host holds it."""
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        draft = Path(scratch, "key")
        draft.touch(0o600)
        draft.write_text(text)
        draft.replace(directory / IDENTITY_FILE)


def _route(saved: SavedHost, address: str, target: str) -> SshPeer:
    assert saved.sshd is not None
    ip = parse_address(address).host
    return SshPeer(
        address=address,
        user=saved.sshd.user,
        host=ip,
        port=saved.sshd.port,
        target=target or ip,
        host_key_alias=saved.lasting_name,
    )


def _planned_route(host: Host) -> SshPeer:
    return _route(host.saved, host.address, host.target)


def _saved_route(saved: SavedHost) -> list[SshPeer]:
    """Return the route to a host's peer as it was last started, if there is one."""
    return [_route(saved, saved.address, saved.target)] if saved.sshd and saved.address else []


def _ports(route: SshPeer) -> list[str]:
    first = parse_address(route.address).port
    return [str(HostPort(route.target, port)) for port in (first, first + 1)]


def _table(routes: Sequence[SshPeer]) -> SshRoutes:
    return SshRoutes(identity=IDENTITY_FILE, known_hosts=PINS_FILE, peers=list(routes))


def _login(source: Host, route: SshPeer, port: str) -> list[str]:
    """Return the arguments of an ssh that logs in as the peer would, and connects to one port."""
    options = login_options(Path(source.saved.directory, SSH_FOLDER), _table([route]), route)
    return [*options, f"-W{port}", "--", route.host]


def _explained(problem: str) -> str:
    return next((cause for words, cause in _CAUSES.items() if words in problem), last_words(problem.encode()))


def _public_key(identity: Path) -> str:
    """Return the type and text of the ring's key, which is made if there is none."""
    if not identity.exists():
        with tempfile.TemporaryDirectory(dir=identity.parent) as scratch:
            _keygen("-q", "-ted25519", "-N", "", "-C", "", f"-f{scratch}/key")
            Path(scratch, "key").replace(identity)
    return " ".join(_keygen("-y", "-P", "", f"-f{identity}").split()[:2])


def _keygen(*arguments: str) -> str:
    try:
        done = subprocess.run(
            ["ssh-keygen", *arguments], stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
    except FileNotFoundError:
        raise BadConfig("the command 'ssh-keygen' is missing: install OpenSSH's client") from None
    if done.returncode:
        raise BadConfig(
            f"the ring's SSH key is unusable ({last_words(done.stderr)}): delete it, and repeat 'up'"
        )
    return done.stdout.decode()
