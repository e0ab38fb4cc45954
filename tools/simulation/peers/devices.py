"""Devices that die, are unmounted or fail their reads under a running peer, and later work again.

Each call of a simulated process that names a file is an *access* of some kind. An outage refuses some kinds
with EIO, and leaves all bytes as they are. The simulator's own calls always succeed, so its checks see what
is really on a disk. Only stories that make a `Devices` pay for the detour.
"""

from __future__ import annotations

import builtins
import errno
import io
import os
import shutil
from collections.abc import Callable
from enum import Enum, auto
from typing import Any, Final

from tools.simulation.peers.disks import Disk
from tools.simulation.peers.interception import Interception
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.machines import Machine
from tools.simulation.peers.world import PeersWorld


class _Access(Enum):
    CACHED = auto()  # the system may answer from memory: names, sizes, and writes before their sync
    READ = auto()
    SYNC = auto()


_REFUSED: Final[dict[Fault, set[_Access]]] = {
    Fault.DEAD: set(_Access),
    Fault.DEAD_CACHED: {_Access.READ, _Access.SYNC},
    Fault.UNREADABLE: {_Access.READ},
    Fault.UNMOUNTED: set(),  # the empty mount point takes the disk's place
}
DEATHS: Final = (Fault.DEAD, Fault.DEAD_CACHED, Fault.UNMOUNTED)
_CALLS: Final = {
    _Access.CACHED: "open stat lstat statvfs listdir scandir mkdir rmdir link rename replace unlink remove"
    " utime truncate ftruncate write pwrite",
    _Access.READ: "read pread",
    _Access.SYNC: "fsync fdatasync",
}


class Devices:
    """The devices under all disks of a world. An outage is counted whenever a process runs into it."""

    def __init__(self, world: PeersWorld, interception: Interception) -> None:
        self._world = world
        self.outages: dict[Machine, Fault] = {}
        for access, names in _CALLS.items():
            for name in names.split():
                interception.replace(os, name, self._guarded(getattr(os, name), access))
        interception.replace(shutil, "disk_usage", self._guarded(shutil.disk_usage, _Access.CACHED))
        self._real_open = io.open
        for module in (builtins, io):
            interception.replace(module, "open", self._open)

    def fail(self, machine: Machine, outage: Fault) -> None:
        """Begin an outage, which lasts until `mend`."""
        self._world.note(f"FAULT {outage} {machine.name}")
        self.outages[machine] = outage
        self._world.loses_data(machine)
        if outage is Fault.UNMOUNTED:
            os.rename(machine.disk.directory, self.directory_of(machine))
            os.mkdir(machine.disk.directory)

    def mend(self, machine: Machine) -> None:
        """Let a device work again, with all that it held."""
        self._world.note(f"the disk of {machine.name} works again")
        if self.outages[machine] is Fault.UNMOUNTED:
            shutil.rmtree(machine.disk.directory)
            os.rename(self.directory_of(machine), machine.disk.directory)
            machine.disk.sync_all(self._world.disks.number_of)
        del self.outages[machine]

    def directory_of(self, machine: Machine) -> str:
        """Return where the simulator finds the files of a machine's disk."""
        is_unmounted = self.outages.get(machine) is Fault.UNMOUNTED
        return machine.disk.directory + (".unmounted" if is_unmounted else "")

    def _guarded(self, real: Callable[..., Any], access: _Access) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            if self.outages and arguments:
                self._access(arguments[0], access)
            return real(*arguments, **options)

        return call

    def _open(self, file: Any, mode: str = "r", buffering: int = -1, *more: Any, **options: Any) -> Any:
        self._access(file, _Access.READ if mode == "r" else _Access.CACHED)
        if mode != "rb":
            return self._real_open(file, mode, buffering, *more, **options)
        raw = _File(file, lambda: self._access(file, _Access.READ), **options)
        return io.BufferedReader(raw) if buffering else raw

    def _access(self, file: Any, access: _Access) -> None:
        machine = self._world.here()
        if machine is None or machine not in self.outages or not _is_on(machine.disk, file):
            return
        outage = self.outages[machine]
        is_refused = access in _REFUSED[outage]
        if is_refused or outage is Fault.UNMOUNTED:
            self._world.fired[outage] += 1
        if is_refused:
            raise OSError(errno.EIO, os.strerror(errno.EIO))


class _File(io.FileIO):
    """A file that asks its device before each read, so that an outage also hits files that are open."""

    def __init__(self, file: Any, before_read: Callable[[], None], **options: Any) -> None:
        super().__init__(file, **options)
        self._before_read = before_read

    def read(self, size: int | None = -1) -> bytes:
        self._before_read()
        return super().read(size)

    def readall(self) -> bytes:
        self._before_read()
        return super().readall()

    def readinto(self, buffer: Any) -> int:
        self._before_read()
        return super().readinto(buffer)


def _is_on(disk: Disk, file: Any) -> bool:
    path = os.readlink(f"/proc/self/fd/{file}") if isinstance(file, int) else os.fsdecode(file)
    return f"{path}/".startswith(f"{disk.directory}/")
