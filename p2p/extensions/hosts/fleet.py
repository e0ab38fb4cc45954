"""The hosts of one `up` or `down`: logs in to them, and does a step on all of them at once."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any

from mapreduce.packing.user_code.versions import PYTHON
from p2p.extensions.hosts.agent import SSH_FOLDER
from p2p.extensions.hosts.found_rings import peer_directory
from p2p.extensions.hosts.login import (
    Approach,
    HostFailed,
    Login,
    NeedsPerson,
    NoPython,
    is_local,
    send_python,
)
from p2p.extensions.hosts.pythons import NotAvailable, Pythons
from p2p.transport import person
from p2p.transport.addresses import HostPort, parse_address
from p2p.transport.keys import KeySet
from p2p.transport.saved_ring import SavedHost, SavedRing

MAX_HOSTS = 64
ROUTES_FILE = "routes.json"


@dataclass(slots=True, eq=False)
class Host:
    """A host during one command.

    Attributes:
        facts: They describe the host, and come from `Agent.open`.
        own_sshd: It describes the host's SSH server; see `Agent.describe_sshd`.
        ip: Other hosts reach it at this address.
        target: Its peer should listen on this IP address. It is "" unless that differs from `ip`.
        over_ssh: Its peer should dial through SSH.
        digest: Its peer should run the environment with this digest.
        has_started: This command has started its peer with the wanted settings.
        was_woken: This command has started its stopped peer as it last ran.
        is_placed: This command has chosen its directory, below `--remote-dir`.
        needs_person: A login to it may ask the user, for example for a password.
        lack: The login raised this error because the host had no Python of our version.
        is_expendable: The command may leave the host out, and reports its failure later.
    """

    saved: SavedHost
    login: Login | None = None
    facts: dict[str, Any] = field(default_factory=dict)
    own_sshd: dict[str, Any] = field(default_factory=dict)
    ip: str = ""
    target: str = ""
    over_ssh: bool = False
    digest: str = ""
    is_running: bool = False
    has_started: bool = False
    was_woken: bool = False
    is_placed: bool = False
    needs_person: bool = False
    lack: NoPython | None = None
    is_expendable: bool = False
    failure: str = ""

    def call(self, method: str, **arguments: Any) -> Any:
        assert self.login is not None
        return self.login.call(method, **arguments)

    @property
    def address(self) -> str:
        return str(HostPort(self.ip, self.saved.port))

    @property
    def ports(self) -> list[int]:
        return [self.saved.port, self.saved.port + 1]

    @property
    def wanted(self) -> dict[str, Any]:
        """How its peer should have been started."""
        options = {"--listen": self.address, "--bulk-port": self.ports[1], **self.saved.options}
        options["--working-folder"] = "empty"  # the peer starts in the directory of its data and keys
        if self.target:
            options |= {"--listen": HostPort(self.target, self.saved.port), "--advertise": self.address}
        arguments = self.routed([f"{flag}={value}" for flag, value in sorted(options.items())])
        nice = {"nice": self.saved.nice} if self.saved.nice else {}
        return {"digest": self.digest, "arguments": arguments, **nice}

    @property
    def ran_over_ssh(self) -> bool:
        """Whether this command has found a peer running that dials through SSH."""
        return self._routes_option in (self.facts.get("started") or {}).get("arguments", ())

    @property
    def is_switching(self) -> bool:
        """Whether its peer still runs with the other value of `over_ssh`."""
        return self.is_running and not self.has_started and self.ran_over_ssh != self.over_ssh

    @property
    def is_moving(self) -> bool:
        """Whether its peer still runs at another IP address."""
        if not self.is_running or self.has_started or not self.saved.address:
            return False
        return (parse_address(self.saved.address).host, self.saved.target) != (self.ip, self.target)

    @property
    def is_new(self) -> bool:
        """Whether it needs probing. A peer that runs at the wanted address, in the wanted way, has passed."""
        before = (self.saved.address or self.address, self.saved.target)
        return not self.is_running or self.is_switching or before != (self.address, self.target)

    def routed(self, arguments: Sequence[str]) -> list[str]:
        """Adapt the arguments of its peer to `over_ssh`."""
        direct = [word for word in arguments if word != self._routes_option]
        return [*direct, self._routes_option] if self.over_ssh else direct

    @property
    def _routes_option(self) -> str:
        return f"--ssh-routes={self.saved.directory}/{SSH_FOLDER}/{ROUTES_FILE}"


class Fleet:
    """The logins of a command. Call `close` at the end.

    Attributes:
        saved: It describes the whole ring, including the hosts that this command leaves alone.
        ring_id: It distinguishes this ring from others on a host.
        tell: It takes a line of progress.
        warn: It takes a line about a failure.
        may_ask: Logins may prompt the user for the hosts themselves, and not only for jump hosts.
        hosts: The method `log_in` fills this list with the hosts of the command.
    """

    def __init__(
        self,
        saved: SavedRing,
        keys: KeySet,
        tell: Callable[[str], None],
        warn: Callable[[str], None],
        *,
        may_ask: bool = True,
    ) -> None:
        self.may_ask = may_ask
        self.saved = saved
        self.keys = keys
        self.ring_id = blake2b(keys.ring.public.encode(), digest_size=4).hexdigest()
        self.tell = tell
        self.warn = warn
        self.hosts: list[Host] = []
        self._stack = contextlib.ExitStack()
        self._interrupted = threading.Event()
        self._place: dict[str, str] = {}  # decides the directories of new hosts

    def close(self) -> None:
        """End all logins."""
        self._stack.close()

    @property
    def working(self) -> list[Host]:
        """The hosts where no step has failed."""
        return [host for host in self.hosts if not host.failure]

    @property
    def stopped(self) -> list[Host]:
        """The working hosts where no peer runs."""
        return [host for host in self.working if not host.is_running]

    def each(self, step: Callable[[Host], None], hosts: Sequence[Host]) -> None:
        """Do a step on several hosts at once; a host where it fails is left out from then on."""

        def attempt(host: Host) -> None:
            try:
                step(host)
            except HostFailed as error:
                self.fail(host, str(error))

        with ThreadPoolExecutor(MAX_HOSTS) as pool:
            try:
                list(pool.map(attempt, hosts))
            except BaseException:  # end all logins, so that no thread keeps waiting for a host
                self._interrupted.set()
                for host in self.hosts:
                    host.failure = "interrupted"
                    if host.login is not None:
                        host.login.interrupt()
                raise

    def fail(self, host: Host, reason: str) -> None:
        """Report the first failure of a host, and leave it out of the later steps."""
        if host.failure:
            return
        host.failure = reason
        if is_local(host.saved) and host.is_running and len(self.hosts) > 1:
            reason += "; 'ringreduce down localhost' takes this machine out of the ring"
        if not host.is_expendable:
            self.warn(f"error: {host.saved.name}: {reason}")

    def enlist(self, saved: SavedHost) -> None:
        """From now on `down --delete-data` must find what is installed on a host."""
        if saved not in self.saved.hosts:
            self.saved.hosts.append(saved)

    def log_in(self, hosts: Sequence[SavedHost], parent: str = "", *, is_any_version: bool = True) -> None:
        """Log in to the hosts of this command, and change nothing there.

        Without `is_any_version`, `provide_pythons` must follow. Until then a host that lacks our version has
        another one's agent, or no agent and no facts.
        """
        self._place = {"parent": parent, "cluster": self.keys.cluster, "ring": self.ring_id}

        def log_in(host: Host) -> None:
            try:
                self._describe(host, is_any_version=is_any_version)
            except NoPython as lack:
                if is_any_version or host.saved.python:
                    raise
                host.lack = lack
                with contextlib.suppress(NoPython):
                    self._describe(host, is_any_version=True)

        self.hosts = [Host(saved, over_ssh=self.saved.over_ssh) for saved in hosts]
        for host in self.hosts:
            if parent and not (host.saved.address and host.saved.directory):  # it has never had a peer
                host.saved.directory = ""
                host.is_placed = True
        self.each(log_in, self.hosts)

    def provide_pythons(self, pythons: Pythons) -> None:
        """Fail the hosts with a 32-bit system, and send our Python to those that lack it."""

        def provide(host: Host) -> None:
            bits = host.facts["bits"] if host.lack is None else host.lack.facts["bits"]
            if str(bits) == "32" and sys.maxsize > 1 << 32:
                raise HostFailed("its system or its Python has 32 bits, and peers need 64")
            if host.lack is not None:
                told = {name: host.lack.facts[name] for name in ("home", "state", "hostname")}
                host.saved.directory = host.saved.directory or peer_directory(**self._place, **told)
                self._send_python(host, pythons, host.lack)
                self._describe(host, is_any_version=False)

        self.each(provide, self.working)

    @contextlib.contextmanager
    def others(self, hosts: Sequence[SavedHost], *, may_ask: bool) -> Iterator[Fleet]:
        """Log in to those hosts that the command leaves alone. They may be off, and fail silently."""
        addressed = [host.saved for host in self.hosts]
        others = Fleet(self.saved, self.keys, self.tell, lambda _line: None, may_ask=may_ask)
        with contextlib.closing(others):
            others.log_in([saved for saved in hosts if saved not in addressed])
            yield others

    def _describe(self, host: Host, *, is_any_version: bool) -> None:
        host.facts = self.open(host, is_any_version=is_any_version, **self._place)
        host.saved.directory = host.facts["directory"]
        host.is_running = host.facts["started"] is not None

    def open(self, host: Host, *, is_any_version: bool = False, **place: str) -> Any:
        """Log in anew, and return the host's facts. An agent ends with its first failure."""
        place = {"directory": host.saved.directory, "parent": "", "cluster": "", "ring": ""} | place
        host.login = Login(host.saved, self._approach(host), is_any_version=is_any_version)
        self._stack.callback(host.login.close)
        try:
            return host.call("open", **place)
        except NeedsPerson:
            if host.needs_person or not (self.may_ask and person.is_there()):
                raise
        host.needs_person = True
        return self.open(host, is_any_version=is_any_version, **place)

    def _approach(self, host: Host) -> Approach:
        return Approach(is_attended=host.needs_person, is_cancelled=self._interrupted.is_set)

    def _send_python(self, host: Host, pythons: Pythons, lack: NoPython) -> None:
        reasons = []
        for origin, make_archive in pythons.offers(lack.platform):
            if host.failure:  # interrupted
                break
            self.tell(f"{host.saved.name}: has no Python {PYTHON}; sending one from {origin}")
            try:
                problem = send_python(host.saved, make_archive(), self._approach(host))
            except NotAvailable as error:
                problem = str(error)
            if not problem:
                self.enlist(host.saved)
                return
            reasons.append(f"{origin}: {problem}")
        raise HostFailed(
            f"it has no Python {PYTHON}, and none could be sent ({'; '.join(reasons)}):"
            " install uv or micromamba here, or Python there and name it with --python"
        )
