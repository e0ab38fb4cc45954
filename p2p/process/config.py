"""A peer's settings, validated on construction."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mapreduce.engines.ring.replicas.eligibility import MAX_HAS_CHARS, has_meta
from mapreduce.needs import MAX_NAMES
from mapreduce.system.machine import MIN_MEMORY_BYTES, room_for_tasks, warn_if_memory_is_not_enforced
from mapreduce.system.plain_text import size_text
from mapreduce.system.resources import Resources, find_resources
from membership.swim.config import LAN, LOCAL, WAN, SwimConfig
from membership.view import MAX_WEIGHT
from p2p.blobs import CACHE_BYTES
from p2p.errors import BadConfig, NameNotResolved
from p2p.files.absences import REPAIR_AFTER_S
from p2p.transfers.short_circuit import is_this_machine
from p2p.transport.addresses import HostPort, outbound_host, parse_address, resolve
from p2p.transport.key_source import KeySource

PROFILES: Mapping[str, SwimConfig] = {"local": LOCAL, "lan": LAN, "wan": WAN}
SAFE = "safe"
DURABILITIES = (SAFE, "fast")
MAX_JOIN = 64
MAX_SLOTS = 4_096
MAX_ZONE_CHARS = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConfig:
    """Everything a peer is told when it starts.

    Attributes:
        listen: The control inbox is bound to this numeric address. Port 0 takes any free port.
        bulk_port: The bulk inbox is bound to this port. 0 takes any free port.
        advertise: Others connect to this address. It differs from `listen` if that is a wildcard or is behind
            an address translation.
        join: The peer joins through these addresses, which are already resolved.
        data: The peer stores its data in this directory. With None it makes one.
        is_unnamed: Its user has named no directory, so that goes unless it may hold a last copy; see
            `p2p.storage.unnamed`. If this is False and `data` is None, the directory always goes.
        slots: So many tasks run at a time.
        memory_bytes: Each task may use this much memory.
        max_disk_bytes: The peer may store this much. With None, the disk is the limit.
        max_cache_bytes: Idle blobs may take this much of that.
        repair_after_s: If the peer has `data`, the others wait this long for its return; see
            `p2p.files.absences`.
        zone: Peers of one zone may fail together. It is empty where zones are not used.
        weight: It sets the peer's share of the ring. With 0 the peer owns nothing.
        short_circuits: Outputs of peers on this machine are read from disk; see
            `p2p.transfers.short_circuit`.
        durability: With `safe` and `data`, what is reported as done survives a power cut of all peers; see
            `p2p.storage.syncing`. `fast` gives that up.
        log_format: See `p2p.process.logs`.
        metrics: Prometheus metrics are served at this address, if it is set.
        metrics_token_file: It holds the bearer token that scrapers must send. With None they need none.
        waits_when_alone: Jobs wait when the other of two peers is lost; see `p2p.jobs.recovery.pair_rules`.
        is_restored: The data directory comes from a backup, so its votes are discarded.
        gives_work_folders: Tasks run in empty folders; see `p2p.storage.work_folders`.
        ssh_routes: This file lists the peers to reach through SSH; see `p2p.transport.peer_routes`.
        resources: Steps that declare needs draw on these.
        unresolved: These names of --join have no address yet, so they are missing from `join`.
    """

    listen: HostPort
    bulk_port: int
    advertise: HostPort
    join: tuple[HostPort, ...]
    data: Path | None = None
    is_unnamed: bool = False
    slots: int
    memory_bytes: int
    zone: str = ""
    weight: int = 1
    swim: SwimConfig
    keys: KeySource
    short_circuits: bool = True
    durability: str = SAFE
    log_format: str = "text"
    max_disk_bytes: int | None = None
    max_cache_bytes: int = CACHE_BYTES
    repair_after_s: int = REPAIR_AFTER_S
    metrics: HostPort | None = None
    metrics_token_file: Path | None = None
    waits_when_alone: bool = False
    is_restored: bool = False
    gives_work_folders: bool = False
    ssh_routes: Path | None = None
    resources: Resources | None = None
    unresolved: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Check what no single option can see.

        Raises:
            BadConfig: two settings do not go together, or one is out of range.
        """
        if not 0 < self.slots <= MAX_SLOTS:
            raise BadConfig(f"a peer has 1 to {MAX_SLOTS} slots, not {self.slots}")
        if self.memory_bytes < MIN_MEMORY_BYTES:
            raise BadConfig(
                f"{size_text(self.memory_bytes)} of memory is too little for a task:"
                f" give it {MIN_MEMORY_BYTES >> 20} MiB (--memory)"
            )
        if not 0 <= self.weight <= MAX_WEIGHT:
            raise BadConfig(f"a peer's weight is 0 to {int(MAX_WEIGHT)}, not {self.weight}")
        if len(self.zone) > MAX_ZONE_CHARS or not all("!" <= character <= "~" for character in self.zone):
            raise BadConfig(
                f"a zone is at most {MAX_ZONE_CHARS} ASCII characters without spaces, not {self.zone!r}"
            )
        if self.durability not in DURABILITIES:
            raise BadConfig(f"durability is {' or '.join(DURABILITIES)}, not {self.durability!r}")
        if self.bulk_port and self.bulk_port == self.listen.port:
            raise BadConfig(f"listen and bulk-port name the same port, {self.bulk_port}")
        if self.metrics_token_file is not None and self.metrics is None:
            raise BadConfig("--metrics-token-file has no effect without --metrics ADDR")
        if self.is_restored and self.data is None:
            raise BadConfig("--restored has no effect without --data DIR")
        if len(self.join) > MAX_JOIN:
            raise BadConfig(f"{len(self.join)} addresses to join through, at most {MAX_JOIN} are allowed")
        if self.advertise.is_loopback != self.listen.is_loopback and not self.listen.is_wildcard:
            raise BadConfig(
                f"listening on {self.listen}, no peer could connect to the advertised {self.advertise}"
            )

    @classmethod
    def from_text(
        cls,
        *,
        listen: str,
        join: tuple[str, ...],
        advertise: str | None = None,
        bulk_port: int | None = 0,
        slots: int | None = None,
        profile: str | None = None,
        keys: KeySource,
        memory_bytes: int | None = None,
        peers_here: int = 1,
        metrics: str | None = None,
        has: tuple[str, ...] = (),
        **as_given: Any,
    ) -> PeerConfig:
        """Resolve names and fill in what was left open.

        Args:
            bulk_port: None means the port after that of `listen`; see `default_bulk_port`.
            slots: None means one for each core, if there is enough memory.
            memory_bytes: Each task may use this much. None means a share of what this machine has left.
            has: Each is a text such as "gpu=2".
            peers_here: This many peers share the machine.
            profile: It is a name in `PROFILES`; None chooses `local` on loopback and `lan` elsewhere.
            as_given: These attributes need no resolving.

        Raises:
            BadAddress, NameNotResolved, BadConfig: one line each.
        """
        seeds, unresolved = _seeds(join)
        # A seed whose name means loopback only here does not show how others reach this machine.
        guides = [seed for text, seed in seeds.items() if not is_loopback_by_accident(text, seed)]
        if keys.token is not None:
            guides += [address for address in map(parse_address, keys.load().addresses) if address.is_numeric]
        guides.sort(key=lambda seed: seed.is_loopback)
        bound = resolve_own(listen, guides)
        advertised = _advertised(bound, advertise, guides)
        refuse_loopback(advertised, guides)
        if profile is not None and profile not in PROFILES:
            raise BadConfig(f"there is no profile {profile!r}: choose from {', '.join(PROFILES)}")
        room = room_for_tasks(slots, sharers=peers_here)
        if memory_bytes is not None:
            warn_if_memory_is_not_enforced()
        if memory_bytes is None:
            memory_bytes = room.memory_bytes
        return cls(
            listen=bound,
            bulk_port=default_bulk_port(bound) if bulk_port is None else bulk_port,
            advertise=advertised,
            join=tuple(seeds[text] for text in join if text in seeds),
            unresolved=unresolved,
            slots=room.tasks,
            memory_bytes=memory_bytes,
            resources=_resources(has, room.tasks, memory_bytes),
            swim=PROFILES[profile or ("local" if bound.is_loopback else "lan")],
            keys=keys,
            metrics=None if metrics is None else _metrics_address(metrics),
            **as_given,
        )


def _metrics_address(text: str) -> HostPort:
    if not text.rpartition(":")[2].isdigit():  # the default port is the peer's own
        raise BadConfig(f"--metrics {text!r} names no port: write HOST:PORT, as in 127.0.0.1:7790")
    return resolve(parse_address(f":{text}" if text.isdigit() else text))


def _resources(has: tuple[str, ...], slots: int, memory_bytes: int) -> Resources:
    try:
        resources = find_resources(has, slots=slots, memory_bytes=memory_bytes)
    except ValueError as error:
        raise BadConfig(f"--has: {error}") from None
    if len(has_meta(resources.amounts)) > MAX_HAS_CHARS or len(resources.amounts) > MAX_NAMES:
        raise BadConfig(f"--has: too many names or too long ones; {MAX_HAS_CHARS} characters are allowed")
    return resources


def _seeds(join: tuple[str, ...]) -> tuple[dict[str, HostPort], tuple[str, ...]]:
    """Resolve the addresses to join through, and return those that do not resolve too. One must."""
    seeds = {}
    errors = []
    for text in join:
        try:
            seeds[text] = resolve(parse_address(text))
        except NameNotResolved as error:
            errors.append(error)
    if errors and not seeds:
        raise errors[0]
    return seeds, tuple(text for text in join if text not in seeds)


def _advertised(bound: HostPort, advertise: str | None, seeds: list[HostPort]) -> HostPort:
    if advertise is not None:
        return resolve_own(advertise if ":" in advertise else f"{advertise}:{bound.port}", seeds)
    if not bound.is_wildcard:
        return bound
    # All interfaces: others are told the one that leads towards the seeds.
    for seed in seeds:
        host = outbound_host(seed)
        if host is not None:
            return HostPort(host, bound.port)
    raise BadConfig(
        f"listening on {bound} gives others no address: use --advertise HOST, or listen on one address"
        " (a name in --join does not help if /etc/hosts maps it to loopback)"
    )


# -- own address ----------------------------------------------------------------------------------------
#
# Checks that other machines can use the address that a peer advertises, and chooses its data port.


def is_loopback_by_accident(text: str, resolved: HostPort) -> bool:
    """Whether a machine's name has resolved to loopback, as its own name does on Debian and Ubuntu."""
    given = parse_address(text)
    is_meant = given.is_numeric or "localhost" in given.host.lower() or "loopback" in given.host.lower()
    return resolved.is_loopback and not is_meant


def resolve_own(text: str, seeds: Iterable[HostPort]) -> HostPort:
    """Resolve an address of this machine. A name that means loopback stands for the way to the seeds.

    Raises:
        BadAddress, NameNotResolved: as `parse_address` and `resolve`.
        BadConfig: the name means loopback, and no seed shows a better address.
    """
    address = resolve(parse_address(text))
    if not is_loopback_by_accident(text, address):
        return address
    for seed in seeds:
        if not seed.is_loopback and (host := outbound_host(seed)):
            return HostPort(host, address.port)
    raise BadConfig(
        f"{parse_address(text).host!r} means {address.host} here (see /etc/hosts), which other machines"
        " cannot reach: give this machine's IP address, or 127.0.0.1 for a ring on this machine alone"
    )


def refuse_loopback(advertised: HostPort, seeds: Iterable[HostPort]) -> None:
    """Refuse to give a loopback address to a peer on another machine.

    Raises:
        BadConfig: the address is loopback, and a seed is on another machine.
    """
    if not advertised.is_loopback:
        return
    for seed in seeds:
        if seed.is_numeric and not is_this_machine(str(seed)):
            better = HostPort(outbound_host(seed) or "IP", advertised.port)
            raise BadConfig(f"the peer at {seed} could not connect to {advertised}: use --listen {better}")


def default_bulk_port(listen: HostPort) -> int:
    """Return the port after that of `listen` if it is free, so that a firewall can allow it; else 0.

    On loopback there is no firewall, and the next port often belongs to a peer that starts later.
    """
    if listen.is_loopback or not 0 < listen.port < 65_535:
        return 0
    return listen.port + 1 if HostPort(listen.host, listen.port + 1).can_listen() else 0
