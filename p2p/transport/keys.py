"""The cluster's keys and tokens: their roles, storage and rotation.

Theory
------
A cluster has four CURVE key pairs. Every peer serves with the *ring* pair; the connecting side knows its
public key, so an impostor cannot answer. The *peer*, *submit* and *observe* pairs are used to connect. A peer
knows their public keys and derives the other side's permissions from the one used (`p2p.messages.roles`). All
peers hold the same set, because any peer must be able to answer for any other. Malicious peers are out of
scope. There are no per-peer keys, since each would have to reach all peers before its owner's first message.

The set is stored in `keys.json`, mode 0600. A *token* is the subset that one role needs, as one line of text
with a checksum that detects a truncated copy. Both state their format: the file in a field (default 1), the
token in its prefix. A later format is rejected with an error that names it. Unknown fields are ignored.

**Rotation without downtime.** A role may have a second key, its successor. Peers accept both, and tokens hold
the successor. A process that has both connects with the older key and falls back to the newer if refused. So
the successor can be rolled out one machine at a time, and the older key then removed in the same way. The
ring pair has no successor; replacing it requires stopping the cluster.

**Atomic creation.** Two peers that start simultaneously on a fresh machine must end up with one set. Each
writes a temporary file and links it to the final name. A link never replaces a file, so exactly one succeeds,
and both then read the result. A reader never sees a partial file.

**Keys are generated automatically only on loopback**, for one user. Elsewhere the operator runs `ringreduce
init` or supplies a token.
"""

from __future__ import annotations

import base64
import binascii
import errno
import fcntl
import json
import os
import re
import stat
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, Struct, ValidationError, convert, to_builtins

from mapreduce.system.durable import sync
from p2p.errors import BadConfig, KeysMissing, KeysUnsafe, KeysUnusable
from p2p.messages.roles import Role

DEFAULT_CLUSTER = "default"
KEY_FILE = "keys.json"
KEY_FORMAT = 1
TOKEN_PREFIX = "rr1."
CHECKSUM_BYTES = 4
MAX_FILE_BYTES = 16 * 1024
MAX_TOKEN_CHARS = 8 * 1024
MAX_TOKEN_ADDRESSES = 16

_NO_LINKS = (errno.EPERM, errno.ENOTSUP, errno.ENOSYS)

_CLUSTER_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_ANY_TOKEN_PREFIX = re.compile(r"rr[1-9][0-9]{0,3}\.")
_Z85_KEY = re.compile(r"[0-9a-zA-Z.\-:+=^!/*?&<>()\[\]{}@%$#]{40}")


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A CURVE pair in Z85 text; `secret` is None where only the public half is known here."""

    public: str
    secret: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class KeySet:
    """The keys of a cluster as far as they are known here."""

    cluster: str
    ring: KeyPair
    roles: Mapping[Role, KeyPair]
    successors: Mapping[Role, KeyPair] = field(default_factory=dict)

    @property
    def may_serve(self) -> bool:
        """Whether a peer can run with this set."""
        return (
            self.ring.secret is not None
            and all(role in self.roles for role in Role)
            and self.roles[Role.PEER].secret is not None
        )

    @property
    def strongest_role(self) -> Role:
        """The highest role in which one can connect."""
        return max(role for role, pair in self.roles.items() if pair.secret is not None)

    @property
    def to_connect(self) -> tuple[KeyPair, ...]:
        """The pairs with which one can connect in the strongest role, the oldest first."""
        role = self.strongest_role
        found = (self.roles[role], self.successors.get(role))
        return tuple(pair for pair in found if pair is not None and pair.secret is not None)

    @property
    def accepted(self) -> tuple[tuple[str, Role], ...]:
        """All accepted public keys, with their roles."""
        pairs = (*self.roles.items(), *self.successors.items())
        return tuple((pair.public, role) for role, pair in pairs)

    def with_successor(self, role: Role, pair: KeyPair) -> KeySet:
        """Give a role a second key.

        Raises:
            KeysUnusable: it has two already, or not all keys are here.
        """
        if not self.may_serve:
            only = self.strongest_role.label
            raise KeysUnusable(f"the keys here are for {only} only: replace them where a peer runs")
        if role in self.successors:
            raise KeysUnusable(
                f"{role.label} has two keys already: retire the older one first, with --retire"
            )
        return replace(self, successors={**self.successors, role: pair})

    def without_older(self, role: Role) -> KeySet:
        """Drop a role's older key.

        Raises:
            KeysUnusable: it has only one.
        """
        if role not in self.successors:
            raise KeysUnusable(f"{role.label} has one key only: make another one first, with --renew")
        successors = {other: pair for other, pair in self.successors.items() if other is not role}
        return replace(self, roles={**self.roles, role: self.successors[role]}, successors=successors)

    def restricted_to(self, role: Role) -> KeySet:
        """What a holder of that role needs, and no more; a peer needs everything.

        Raises:
            KeysUnusable: this set itself does not hold that role's secret.
        """
        if role is Role.PEER:
            if not self.may_serve:
                raise KeysUnusable(
                    f"the keys here are for {self.strongest_role.label} only: make a peer's token on a peer"
                )
            return self
        pair = self.successors.get(role) or self.roles.get(role)
        if pair is None or pair.secret is None:
            raise KeysUnusable(f"the keys here hold no {role.label} key: make the token on a peer")
        return KeySet(self.cluster, KeyPair(self.ring.public), {role: pair})


class SshHost(Struct, frozen=True, array_like=True):
    """Where the peer at `address` is reached through its host's sshd; see `SavedHost.target`."""

    address: str
    sshd_port: Annotated[int, Meta(ge=1, le=65_535)]
    target: str


@dataclass(frozen=True, slots=True)
class Token:
    """The keys and initial addresses for a new peer or client.

    Attributes:
        ssh_hosts: They are set for a ring of `up --over-ssh`. The token's holder logs in with their own
            account.
    """

    keys: KeySet
    addresses: tuple[str, ...] = ()
    ssh_hosts: tuple[SshHost, ...] = ()

    def to_text(self) -> str:
        """One line of URL-safe text.  It holds secrets."""
        content = {**_to_json(self.keys), "addresses": list(self.addresses)}
        if self.ssh_hosts:
            content["ssh_hosts"] = to_builtins(self.ssh_hosts)
        body = json.dumps(content, separators=(",", ":"), sort_keys=True).encode()
        return TOKEN_PREFIX + base64.urlsafe_b64encode(_checksum(body) + body).decode().rstrip("=")

    @classmethod
    def from_text(cls, text: str) -> Token:
        """Read what `to_text` wrote, white space around and within it ignored.

        Raises:
            KeysUnusable: the text is not a token, is truncated or has another format.
        """
        text = "".join(text.split())
        if _ANY_TOKEN_PREFIX.match(text) and not text.startswith(TOKEN_PREFIX):
            raise KeysUnusable(
                f"the token is of a later release: it begins with {text.partition('.')[0]}., and this release"
                f" reads those that begin with {TOKEN_PREFIX}"
            )
        if not text.startswith(TOKEN_PREFIX) or len(text) > MAX_TOKEN_CHARS:
            raise KeysUnusable(
                f"that is not a token: it should begin with {TOKEN_PREFIX!r}, as 'ringreduce token' prints it"
            )
        try:
            encoded = text.removeprefix(TOKEN_PREFIX)
            raw = base64.b64decode(encoded + "=" * (-len(encoded) % 4), altchars=b"-_", validate=True)
        except (binascii.Error, ValueError):
            raise KeysUnusable("the token is damaged: copy the whole line again") from None
        body = raw[CHECKSUM_BYTES:]
        if raw[:CHECKSUM_BYTES] != _checksum(body):
            raise KeysUnusable("the token is damaged or incomplete: copy the whole line again")
        return _parse(body, "the token")


def check_cluster_name(name: str) -> str:
    """Validate a cluster name and return it.

    Raises:
        BadConfig: it has characters that a path or a log line should not hold.
    """
    if not _CLUSTER_NAME.fullmatch(name):
        raise BadConfig(
            f"{name!r} cannot name a cluster: 1 to 63 letters, digits, dots, dashes and underscores,"
            " beginning with a letter or digit"
        )
    return name


def default_directory(cluster: str, environ: Mapping[str, str]) -> Path:
    """Return the default directory for a cluster's keys, under the user's state directory."""
    base = environ.get("XDG_STATE_HOME", "")
    root = (
        Path(base) if base.startswith("/") else Path(environ.get("HOME") or Path.home()) / ".local" / "state"
    )
    return root / "ringreduce" / check_cluster_name(cluster)


def generate(cluster: str, new_pair: Callable[[], KeyPair]) -> KeySet:
    """A fresh set for a cluster; `new_pair` draws a CURVE pair from the system's randomness."""
    return KeySet(check_cluster_name(cluster), new_pair(), {role: new_pair() for role in Role})


def store(keys: KeySet, directory: Path, *, replaces: bool = False) -> bool:
    """Write the set.

    Args:
        directory: The file `keys.json` is written there.
        replaces: If true, an existing file may be replaced.

    Returns:
        False if an existing file was left unchanged.

    Raises:
        KeysUnusable: the directory cannot be made or written.
    """
    path = directory / KEY_FILE
    temporary = directory / f".{KEY_FILE}.{os.urandom(8).hex()}"
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
        try:
            with os.fdopen(descriptor, "wb") as file:
                content = {"format": KEY_FORMAT, **_to_json(keys)}
                file.write(json.dumps(content, indent=2).encode() + b"\n")
                file.flush()
                sync(file.fileno())
            if replaces:
                temporary.rename(path)
                return True
            return _link_if_absent(temporary, path)
        finally:
            temporary.unlink(missing_ok=True)
    except OSError as error:
        raise KeysUnusable(f"keys cannot be written to {directory}: {error.strerror}") from None


def _link_if_absent(source: Path, target: Path) -> bool:
    """Give a whole file its name, unless that is taken."""
    try:
        os.link(source, target)
    except FileExistsError:
        return False
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        return _rename_if_absent(source, target)
    return True


def _rename_if_absent(source: Path, target: Path) -> bool:
    """The same for file systems without hard links, such as vfat. A lock excludes other writers."""
    directory = os.open(target.parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        if target.exists():
            return False
        source.rename(target)
        return True
    finally:
        os.close(directory)


def load(directory: Path, cluster: str | None = None) -> KeySet:
    """Read the key set from a directory.

    Args:
        directory: It contains `keys.json`.
        cluster: The key set must have this name. None accepts any.

    Raises:
        KeysMissing: there is none.
        KeysUnsafe: others may read the file, or change it or its directory.
        KeysUnusable: it is damaged.
        BadConfig: it belongs to another cluster.
    """
    path = directory / KEY_FILE
    try:
        with path.open("rb") as file:
            _refuse_unsafe(os.fstat(file.fileno()), path, 0o077, "600")
            content = file.read(MAX_FILE_BYTES + 1)
        _refuse_unsafe(directory.stat(), directory, 0o022, "700")
    except (FileNotFoundError, NotADirectoryError):
        raise KeysMissing(
            f"no keys in {directory}: for a new ring, start a peer on 127.0.0.1 or run 'ringreduce init'."
            " For an existing ring, run 'ringreduce token' on a machine that has its keys, and paste the"
            " token into 'ringreduce init --token -' here"
        ) from None
    except OSError as error:
        raise KeysUnusable(f"{path} cannot be read: {error.strerror}") from None
    if len(content) > MAX_FILE_BYTES:
        raise KeysUnusable(f"{path} is too large to be a key file")
    keys = _parse(content, str(path)).keys
    if cluster is not None and keys.cluster != cluster:
        raise BadConfig(f"{path} holds the keys of cluster {keys.cluster!r}, not of {cluster!r}")
    return keys


def from_text(text: str) -> KeySet:
    """Read the content of a key file.

    Raises:
        KeysUnusable: it is damaged.
    """
    return _parse(text.encode(), KEY_FILE).keys


def load_or_generate(directory: Path, cluster: str, new_pair: Callable[[], KeyPair]) -> KeySet:
    """Load a cluster's keys, generating them if missing. Safe against concurrent processes.

    Raises: as `load` and `store`.
    """
    try:
        return load(directory, cluster)
    except KeysMissing:
        store(generate(cluster, new_pair), directory)
        return load(directory, cluster)  # ours, or those of a process that won the race


def _refuse_unsafe(status: os.stat_result, path: Path, forbidden: int, remedy: str) -> None:
    if status.st_uid not in (os.geteuid(), 0):
        raise KeysUnsafe(f"{path} belongs to user {status.st_uid}, not to you: keys must be your own")
    mode = stat.S_IMODE(status.st_mode)
    if mode & forbidden:
        raise KeysUnsafe(
            f"{path} has mode {mode:04o}, others could use the keys: run 'chmod {remedy} {path}'"
        )


def _checksum(body: bytes) -> bytes:
    return blake2b(body, digest_size=CHECKSUM_BYTES, person=b"ringreduce-token").digest()


def _to_json(keys: KeySet) -> dict[str, Any]:
    pairs = {"ring": keys.ring, **{role.label: pair for role, pair in sorted(keys.roles.items())}}
    successors = {role.label: pair for role, pair in sorted(keys.successors.items())}
    content: dict[str, Any] = {"cluster": keys.cluster, "keys": _pairs_to_json(pairs)}
    return content | ({"successors": _pairs_to_json(successors)} if successors else {})


def _pairs_to_json(pairs: Mapping[str, KeyPair]) -> dict[str, dict[str, str]]:
    return {
        name: {"public": pair.public} | ({"secret": pair.secret} if pair.secret is not None else {})
        for name, pair in pairs.items()
    }


class _Content(Struct):
    """What a key file or a token holds."""

    cluster: Annotated[str, Meta(pattern=rf"\A{_CLUSTER_NAME.pattern}\Z")]
    keys: dict[str, KeyPair]
    successors: dict[str, KeyPair] = {}
    addresses: Annotated[tuple[str, ...], Meta(max_length=MAX_TOKEN_ADDRESSES)] = ()
    ssh_hosts: tuple[SshHost, ...] = ()


def _parse(data: bytes, where: str) -> Token:
    try:
        parsed = json.loads(data)
        if isinstance(parsed, dict) and (found := parsed.get("format", KEY_FORMAT)) != KEY_FORMAT:
            raise KeysUnusable(
                f"{where} has format {found}, and this release reads format {KEY_FORMAT}:"
                " use the release that wrote it"
            )
        content = convert(parsed, _Content)
    except ValidationError as error:
        raise KeysUnusable(f"{where} is damaged: {error}") from None
    except (ValueError, RecursionError):
        raise KeysUnusable(f"{where} is damaged: it is not JSON") from None
    for name, pair in (*content.keys.items(), *content.successors.items()):
        if not all(half is None or _Z85_KEY.fullmatch(half) for half in (pair.public, pair.secret)):
            raise KeysUnusable(f"{where}, key {name!r} is damaged: it is not a CURVE key")
    if (ring := content.keys.pop("ring", None)) is None:
        raise KeysUnusable(f"{where} is damaged: the ring's public key is missing")
    roles = _by_role(content.keys, where)
    successors = _by_role(content.successors, where)
    if not any(pair.secret for pair in roles.values()):
        raise KeysUnusable(f"{where} holds no secret key to connect with")
    return Token(KeySet(content.cluster, ring, roles, successors), content.addresses, content.ssh_hosts)


def _by_role(pairs: Mapping[str, KeyPair], where: str) -> dict[Role, KeyPair]:
    roles: dict[Role, KeyPair] = {}
    for name, pair in pairs.items():
        if (role := Role.from_label(name)) is None:
            raise KeysUnusable(f"{where}: {name!r} is not a role that this version supports")
        roles[role] = pair
    return roles
