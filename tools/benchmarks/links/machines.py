"""A laptop and peers, each with a link of its own to one router; their servers, and their links' counters.

This module starts processes and needs root.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from p2p.client.process_faults import signal_all
from tools.benchmarks.processes import CommandFailed, TookTooLong
from tools.chaos import proc
from tools.chaos.injectors.hosts import LAPTOP, Host, Hosts

START_LIMIT_S = 300.0
SHOWN_CHARACTERS = 3000


class Traffic(NamedTuple):
    """The bytes on one link, with all headers and acknowledgements."""

    sent_bytes: int
    received_bytes: int


class Server(NamedTuple):
    """A process on one of the machines, and the file with all that it prints."""

    process: subprocess.Popen[bytes]
    log: Path

    def await_text(self, text: str, limit_s: float = START_LIMIT_S) -> None:
        """Wait until it has printed this.

        Raises:
            CommandFailed: it has ended, or took too long.
        """
        deadline = time.monotonic() + limit_s
        while text not in self.log.read_text(errors="replace"):
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise CommandFailed(f"{self.log.name} does not say {text!r}:\n{self.last_words()}")
            time.sleep(0.05)

    def last_words(self) -> str:
        """Return the end of its log."""
        return self.log.read_text(errors="replace")[-SHOWN_CHARACTERS:]

    def kill(self) -> None:
        """Kill it with all its descendants."""
        if self.process.returncode is None:
            signal_all([self.process.pid, *proc.descendants(self.process.pid)], signal.SIGKILL)


class Machines:
    """What runs on the machines ends with `stack`."""

    def __init__(self, hosts: Hosts, peers: int, stack: ExitStack) -> None:
        self.hosts = hosts
        self.laptop = hosts.add(LAPTOP)
        self.peers = [hosts.add(number) for number in range(peers)]
        unwanted = ("XDG_", "PYTHONDONTWRITEBYTECODE")  # so caches lie in each machine's home
        self.variables = {
            name: text for name, text in hosts.environment().items() if not name.startswith(unwanted)
        }
        self._stack = stack
        self._counters = [self._open_counters(host) for host in (self.laptop, *self.peers)]

    def _open_counters(self, host: Host) -> int:
        """Return a descriptor of the machine's /proc/net/dev, which outlives all its processes."""
        command = [*host.prefix, "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as there:
            assert there.stdout is not None
            there.stdout.readline()
            descriptor = os.open(f"/proc/{there.pid}/net/dev", os.O_RDONLY)
        self._stack.callback(os.close, descriptor)
        return descriptor

    def traffic(self) -> list[Traffic]:
        """Return what each link has carried so far, the laptop's first."""
        counts = [os.pread(one, 1 << 16, 0).partition(b"eth0:")[2].split() for one in self._counters]
        return [Traffic(sent_bytes=int(fields[8]), received_bytes=int(fields[0])) for fields in counts]

    def shape(self, bytes_per_s: int, factors: Sequence[float]) -> None:
        """Limit each direction of the laptop's link, and each peer's to a multiple; 0: no limits."""
        self.hosts.network.slow(self.laptop.number, bytes_per_s)
        for host, factor in zip(self.peers, factors, strict=True):
            self.hosts.network.slow(host.number, round(factor * bytes_per_s))

    def log_of(self, host: Host) -> str:
        """Return what a machine's peer has printed; "" if it has none."""
        log = host.disk / "peer.log"
        return log.read_text(errors="replace") if log.exists() else ""

    def start(self, host: Host, name: str, words: Sequence[str], variables: Mapping[str, str]) -> Server:
        """Start a program in a machine's home. Its standard input is a pipe."""
        log = host.disk / f"{name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [*host.prefix, *words],
                env={**self.variables, **variables},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,  # Linux shares the cores among sessions, and each worker has its own
            )
        server = Server(self._stack.enter_context(process), log)
        self._stack.callback(server.kill)
        return server

    def run(self, name: str, words: Sequence[str], variables: Mapping[str, str], limit_s: float) -> None:
        """Run a program on the laptop.

        Raises:
            CommandFailed: it has failed, or took too long.
        """
        command = self.start(self.laptop, name, words, variables)
        try:
            exit_code = command.process.wait(limit_s)
        except subprocess.TimeoutExpired:
            raise TookTooLong(f"{name} was not done within {limit_s:g} s:\n{command.last_words()}") from None
        if exit_code:
            raise CommandFailed(f"{name} ended with {exit_code}:\n{command.last_words()}")


@contextmanager
def machines(peers: int, logs: Path | None) -> Iterator[Machines]:
    """Make new machines with empty disks and unshaped links. At their end, all logs are copied to `logs`."""
    with (
        tempfile.TemporaryDirectory(dir="/tmp", prefix="") as directory,
        Hosts(Path(directory)) as hosts,
        ExitStack() as stack,
    ):
        made = Machines(hosts, peers, stack)
        if logs is not None:
            stack.callback(_save_logs, made, logs)
        yield made


def _save_logs(made: Machines, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for host in (made.laptop, *made.peers):
        for log in host.disk.glob("*.log"):
            shutil.copy(log, folder / f"host-{host.number}-{log.name}")


def place(paths: Sequence[Path], folder: Path) -> None:
    """Give a machine these files, as hard links if the file system allows it."""
    folder.mkdir(parents=True, exist_ok=True)
    for path in paths:
        try:
            (folder / path.name).hardlink_to(path)
        except OSError:
            shutil.copyfile(path, folder / path.name)
