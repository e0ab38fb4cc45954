"""Machines: a peer's process comes and goes on one, with its disk, its clock and its power."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from mapreduce.system import warning_lines
from p2p.client import connection as client
from p2p.client import results
from p2p.client.lines import Line, Lines
from p2p.errors import PeerError
from p2p.peer.loop import Peer
from p2p.process import clock_file, runner
from p2p.process.config import PeerConfig
from p2p.transport.key_source import KeySource
from p2p.transport.keys import KeySet, Token, generate
from p2p.transport.zmq_sockets import new_key_pair
from tools.simulation.peers.disks import Disk
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kernel import Kernel, Process
from tools.simulation.peers.network import End, Network

PORT = 7_000

TOKEN = Token(generate("simulated", new_key_pair)).to_text()
_WAKEUP = 1
MAX_LOG = 400


class _Notes:
    """Stands for a peer's log."""

    def __init__(self, note: Callable[[str], None]) -> None:
        self.info = self.warning = self.error = note


class Machine:
    """A host, and the peer that may run on it.

    Args:
        kernel, network: the world's.
        name: its address, without a port.
        directory: where its disk lies; "" for the machine of clients.
        neighbours: all machines, by name.

    Attributes:
        clock_error_s: how far its wall clock is ahead.
        address: of its peer, while one is ready.
        crashed: why its last peer ended by itself; `is_expected` if it says so to its operator.
        left_after_s: how long its last peer took to leave, until somebody has seen to it.
        leaves_for_good: nobody starts it again after that.
        is_retired: it was taken away.
        is_off: it is switched off until a story starts it again.
        knows_one: its peer was told of a single other one.
        options: for its peer, as `PeerConfig.from_text` takes them.
    """

    def __init__(
        self, kernel: Kernel, network: Network, name: str, directory: str, neighbours: dict[str, Machine]
    ) -> None:
        self.kernel = kernel
        self.network = network
        self.name = name
        self.disk = Disk(directory)
        self.clock_error_s = 0.0
        self.is_powered = True
        self.children: list[Process] = []
        self.readable: dict[int, Callable[[], bool]] = {}
        self.process: Process | None = None
        self.end: End | None = None
        self.engine: Any = None
        self.swim: Any = None
        self.address = ""
        self.node = ""
        self.lives = 0
        self.boots = 1
        self.crashed = ""
        self.log: list[str] = []
        self.was_woken = False
        self.is_retired = False
        self.is_off = False
        self.knows_one = False
        self.options: dict[str, Any] = {"profile": "local", "slots": 1}
        self.is_expected = True
        self.leaves_for_good = False
        self.left_after_s: float | None = None
        self.on_ready: Callable[[Machine], None] = lambda _machine: None
        self._asked_to_leave_at = 0.0
        self._neighbours = neighbours
        self._signals: list[int] = []

    # ---- what its processes ask ----------------------------------------------------------------------------

    def is_readable(self, descriptor: int) -> bool:
        """Whether a watched descriptor has something to read."""
        if descriptor == _WAKEUP:
            return self.was_woken
        return self.readable[descriptor]()

    def hears_refusals_of(self, host: str) -> bool:
        """Whether another machine tells this one that nobody listens there."""
        other = self._neighbours.get(host)
        return other is not None and other.is_powered and self.network.is_reachable(self.name, host)

    @contextmanager
    def receiving(self, received: list[int]) -> Iterator[None]:
        """Do what `stop_signals` does."""
        self._signals = received
        yield

    # ---- a peer's life -------------------------------------------------------------------------------------

    @property
    def is_up(self) -> bool:
        """Whether a process runs here."""
        return self.process is not None and not self.process.is_over

    def start(self, join: Sequence[str]) -> None:
        """Start a peer on the disk as it is."""
        assert not self.is_up, "one peer a machine"
        self.lives += 1
        self.is_powered = True
        self.readable = {}
        self.children = []
        self.address = self.crashed = ""
        self.left_after_s = None
        self.end = self.engine = self.swim = None
        self._signals = []
        self.was_woken = False
        config = PeerConfig.from_text(
            listen=f"{self.name}:{PORT}",
            join=tuple(join),
            data=Path(self.disk.directory),
            memory_bytes=1 << 30,
            keys=KeySource(token=TOKEN),
            **self.options,
        )
        self.process = self.kernel.spawn(f"{self.name}#{self.lives}", self, lambda: runner.run_peer(config))
        self.process.on_end = self._has_ended

    def _has_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self.crashed = f"{type(error).__name__}: {error}"
            self.is_expected = isinstance(error, PeerError)
            self.note(f"ended: {self.crashed}")
        elif self._signals:
            self.left_after_s = self.leaving_s
            self.note(f"left after {self.left_after_s:.1f} s")
        self.address = ""
        for child in self.children:
            self.kernel.kill_soon(child)

    @property
    def is_leaving(self) -> bool:
        """Whether the peer was asked to leave."""
        return self.is_up and bool(self._signals)

    @property
    def leaving_s(self) -> float:
        """How long ago it was asked to leave."""
        return self.kernel.now - self._asked_to_leave_at

    def terminate(self, *, for_good: bool) -> None:
        """Ask the peer to leave in good order."""
        if self.process is not None and self.is_up:
            self._asked_to_leave_at = self.kernel.now
            self.leaves_for_good = for_good
            self._signals.append(signal.SIGTERM)
            self.was_woken = True
            self.kernel.wake(self.process)

    def kill(self, *, with_power: bool = False) -> None:
        """End the peer and its children at once, as SIGKILL does; their disk stays as they left it.

        Args:
            with_power: the machine goes with them, and tells nobody.
        """
        self.is_powered = not with_power
        self.boots += with_power
        if not self.is_up:
            return
        assert self.process is not None
        if self.end is not None:
            self.network.remove(self.end, is_told=not with_power)
        # What runs while they end must not reach their disk.
        here, aside = self.disk.directory, f"{self.disk.directory}.aside"
        os.rename(here, aside)
        try:
            for one in [self.process, *self.children]:
                one.is_killed = True
            for one in [self.process, *self.children]:
                self.kernel.kill(one)
        finally:
            shutil.rmtree(here, ignore_errors=True)
            os.rename(aside, here)
        self.address = ""

    def note(self, line: str) -> None:
        """Keep a line of the peer's log."""
        if len(self.log) < MAX_LOG:
            self.log.append(f"{self.kernel.now:10.3f} {self.name} {line}")


class _IdleLines:
    """In the place of a process's `mapreduce.system.reserves.Reserve`, which has threads."""

    def __init__(self) -> None:
        self._lines: dict[object, list[Line]] = {}

    def put(self, key: object, line: Line, _ring: str) -> None:
        self._lines.setdefault(key, []).append(line)

    def take(self, key: object) -> Line | None:
        return self._lines[key].pop() if self._lines.get(key) else None


def install(interception: Interception, kernel: Kernel, network: Network) -> None:
    """Have `run_peer` and all clients use these machines."""

    def here() -> Machine:
        assert kernel.current is not None
        machine: Machine = kernel.current.host
        return machine

    class Wakeup:
        """In the place of `p2p.process.system.Wakeup`."""

        def fileno(self) -> int:
            return _WAKEUP

        def __init__(self) -> None:
            self._machine = here()

        def wake(self) -> None:
            self._machine.was_woken = True
            assert self._machine.process is not None
            kernel.wake(self._machine.process)

        def drain(self) -> None:
            self._machine.was_woken = False

        def close(self) -> None:
            pass

        @contextmanager
        def on_signals(self) -> Iterator[None]:
            yield

    def opened(*arguments: Any, **options: Any) -> End:
        end = network.open(*arguments, **options)
        if end.address:
            here().end = end
        return end

    lines: dict[Process, Lines] = {}

    def lines_to(keys: KeySet, _peers: object) -> Lines:
        assert kernel.current is not None
        idle: Any = _IdleLines()
        return lines.setdefault(kernel.current, Lines(keys.ring.public, idle))

    def said(text: str, **_: Any) -> None:
        machine = here()
        machine.address, machine.node = text.split()[1:]
        machine.on_ready(machine)

    real_peer = Peer

    def peer(**parts: Any) -> Any:
        machine = here()
        machine.engine, machine.swim = parts["engine"], parts["swim"]
        return real_peer(**parts)

    for where, name, value in (
        (runner, "ZmqTransport", opened),
        (client, "ZmqTransport", opened),
        (client, "lines_to", lines_to),
        (warning_lines, "outlets", [lambda _line: None]),  # they depend on what earlier seeds have shown
        (runner, "Wakeup", Wakeup),
        (runner, "stop_signals", lambda received: here().receiving(received)),
        (runner, "peer_logger", lambda _name, _form: _Notes(here().note)),
        (runner, "print", said),
        (clock_file, "boot_id", lambda: f"{here().name} {here().boots}"),
        (runner, "Peer", peer),
        (runner, "raise_descriptor_limit", lambda: None),
        (runner, "keep_freed_memory", lambda: True),
        (client, "is_this_machine", lambda address: address.rpartition(":")[0] == here().name),
        (results, "is_this_machine", lambda address: address.rpartition(":")[0] == here().name),
    ):
        interception.replace(where, name, value)
