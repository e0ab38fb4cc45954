"""Runs several local peers as child processes, for experiments, tests and the demo.

The first peer starts alone, because the others join through its address. They then start a few at a time and
share the machine's cores and memory (`mapreduce.system.machine`). They do not outlive their parent: each
holds the read end of a pipe and stops when it closes. On Linux the kernel also kills them, in case they are
stopped or stuck at that moment.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import selectors
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from mapreduce.needs import DEVICES_VARIABLE, GPU
from mapreduce.system.machine import usable_cores
from mapreduce.system.resources import find_gpus
from p2p.errors import PeerError

# Of one peer; how long all of them take depends on how many there are.
SILENCE_LIMIT_S = 300.0
TELL_EVERY_S = 5.0
POLL_S = 0.5
MAX_SAID_BYTES = 16 << 10
STOP_LIMIT_S = 8.0
MAX_PEERS = 256
MAX_SEEDS = 3
_OF_ONE_PEER = frozenset(
    f"RINGREDUCE_{name}" for name in ("ADVERTISE", "BULK_PORT", "DATA", "JOIN", "LISTEN", "TOKEN")
)


class PeerStartFailed(PeerError):
    """A peer exited or timed out before it was ready. Its standard error gives the reason."""


@dataclass(slots=True, eq=False)
class PeerProcess:
    """One peer of ours: where it is reached, its node id, its process."""

    address: str
    id: str
    process: subprocess.Popen[bytes]
    _parent_pid: int = field(default_factory=os.getpid, init=False, repr=False)

    @property
    def stdout(self) -> int:
        """The descriptor of its stdout, which ends when it does."""
        assert self.process.stdout is not None
        return self.process.stdout.fileno()

    @property
    def pid(self) -> int:
        """Its process id."""
        return self.process.pid

    def has_ended(self) -> bool:
        """Whether it has exited. A fork watches its stdout, since `Popen.poll` would always say yes there."""
        if os.getpid() == self._parent_pid or self.process.returncode is not None:
            return self.process.poll() is not None
        hangups = select.poll()
        hangups.register(self.stdout, select.POLLHUP)
        return bool(hangups.poll(0))


@dataclass(eq=False, repr=False, kw_only=True)
class LocalPeers(contextlib.AbstractContextManager["LocalPeers"]):
    """Peers on this machine that end with this process.  Use it as a context manager.

    Args:
        data: Each peer gets a directory in it, from `peer-0` on. With None they use temporary ones.
        options: Each peer gets these options of `ringreduce peer`.
        quiet: If true, the peers' stderr is discarded.
        holding: Each peer holds these descriptors open for as long as it lives.
        environment, directory: The peers get these variables and this current directory. None means ours.
    """

    data: Path | None = None
    options: Sequence[str] = ()
    quiet: bool = False
    holding: Sequence[int] = ()
    environment: Mapping[str, str] | None = None
    directory: Path | None = None

    def __post_init__(self) -> None:
        self.peers: list[PeerProcess] = []
        self._started: list[subprocess.Popen[bytes]] = []
        self._devices: dict[subprocess.Popen[bytes], list[str]] = {}
        self._lifeline_read, self._lifeline_write = os.pipe()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(
        self,
        count: int,
        *,
        listen: str = "127.0.0.1:0",
        addresses: Sequence[str] = (),
        on_ready: Callable[[PeerProcess], None] = lambda _peer: None,
        wanted: Callable[[], bool] = lambda: True,
    ) -> list[PeerProcess]:
        """Start peers and wait until all are ready. A slow start reports its progress on stderr.

        Args:
            count: This many peers are added.
            listen: The ring's first peer listens there. All others take any free port.
            addresses: They override that rule, with one address for each new peer.
            on_ready: It is called with each peer as soon as it is ready.
            wanted: It is polled during the wait. Once it returns False, the call starts no more peers and
                returns.

        Returns:
            The new peers that are ready, in the order of their start; `peers` also holds the earlier ones.

        Raises:
            PeerStartFailed: a peer has exited, or was not ready within `SILENCE_LIMIT_S`.
        """
        total = len(self.peers) + count
        if total > MAX_PEERS:
            raise PeerStartFailed(f"a local ring has at most {MAX_PEERS} peers")
        if not self._started:
            self._shrink_stored_ring(count)
        devices = self._free_devices()
        ready: dict[int, PeerProcess] = {}
        starting: list[_Beginning] = []
        spawned = 0
        reported_at = time.monotonic()
        while len(ready) < count and wanted():
            running = [*self.peers, *ready.values()]
            # The first peer starts alone, because the others join through it. Starting many more at once
            # than there are cores would only slow each of them down.
            max_starting = 2 * usable_cores() if running else 1
            while spawned < count and len(starting) < max_starting:
                own_devices = None if devices is None else devices[spawned::count]
                usual_address = "127.0.0.1:0" if running else listen
                address = addresses[spawned] if addresses else usual_address
                process = self._spawn(_ring_arguments(total, running, address), own_devices)
                starting.append(_Beginning(spawned, process))
                spawned += 1
            for newcomer in _with_news(starting):
                peer = newcomer.read()
                if peer is not None:
                    starting.remove(newcomer)
                    ready[newcomer.number] = peer
                    on_ready(peer)
            now = time.monotonic()
            _check_start(starting, ready.values(), now)
            if now - reported_at >= TELL_EVERY_S:
                reported_at = now
                print(f"{len(ready)} of {count} peers are ready", file=sys.stderr, flush=True)
        started = [ready[number] for number in sorted(ready)]
        self.peers += started
        return started

    def stop(self) -> None:
        """Let all peers leave, and end those that do not within `STOP_LIMIT_S`."""
        if self._lifeline_write < 0:
            return
        for process in self._started:
            process.send_signal(signal.SIGTERM)  # Popen signals no process that has ended
            process.send_signal(signal.SIGCONT)  # one that is stopped could not obey
        deadline = time.monotonic() + STOP_LIMIT_S
        for process in self._started:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0.0, deadline - time.monotonic()))
            process.kill()
            process.wait()
            for stream in (process.stdout, process.stderr):
                if stream is not None:
                    stream.close()
        os.close(self._lifeline_write)
        os.close(self._lifeline_read)
        self._lifeline_write = -1

    def data_of(self, peer: PeerProcess) -> Path:
        """Return a peer's data directory, which must not be a temporary one."""
        assert self.data is not None
        return self.data / f"peer-{self._started.index(peer.process)}"

    def _shrink_stored_ring(self, count: int) -> None:
        """If `data` is from a ring of more than `count` peers, release the voters that will not start."""
        if self.data is None or not (self.data / f"peer-{count}").is_dir():
            return
        from p2p.files.smaller_swarm import release_voters

        directories = (self.data / f"peer-{number}" for number in range(MAX_PEERS))
        release_voters([directory for directory in directories if directory.is_dir()], count)

    def _free_devices(self) -> list[str] | None:
        """Return the GPUs that no running peer has been given; None if they are not to be divided."""
        declared = " ".join([os.environ.get("RINGREDUCE_HAS", ""), *self.options])
        if re.search(rf"(^|[ ,=]){GPU}\b", declared) or not (found := find_gpus()):
            return None
        taken = [devices for process, devices in self._devices.items() if process.poll() is None]
        return [device for device in found if not any(device in devices for devices in taken)]

    def _spawn(self, arguments: list[str], devices: list[str] | None) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "p2p.cli", "peer", *self.options, *arguments]
        command += ["--lifeline", str(self._lifeline_read)]
        if threading.current_thread() is threading.main_thread():
            # The kernel watches the thread, not the process; another thread may end while the ring lives.
            command.append("--die-with-parent")
        if self.quiet:
            command.append("--silent-when-ready")
        if self.data is not None:
            command += ["--data", str(self.data / f"peer-{len(self._started)}")]
        # Drop the per-peer variables, which would give all peers the same directory and port.
        given = os.environ if self.environment is None else self.environment
        environment = {name: value for name, value in given.items() if name not in _OF_ONE_PEER}
        if devices is not None:
            environment[DEVICES_VARIABLE] = ",".join(devices)
        process = subprocess.Popen(
            command,
            env=environment,
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE if self.quiet else None,
            pass_fds=(self._lifeline_read, *self.holding),
            start_new_session=True,  # Ctrl-C goes to us, and we tell them
        )
        self._started.append(process)
        self._devices[process] = devices or []
        return process


def _ring_arguments(total: int, running: Sequence[PeerProcess], listen: str) -> list[str]:
    """Return the options with which a peer joins the running ones, or founds the ring if there are none."""
    arguments = ["--peers-here", str(total), "--listen", listen]
    for seed in running[:MAX_SEEDS]:
        arguments += ["--join", seed.address]
    return arguments


def _check_start(starting: Iterable[_Beginning], ready: Iterable[PeerProcess], now: float) -> None:
    """Raise `PeerStartFailed` if a starting peer has timed out, or a ready peer has exited."""
    for newcomer in starting:
        if now - newcomer.began_at > SILENCE_LIMIT_S:
            raise PeerStartFailed(
                f"peer with process id {newcomer.process.pid} did not get ready in {SILENCE_LIMIT_S:g} s"
            )
    for peer in ready:
        if peer.process.poll() is not None:
            how = how_it_ended(peer.process.returncode)
            raise PeerStartFailed(f"peer {peer.id} ended while others were starting: {how}")


class _Beginning:
    """A peer that was started and is not ready yet."""

    def __init__(self, number: int, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        self.number = number
        self.process = process
        self.began_at = time.monotonic()
        self.streams: dict[int, bytes] = {process.stdout.fileno(): b""}
        if process.stderr is not None:
            self.streams[process.stderr.fileno()] = b""
        for stream in self.streams:
            os.set_blocking(stream, False)

    def read(self) -> PeerProcess | None:
        """Take what it has said; returns the peer once it is ready.

        Raises:
            PeerStartFailed: it has ended, or says something else.
        """
        for stream in self.streams:
            try:
                some = os.read(stream, 4_096)
            except BlockingIOError:
                continue
            self.streams[stream] = (self.streams[stream] + some)[-MAX_SAID_BYTES:]
            if not some and stream == next(iter(self.streams)):
                raise PeerStartFailed(f"a peer ended before it was ready: {self._reason()}")
        said = next(iter(self.streams.values()))
        if not said.endswith(b"\n"):
            return None
        word, address, node = said.decode("ascii", "replace").split()
        if word != "ready":
            raise PeerStartFailed(f"peer with process id {self.process.pid} said {word!r} instead of 'ready'")
        if self.process.stderr is not None:
            self.process.stderr.close()  # it writes nothing more there
        return PeerProcess(address, node, self.process)

    def _reason(self) -> str:
        """Return why it exited: its last line, unless the user has already seen it."""
        code = how_it_ended(self.process.wait())
        if self.process.stderr is None:
            return code
        with contextlib.suppress(OSError):
            self.streams[self.process.stderr.fileno()] += self.process.stderr.read(MAX_SAID_BYTES) or b""
        lines = self.streams[self.process.stderr.fileno()].decode("utf-8", "replace").splitlines()
        told = [line for line in lines if line.startswith("error: ")] or lines[-1:]
        return told[0].removeprefix("error: ") if told else code


def _with_news(under_way: Sequence[_Beginning]) -> list[_Beginning]:
    """Wait a moment for peers to say something; returns those that did."""
    with selectors.DefaultSelector() as selector:
        for one in under_way:
            for stream in one.streams:
                selector.register(stream, selectors.EVENT_READ, one)
        return list(dict.fromkeys(key.data for key, _ in selector.select(POLL_S)))


def how_it_ended(code: int) -> str:
    """Say in words how a process has ended."""
    return f"killed by {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"
