"""`ring.json`: the hosts on which `ringreduce up` has started peers.

The file is beside `keys.json`, so `--keys` and `--cluster` select both. Clients that are given no peer
take their addresses from it. Hosts stay in it after `down`, because their data stays too.
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from hashlib import blake2b
from pathlib import Path

import msgspec
from msgspec import Struct

from mapreduce.system.durable import write_durably
from p2p.errors import BadConfig, NewerFormat
from p2p.transport.key_source import KeySource

FILE = "ring.json"
LOCK_FILE = "ring.lock"
LOCK_TRIES = 20  # 10 ms apart: `is_locked` holds the lock for a moment
FORMAT = 1
DEFAULT_PEER = "127.0.0.1:7700"
SLURM_RING = "RINGREDUCE_SLURM_RING"  # a variable with the peers of `up --slurm`, which saves no file

in_use: set[Path] = set()  # directories of the rings whose hosts `p2p.client.host_names` looks after
_origins: dict[str, Path] = {}  # of each address that `use` has returned: the directory
_defaults: dict[str, Path] = {}  # of each address that `default_ring` has returned: the directory


class Sshd(Struct, frozen=True, kw_only=True):
    """How other hosts log in to a host. `host_key` is a type and a key, as in `known_hosts`."""

    user: str
    port: int
    host_key: str


class SavedHost(Struct, kw_only=True):
    """One host and the settings of its peer.

    Attributes:
        name: It is the host's SSH destination.
        alias: It sets `lasting_name`. With "", that is made from a digest of `name`.
        jump: The host is reached through this SSH host, unless it is "".
        python: This interpreter is used on the host. With "", `up` searches for one.
        directory: This folder on the host holds the peer's installation, keys, data and log.
        fixed_ip: The user chose this address for the peer. With "", it gets the one that SSH reaches.
        port: The peer listens on this port. Its data port is the next one.
        address: The peer had this HOST:PORT when it was last started.
        target: Behind an address translation, the peer listens on this IP. "" means that of `address`.
        sshd: It is set while the host's `authorized_keys` may hold the ring's key.
        options: They are passed on to `ringreduce peer`. Each key is a flag.
        is_up: A peer was started there, and `down` has not stopped it.
        at_boot, nice: They record `up --at-boot` and `up --nice`.
    """

    name: str
    alias: str = ""
    jump: str = ""
    python: str = ""
    directory: str = ""
    fixed_ip: str = ""
    port: int = 7700
    address: str = ""
    target: str = ""
    sshd: Sshd | None = None
    options: dict[str, str] = {}
    is_up: bool = False
    at_boot: bool = False
    nice: int = 0

    @property
    def lasting_name(self) -> str:
        """A word for the host that is the same on all computers, and means nothing in ssh's files."""
        return self.alias or f"host-{blake2b(self.name.encode(), digest_size=4).hexdigest()}"


class SavedRing(Struct, kw_only=True):
    """The content of the file.

    Attributes:
        hosts: Clients try them in this order.
        packages: Peers get these besides ringreduce and its dependencies.
        via: Clients reach the peers through this SSH host. With "" they connect directly.
        over_ssh: Each peer is reached through its host's sshd.
        identity: This file, beside `ring.json`, holds the ring's SSH key. It is "" if there is none.
        revision: It tells which is newer, this list or a copy on a host (`p2p.extensions.hosts.taking_up`).
        keys_digest: It identifies the keys that the hosts have.
    """

    format: int = FORMAT
    hosts: list[SavedHost] = []
    packages: list[str] = []
    via: str = ""
    over_ssh: bool = False
    identity: str = ""
    revision: int = 0
    keys_digest: str = ""

    @property
    def addresses(self) -> list[str]:
        """The addresses of the peers that should be running."""
        return [host.address for host in self.hosts if host.is_up]

    def seeds_for(self, address: str) -> list[str]:
        """Return the addresses that the peer at this one joins."""
        return [one for one in self.addresses if one != address]


class _Head(Struct):
    format: int


def load(directory: Path) -> SavedRing:
    """Read the file; an empty ring if there is none.

    Raises:
        BadConfig: it cannot be read, is damaged, or has a later format.
    """
    path = directory / FILE
    try:
        content = path.read_bytes()
        found = msgspec.json.decode(content, type=_Head).format
        if found > FORMAT:
            raise BadConfig(str(NewerFormat(str(path), found, FORMAT)))
        return msgspec.json.decode(content, type=SavedRing)
    except (FileNotFoundError, NotADirectoryError):
        return SavedRing()
    except (OSError, UnicodeError, msgspec.DecodeError) as error:
        raise BadConfig(
            f"{path} cannot be read ({error}): move it away, and repeat 'ringreduce up' with all hosts"
        ) from None


def store(ring: SavedRing, directory: Path) -> None:
    """Replace the file."""
    write_durably(directory / FILE, msgspec.json.format(msgspec.json.encode(ring)).decode() + "\n")


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Keep other commands from changing the ring.

    Raises:
        BadConfig: another command holds the lock.
    """
    with (directory / LOCK_FILE).open("w") as lock:
        for _ in range(LOCK_TRIES):
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            time.sleep(0.01)
        else:
            raise BadConfig("another 'ringreduce up' or 'down' is working on this ring")
        yield


def is_locked(directory: Path) -> bool:
    """Whether `up` or `down` is working on the ring."""
    with suppress(OSError), (directory / LOCK_FILE).open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def is_stopped(addresses: Iterable[str]) -> bool:
    """Whether `default_ring` has supplied one of these addresses, and no host of that ring is up now."""
    for address in addresses:
        if address in _defaults:
            with suppress(BadConfig):
                ring = load(_defaults[address])
                return bool(ring.hosts) and not ring.addresses
    return False


def use(source: KeySource) -> SavedRing:
    """Return the ring of a client that is given no peer, and note it in `in_use`.

    Raises: as `load`.
    """
    ring = load(source.path) if source.token is None else SavedRing()
    if ring.addresses:
        in_use.add(source.path)
        _origins.update(dict.fromkeys(ring.addresses, source.path))
    return ring


def is_saved(address: str) -> bool:
    """Whether `use` has supplied an address, so that the user has not chosen this peer."""
    return address in _origins


def rebuilt(addresses: Iterable[str]) -> list[str]:
    """Read the file again from which `use` took any of these addresses.

    Returns:
        Its present addresses, none if there is no such file.
    """
    for address in addresses:
        if address in _origins:
            with suppress(BadConfig):
                return load(_origins[address]).addresses
    return []


def default_ring(source: KeySource) -> str:
    """Return the peers (separated by commas) of a client that is given no peer.

    Raises: as `load`.
    """
    ring = use(source)
    if ring.hosts:
        _defaults.update(dict.fromkeys(ring.addresses or [DEFAULT_PEER], source.path))
    return ",".join(ring.addresses) or DEFAULT_PEER
