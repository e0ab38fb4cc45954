"""Where the peers of a `Cluster` run: on separate machines, which needs root, or at fixed ports."""

from __future__ import annotations

import shutil
from pathlib import Path

from tools.chaos.injectors.faults import Place
from tools.chaos.injectors.hosts import Hosts

PORTS_PER_PEER = 2  # transfers use the second


class FixedPorts:
    """`Surroundings` on loopback. A port that the system chose could go to another ring during an outage."""

    name = "fixed ports"

    def __init__(self, first_port: int) -> None:
        self._first_port = first_port

    def place(self, number: int) -> Place:
        """See `Surroundings.place`."""
        return Place(listen=f"127.0.0.1:{self._first_port + PORTS_PER_PEER * number}")

    def client_prefix(self) -> tuple[str, ...]:
        """See `Surroundings.client_prefix`."""
        return ()

    def close(self) -> None:
        """See `Surroundings.close`."""


class Machines:
    """`Surroundings` in which peers share no files and no network interface. This process is the laptop."""

    name = "separate machines"

    def __init__(self, directory: Path) -> None:
        self._hosts = Hosts(directory)
        self._disks: dict[int, Path] = {}

    def place(self, number: int) -> Place:
        """See `Surroundings.place`."""
        host = self._hosts.add(number)
        home = self._hosts.home
        self._disks[number] = host.disk
        environment = (("HOME", str(home)), ("TMPDIR", str(home / "tmp")))
        return Place(listen=host.address, prefix=host.prefix, environment=environment, data=home / "data")

    def client_prefix(self) -> tuple[str, ...]:
        """See `Surroundings.client_prefix`."""
        return ()

    def close(self) -> None:
        """See `Surroundings.close`."""
        self._hosts.network.close()

    def wipe(self, number: int) -> None:
        """Remove the data of a machine's peer."""
        shutil.rmtree(self._disks[number] / "data")

    def unplug(self, number: int) -> None:
        """Drop a machine's packets: the kernel of a stopped process would still answer."""
        self._hosts.network.isolate(number)
