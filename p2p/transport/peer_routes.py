"""`peer --ssh-routes FILE`: a peer reaches each listed peer through the sshd of that peer's own host.

Theory
------
No host carries another's traffic, so the loss of a host costs only its own peer, as with open ports.

There are two logins to each host. All channels of a login share one TCP connection, so a ping would wait
behind megabytes of data. One login therefore carries only this peer's control link. The other carries its
bulk link, and the connections of its tasks and launched scripts.

Tasks and scripts connect as clients. They are often short-lived, and a login takes longer than many a task.
So they borrow the peer's forwardings: beside the file, `forwards/ADDRESS` is a symbolic link to the login's
current Unix socket. Without one, the link's text is the address to connect to (`p2p.transport.tunnel`). For
their sake the peer logs in before it has anything to send.

The file is read again when it changes, so hosts join and leave without a restart of the others.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from p2p.errors import BadAddress, BadConfig, NewerFormat
from p2p.transport.addresses import HostPort, parse_address
from p2p.transport.forwarder import Forwarder
from p2p.transport.route import Route, Way
from p2p.transport.ssh import check_host, path_option

FORMAT = 1
# After a partition, a new login is faster than TCP's next retransmission.
_CONTROL = ("-oServerAliveInterval=2", "-oServerAliveCountMax=3")
_DATA = ("-oIPQoS=none",)  # ssh would mark the packets as interactive
# Most processors have instructions for AES, but none for ssh's default cipher.
_CIPHERS = "aes128-gcm@openssh.com,aes256-gcm@openssh.com,aes128-ctr,aes256-ctr"


class SshPeer(Struct, frozen=True, kw_only=True):
    """How one peer is reached.

    Attributes:
        address: The peer advertises this address. Its data port is the next one.
        user, host, port: They are used to log in to the peer's host.
        target: That host's sshd finds the peer at this IP address.
        host_key_alias: The host's key is listed under this name. With "", ssh derives it from host and port.
    """

    address: str
    user: str
    host: str
    port: int = 22
    target: str
    host_key_alias: str = ""


class SshRoutes(Struct, kw_only=True):
    """The content of the file. The paths of the private key and the host keys are relative to its folder."""

    format: int = FORMAT
    identity: str
    known_hosts: str
    peers: list[SshPeer]


def login_options(folder: Path, routes: SshRoutes, peer: SshPeer) -> tuple[str, ...]:
    """Return the options with which ssh logs in to `peer.host`, by the ring's key and host keys alone."""
    alias = [f"-oHostKeyAlias={peer.host_key_alias}"] if peer.host_key_alias else []
    return (
        *(f"-F{os.devnull}", "-l", peer.user, f"-p{peer.port}", f"-c{_CIPHERS}"),
        *("-oBatchMode=yes", "-oIdentitiesOnly=yes", "-oIdentityAgent=none"),
        *("-oStrictHostKeyChecking=yes", "-oCheckHostIP=no", f"-oGlobalKnownHostsFile={os.devnull}"),
        path_option("IdentityFile", folder / routes.identity),
        path_option("UserKnownHostsFile", folder / routes.known_hosts),
        *alias,
    )


def _load(path: Path) -> SshRoutes:
    try:
        routes = msgspec.json.decode(path.read_bytes(), type=SshRoutes)
        for peer in routes.peers:
            check_host(peer.host)
            if not (parse_address(peer.address).is_numeric and HostPort(peer.target, 0).is_numeric):
                raise BadAddress(f"the address and target of {peer.host} must be IP addresses")
    except (OSError, UnicodeError, msgspec.DecodeError, BadAddress) as error:
        raise BadConfig(f"--ssh-routes: {path} cannot be read ({error})") from None
    if routes.format > FORMAT:
        raise BadConfig(str(NewerFormat(str(path), routes.format, FORMAT)))
    return routes


class _Leg(Struct, frozen=True):
    """The login that leads to an address, and the address to which its sshd connects."""

    forwarder: Forwarder | None  # None for our own peer
    target: str

    def way(self) -> Way:
        return self.forwarder.way(self.target) if self.forwarder else Way(address=self.target)


class PeerRoutes(Route):
    """The routes of one file.

    Attributes:
        lent: Clients on this host find the forwardings in this folder.

    Raises:
        BadConfig: the file cannot be read, or its folder cannot be written.
    """

    def __init__(self, path: Path, own_address: str, warn: Callable[[str], None]) -> None:
        self._path = path.absolute()
        self.lent = self._path.with_name("forwards")
        self._own_address = own_address
        self._warn = warn
        self._forwarders: dict[tuple[str, ...], Forwarder] = {}  # by peer and options
        self._legs: dict[str, _Leg] = {}  # by address
        self._client_legs: dict[str, _Leg] = {}
        self._published: dict[str, str] = {}
        self._version = self._file_version()
        self._take(_load(self._path))
        try:
            self.lent.mkdir(mode=0o700, exist_ok=True)
            self._published = {link.name: os.readlink(link) for link in self.lent.iterdir()}
        except OSError as error:
            raise BadConfig(f"--ssh-routes: {self.lent}: {error.strerror}") from None

    def way(self, address: str) -> Way:
        """See `Route.way`."""
        return self._legs[address].way() if address in self._legs else Way(address=address)

    def tend(self, _now: float) -> None:
        """Reload the file if it has changed, renew lost logins, and update the links in `lent`."""
        version = self._file_version()
        if version != self._version:
            self._version = version
            try:
                self._take(_load(self._path))
            except BadConfig as error:
                self._warn(f"{error}; keeping the present routes")
        for leg in self._legs.values():
            # Asking for the way logs in, if that is needed.
            leg.way()
        with suppress(OSError):  # on a full disk, a later call catches up
            self._publish()

    def close(self) -> None:
        """See `Route.close`."""
        for forwarder in self._forwarders.values():
            forwarder.close()

    def _file_version(self) -> tuple[int, int] | None:
        try:
            status = self._path.stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns

    def _take(self, routes: SshRoutes) -> None:
        former, self._forwarders = self._forwarders, {}

        def forwarder_to(peer: SshPeer, kind: tuple[str, ...]) -> Forwarder | None:
            if peer.address == self._own_address:
                return None
            options = (*kind, *login_options(self._path.parent, routes, peer))
            # sshd reads the key's permitted targets only at login.
            key = (peer.host, peer.address, peer.target, *options)
            if key not in self._forwarders:
                kept = former.pop(key, None)
                self._forwarders[key] = kept or Forwarder(peer.host, options, is_configured=False)
                self._forwarders[key].end_pause()
            return self._forwarders[key]

        self._legs, self._client_legs = {}, {}
        for peer in routes.peers:
            address = parse_address(peer.address)
            target = str(HostPort(peer.target, address.port))
            data_address = str(HostPort(address.host, address.port + 1))
            data_target = str(HostPort(peer.target, address.port + 1))
            self._legs[str(address)] = _Leg(forwarder_to(peer, _CONTROL), target)
            self._legs[data_address] = _Leg(forwarder_to(peer, _DATA), data_target)
            self._client_legs[str(address)] = _Leg(forwarder_to(peer, _DATA), target)
        for unused in former.values():
            unused.close()

    def _publish(self) -> None:
        for address in self._published.keys() - self._client_legs.keys():
            (self.lent / address).unlink(missing_ok=True)
            del self._published[address]
        for address, leg in self._client_legs.items():
            way = leg.way()
            text = way.path or way.address
            if text and text != self._published.get(address):
                fresh = self.lent / "new"
                fresh.unlink(missing_ok=True)
                fresh.symlink_to(text)
                fresh.replace(self.lent / address)
                self._published[address] = text
