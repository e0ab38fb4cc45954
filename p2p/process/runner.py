"""A peer as a process: keys, directory, sockets, signals, and the loop between them.

The order matters.  The directory's lock comes first, so that a second peer changes nothing; then the
keys; then the inboxes, which are bound and have passed their self-test; then our identity is raised on
disk; only then do others learn of it. `ready` is printed last: when the peer has joined, or its seeds
have been silent for `JOIN_PATIENCE_S`. Before that, a seed would begin a job without this peer. Just before
that line, the data directory is closed to earlier releases.
"""

from __future__ import annotations

import contextlib
import os
import random
import select
import shlex
import signal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from logging import Logger
from math import inf
from pathlib import Path

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.ring.replicas.broken_disks import why_broken
from mapreduce.engines.ring.replicas.eligibility import HAS_META, has_meta
from mapreduce.engines.ring.replicas.environment_rules import MACHINE_META, machine_text
from mapreduce.packing.user_code.versions import PYTHON
from mapreduce.plan import OWN_PEER_VARIABLE
from mapreduce.reports.traces.archive import MAX_BYTES, Archive
from mapreduce.system.durable import sync_directory, waited_s
from mapreduce.system.failpoints import around
from mapreduce.system.interrupts import INTERRUPTED
from mapreduce.system.machine import raise_descriptor_limit
from membership.bounds import NodeId
from membership.consensus.config import LAN_REGISTER, LOCAL_REGISTER
from membership.features import said_of_us
from membership.swim.config import LOCAL
from membership.swim.swim import Swim
from membership.view import BULK_PORT_META, Member
from p2p.answers.part_descriptions import PartDescriptions
from p2p.core.ring_clock import RingClock
from p2p.core.service import Effect, Service, Timer
from p2p.errors import NameNotResolved, NoPeerReached
from p2p.files.absences import REPAIR_AFTER_META
from p2p.files.name_files import NameFiles
from p2p.messages.keys import ALONE_META, DISK_META
from p2p.messages.leader_worker import MAX_RECORD_BYTES
from p2p.messages.questions import AskMembers
from p2p.peer.engine import PeerEngine
from p2p.peer.extensions import remove_leftovers
from p2p.peer.forwarding import is_link_idle, send_chunk
from p2p.peer.handover import Handover
from p2p.peer.loop import JOIN_PATIENCE_S, Peer
from p2p.peer.message_table import wire_format
from p2p.peer.parts import EngineParts, OwnLimits
from p2p.process.cache_service import CacheService
from p2p.process.clock_file import ClockFile, clock_of
from p2p.process.config import SAFE, PeerConfig
from p2p.process.deliveries import DeliveryService
from p2p.process.key_file import KeyFile
from p2p.process.known_peers import KnownPeers, known_peers
from p2p.process.logs import peer_logger
from p2p.process.machine_load import MachineLoad
from p2p.process.system import (
    Wakeup,
    keep_freed_memory,
    kill_with_parent,
    silence_stderr,
    stop_signals,
)
from p2p.storage.directory import DataDirectory, Identity, unusable
from p2p.storage.io_threads import IoThreads
from p2p.storage.job_files import JobFiles
from p2p.storage.removals import Removals
from p2p.storage.reserve import RESERVE_BYTES
from p2p.storage.store import Store
from p2p.storage.syncing import SyncThread
from p2p.storage.unnamed import adopt, mark_disposable, review_earlier, unmark, unnamed_folder
from p2p.storage.votes import VoteStore
from p2p.transport.addresses import HostPort, parse_address, resolve
from p2p.transport.interface import Transport
from p2p.transport.keys import DEFAULT_CLUSTER, KeySet, default_directory
from p2p.transport.tunnel import LENT_VARIABLE, note_translation
from p2p.transport.zmq_transport import ZmqTransport

MAX_DISK_META = "max_disk"  # for `members` to show


def run_peer(
    config: PeerConfig,
    *,
    lifeline: int | None = None,
    die_with_parent: bool = False,
    is_silent_when_ready: bool = False,
    roll_call: RollCall = lambda _keys, _addresses: [],
) -> int:
    """Run a peer until it is told to stop.

    Args:
        lifeline: This descriptor reaches its end when the process that started us is gone. We then stop.
        die_with_parent: If true, the kernel kills us when the thread that started us ends.
        is_silent_when_ready: If true, only the reason for a failed start goes to stderr.
        roll_call: A peer without `--data` asks it at its end whose copies it can count on.

    Returns:
        The exit code.

    Raises:
        PeerError: it could not start, or may not go on; one line says why.
    """
    if die_with_parent:
        kill_with_parent()
    if lifeline is not None and _has_ended(lifeline):  # perhaps it ended before the line above
        return 0
    raise_descriptor_limit()
    keep_freed_memory()
    received: list[int] = []
    with contextlib.ExitStack() as stack:
        wakeup = stack.enter_context(contextlib.closing(Wakeup()))
        stack.enter_context(stop_signals(received))
        stack.enter_context(wakeup.on_signals())
        directory = _directory(config, stack)
        token = config.keys.load_to_serve(config.listen)
        sockets = ZmqTransport(
            token.keys,
            listen=config.listen,
            bulk_port=config.bulk_port,
            advertise=config.advertise,
            slots=config.slots,
        )
        transport: Transport = around(sockets)
        stack.callback(transport.close)
        os.environ[OWN_PEER_VARIABLE] = transport.address  # for launched scripts, before any child starts
        if config.advertise != config.listen:
            note_translation(sockets.address, HostPort(config.listen.host, sockets.port))
        transport.watch(wakeup.fileno())
        if lifeline is not None:
            transport.watch(lifeline)
        identity = directory.begin_life(time.time_ns() // 1_000_000)
        logger = peer_logger(identity.id[:8], config.log_format)
        if config.ssh_routes is not None:
            _route_over_ssh(config.ssh_routes, sockets, stack, logger)
        for name in config.unresolved:
            logger.warning(f"--join: {name} does not resolve yet; joining through the other addresses")
        try:
            votes = _votes(config, directory, stack, logger)
            former = known_peers(directory.path)
            swim = _swim(config, identity, transport, (*token.addresses, *former), votes.disk)
            # What is in a temporary directory ends with this process anyway.
            is_durable = config.durability == SAFE and (config.data is not None or config.is_unnamed)
            syncs = SyncThread(wakeup.wake) if is_durable else None
            segments = str(directory.path / "segments")
            store = Store(
                segments,
                log=logger.warning,
                syncs=syncs,
                threads=IoThreads(wakeup.wake),
                removals=Removals(str(directory.path / "jobs")),
                max_bytes=config.max_disk_bytes,
                cache_bytes=config.max_cache_bytes,
            )
            stack.callback(store.close)
            clock = clock_of(directory.path, others_known=len(former))
            jobs = _jobs(config, directory.path, swim, store, votes, transport, clock, logger)
            sync_directory(directory.path)  # the folders of votes, names and segments may be new
        except OSError as error:
            raise unusable(directory.path, error) from None
        stack.callback(jobs.close)
        transport.watch(jobs.fileno())
        services: list[Service] = [
            KnownPeers(directory.path, swim, logger.warning),
            ClockFile(directory.path, clock, logger.warning),
            LateSeeds(config.unresolved, swim.add_seed, logger.info),
        ]
        deliveries = DeliveryService(
            lambda: sockets.keys, transport.address, logger.warning, jobs.parts.outputs
        )
        stack.callback(deliveries.close)
        caches = CacheService(
            lambda: sockets.keys, swim, jobs.parts.files.spools, jobs.parts.wanted_caches, logger.warning
        )
        stack.callback(caches.close)
        services += deliveries, caches, PartDescriptions(jobs.parts.store)
        if config.keys.token is None:
            services.append(KeyFile(config.keys.path, token.keys, sockets.take_keys, logger.warning))
        services += _metrics(config, lambda: peer, stack, logger)
        peer: Peer = Peer(
            cluster=token.keys.cluster,
            swim=swim,
            transport=transport,
            wire=wire_format(),
            services=services,
            engine=jobs,
            may_leave=caches.may_leave,
            machine=MachineLoad().counters,
            persist=lambda incarnation, session: _remember(
                directory, Identity(identity.id, incarnation, session), swim.me, logger
            ),
            log=logger.info,
            warn=logger.warning,
        )
        peer.start(time.monotonic())
        ready = ReadyLine(
            swim, at_latest=time.monotonic() + JOIN_PATIENCE_S, then_silent=is_silent_when_ready
        )

        def wanted() -> bool:
            if ready.is_due(time.monotonic()):
                directory.mark(Identity(identity.id, swim.me.incarnation, swim.me.session))
                ready.print()
            return not received and (lifeline is None or not _has_ended(lifeline))

        peer.run(time.monotonic, wanted, waited_s, wakeup.drain)
        if config.is_unnamed and not may_hold_last_copy(
            jobs.parts, sockets.keys, roll_call, time.monotonic()
        ):
            mark_disposable(directory.path)
        if reason := peer.cut_off(time.monotonic()):
            logger.error(reason)
            return NoPeerReached.exit_code
    return INTERRUPTED if signal.SIGINT in received else 0


def _directory(config: PeerConfig, stack: contextlib.ExitStack) -> DataDirectory:
    """Lock the peer's data directory, until `stack` is closed."""
    path = config.data
    if path is None and config.is_unnamed:
        path = stack.enter_context(unnamed_folder(config.listen.port, _command(config)))
    directory = stack.enter_context(DataDirectory(path))
    unmark(directory.path)
    if config.data is not None and not config.is_unnamed:
        adopt(directory.path)
        review_earlier(config.listen.port)
    return directory


def _command(config: PeerConfig) -> str:
    """Return how to start this peer again. A token is a secret, and is left out."""
    words = ["ringreduce", "peer", "--listen", str(config.listen)]
    for address in config.join:
        words += ["--join", str(address)]
    if config.keys.token is None and config.keys.path != default_directory(DEFAULT_CLUSTER, os.environ):
        words += ["--keys", str(config.keys.path.absolute())]
    return shlex.join(words)


class ReadyLine:
    """Prints `ready` once: when the peer has joined, or `at_latest`."""

    def __init__(self, swim: Swim, *, at_latest: float, then_silent: bool = False) -> None:
        self._swim = swim
        self._at_latest = at_latest
        self._then_silent = then_silent
        self._is_printed = False

    def is_due(self, now: float) -> bool:
        """Ask this after each turn."""
        return not self._is_printed and (not self._swim.is_joining or now >= self._at_latest)

    def print(self) -> None:
        """Print the line."""
        self._is_printed = True
        if self._then_silent:
            silence_stderr()
        # The process that started us may have stopped listening; that is no reason to stop.
        with contextlib.suppress(OSError):
            print(f"ready {self._swim.me.address} {self._swim.me.id}", flush=True)


def _route_over_ssh(path: Path, sockets: ZmqTransport, stack: contextlib.ExitStack, logger: Logger) -> None:
    from p2p.transport.peer_routes import PeerRoutes

    routes = stack.enter_context(contextlib.closing(PeerRoutes(path, sockets.address, logger.warning)))
    sockets.route = lambda: routes
    os.environ[LENT_VARIABLE] = str(routes.lent)  # before any child starts


def _votes(
    config: PeerConfig, directory: DataDirectory, stack: contextlib.ExitStack, logger: Logger
) -> VoteStore:
    votes = VoteStore(str(directory.votes), RESERVE_BYTES)
    stack.callback(votes.close)
    if config.is_restored:  # the votes in a backup may lack promises that were given after it
        votes.begin_anew()
        logger.warning("--restored: discarded the votes on jobs; leave it out of the next start")
    return votes


def _metrics(
    config: PeerConfig, peer: Callable[[], Peer], stack: contextlib.ExitStack, logger: Logger
) -> list[Service]:
    """Open the metrics endpoint, if one is configured; `stack` closes it."""
    if config.metrics is None:
        return []
    from p2p.metrics.endpoint import MetricsEndpoint
    from p2p.metrics.tokens import token_in

    metrics = MetricsEndpoint(
        config.metrics,
        token_in(config.metrics_token_file) if config.metrics_token_file else None,
        lambda now: peer().answers.members(AskMembers(number=0), now),
    )
    stack.callback(metrics.close)
    logger.info(f"metrics at {metrics.url}")
    return [metrics]


def _jobs(
    config: PeerConfig,
    directory: Path,
    swim: Swim,
    store: Store,
    votes: VoteStore,
    transport: Transport,
    clock: RingClock,
    logger: Logger,
) -> PeerEngine:
    registers = LOCAL_REGISTER if config.swim is LOCAL else LAN_REGISTER
    history_bytes = min(MAX_BYTES, config.max_disk_bytes // 20) if config.max_disk_bytes else MAX_BYTES
    remove_leftovers(str(directory / "jobs"))
    parts = EngineParts(
        swim=swim,
        store=store,
        votes=votes,
        files=JobFiles(
            str(directory / "jobs"), gives_work_folders=config.gives_work_folders, removals=store.removals
        ),
        limits=OwnLimits(
            slots=config.slots,
            memory_bytes=config.memory_bytes,
            resources=config.resources,
            short_circuits=config.short_circuits,
        ),
        jobs=JobsConfig(),
        # A leader gathers what it commits; what comes while a round is under way goes with the next anyway.
        registers=replace(registers, payload_bytes_max=MAX_RECORD_BYTES, batch_s=0.0),
        send_chunk=partial(send_chunk, swim, transport),
        is_link_idle=partial(is_link_idle, swim, transport),
        watch=transport.watch,
        log=logger.info,
        warn=logger.warning,
        now=time.monotonic(),
        clock=clock,
        names=NameFiles(str(directory / "names"), logger.warning),
        stopwatch=time.monotonic,
        history=Archive.configured(str(directory / "history"), logger.warning, history_bytes),
    )
    return PeerEngine(parts)


def _swim(
    config: PeerConfig,
    identity: Identity,
    transport: Transport,
    more_seeds: tuple[str, ...],
    disk: str,
) -> Swim:
    bulk_port = transport.bulk_address.rpartition(":")[2]
    meta = [*said_of_us(), (BULK_PORT_META, bulk_port), (DISK_META, disk)]
    meta.append((MACHINE_META, machine_text(PYTHON, os.uname().nodename)))
    if config.max_disk_bytes is not None:
        meta.append((MAX_DISK_META, str(config.max_disk_bytes)))
    if config.resources is not None:
        meta.append((HAS_META, has_meta(config.resources.amounts)))
    may_return = config.data is not None and not config.is_unnamed  # otherwise it is new at its next start
    if may_return and config.repair_after_s:
        meta.append((REPAIR_AFTER_META, f"{config.repair_after_s:.0f}"))
    if config.waits_when_alone:
        meta.append((ALONE_META, "wait"))
    me = Member(
        id=identity.id,
        address=transport.address,
        incarnation=identity.incarnation,
        zone=config.zone,
        weight=config.weight,
        slots=config.slots,
        pid=os.getpid(),
        session=identity.session,
        meta=tuple(sorted(meta)),
    )
    seeds = [*map(str, config.join), *(str(resolve(parse_address(address))) for address in more_seeds)]
    return Swim(me=me, config=config.swim, rng=random.Random(), seeds=seeds)


def _remember(directory: DataDirectory, identity: Identity, me: Member, logger: Logger) -> None:
    if why_broken(me):  # a hung disk would stop the loop before it has told the ring of that disk
        return
    try:
        directory.remember(identity)
    except OSError as error:  # membership repairs a value that was lost, see `p2p.storage.directory`
        logger.warning(f"cannot store our incarnation: {error.strerror}")


def _has_ended(lifeline: int) -> bool:
    """Whether the process at the other end is gone; it never writes."""
    ready, _, _ = select.select([lifeline], [], [], 0)
    return bool(ready)


# -- last copies ----------------------------------------------------------------------------------------
#
# Decides whether a peer without `--data` that has stopped may hold the last copy of a user's data.
#
# It counts on another peer's copy only if that peer answers after our own loop has ended. That peer stops
# later, and then cannot count on ours. So of peers that stop together, the last holder keeps its folder.

RollCall = Callable[[KeySet, Sequence[str]], list[NodeId]]
"""Returns the ids of the peers that answer at some addresses."""


def may_hold_last_copy(parts: EngineParts, keys: KeySet, roll_call: RollCall, now: float) -> bool:
    """Call this once the peer answers nobody any more."""
    handover = Handover(parts)
    if not handover.has_last_copy([], now):
        return False
    addresses = [member.address for member in parts.swim.view.ring_members if member.id != parts.me]
    return not addresses or handover.has_last_copy(roll_call(keys, addresses), now)


# -- late seeds -----------------------------------------------------------------------------------------
#
# Keeps resolving the names of `--join` that had no address when the peer started.
#
# Machines that start together may get their names later. A look-up can take many seconds, so a thread does
# it.

RETRY_S = 5.0


class LateSeeds(Timer):
    """A service that looks the names up again and again. It handles no messages.

    Args:
        names: These addresses did not resolve.
        add: It takes a resolved address and the time.
    """

    def __init__(
        self, names: Sequence[str], add: Callable[[str, float], None], log: Callable[[str], None]
    ) -> None:
        self._found = dict.fromkeys(names, "")  # written by the thread while it lives, else by `tick`
        self._add = add
        self._log = log
        self._thread = threading.Thread()

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        self.due_at = now + RETRY_S if self._found else inf
        return ()

    def tick(self, now: float) -> Sequence[Effect]:
        """Pass on what the last look-up has found, and begin the next."""
        if not self._thread.is_alive():
            for name in [name for name, address in self._found.items() if address]:
                self._log(f"--join: {name} resolves to {self._found[name]}")
                self._add(self._found.pop(name), now)
            if self._found:
                self._thread = threading.Thread(target=self._look_up, daemon=True)
                self._thread.start()
        return self.start(now)

    def _look_up(self) -> None:
        for name in self._found:
            with suppress(NameNotResolved):
                self._found[name] = str(resolve(parse_address(name)))
