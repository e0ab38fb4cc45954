"""Files of random bytes, which a check can find on any disk without asking its peer.

The checks know neither the store's index nor where it keeps suspect data. They search all files of a disk.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from p2p.client.storing.many_files import ToPut, put_pack
from p2p.errors import PeerError
from tools.simulation.peers.devices import Devices
from tools.simulation.peers.kernel import Process
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users, file_client
from tools.simulation.peers.machines import Machine

FOLDER = "marked/"
LOOSE = tuple(f"{FOLDER}loose-{number}" for number in range(3))
PACKED = tuple(f"{FOLDER}packed-{number}" for number in range(4))
FILE_BYTES = 64
MARK_BYTES = 16  # damage spares the first bytes, so a damaged copy is found too


class MarkedFiles:
    """Some loose files and a pack. A method that returns text says what is wrong, or returns ""."""

    def __init__(self, ring: Ring, users: Users, devices: Devices) -> None:
        self._ring, self._users, self._world, self._devices = ring, users, ring.world, devices
        self._contents = {name: ring.random.randbytes(FILE_BYTES) for name in (*LOOSE, *PACKED)}

    # ---- what users do -------------------------------------------------------------------------------------

    def put(self) -> Process:
        """Put all files."""

        def main(addresses: list[str]) -> None:
            replicas = self._world.replicas
            packed = [ToPut(partial(io.BytesIO, self._contents[name]), name, FILE_BYTES) for name in PACKED]
            with file_client(addresses) as client:
                for name in LOOSE:
                    client.put(io.BytesIO(self._contents[name]), name, replicas=replicas)
                list(put_pack(client, packed, replicas=replicas))

        return self._users.call(f"put {FOLDER}", main, must=True)

    def get(self, *, must: bool = False) -> Process:
        """Read each file. Unless it `must` succeed, a read may fail; it never gives other bytes."""

        def main(addresses: list[str]) -> str:
            failures = 0
            with file_client(addresses) as client:
                for name, content in self._contents.items():
                    entry = client.file(name)
                    copy = io.BytesIO()
                    try:
                        client.get(entry, copy.write)
                    except PeerError:
                        if must:
                            raise
                        failures += 1
                        continue
                    if copy.getvalue() != content:
                        self._world.fail(f"G5: {name} has other bytes than were put")
            return f"{failures} failed"

        return self._users.call(f"get {FOLDER}", main, must=must)

    def remove(self, name: str) -> Process:
        """Remove a file."""

        def main(addresses: list[str]) -> None:
            with file_client(addresses) as client:
                client.remove(name)

        del self._contents[name]
        return self._users.call(f"rm {name}", main, must=True)

    def _listed(self, at: Machine) -> dict[str, int]:
        copies: dict[str, int] = {}

        def main(addresses: list[str]) -> list[int]:
            with file_client(addresses) as client:
                copies.update((row.name, row.answering_copies) for row in client.files(FOLDER))
            return list(copies.values())

        self._users.finish(self._users.call(f"ls {FOLDER}", main, [at]))
        return copies

    # ---- what is on the disks ------------------------------------------------------------------------------

    def holders(self) -> dict[str, list[Machine]]:
        """Return for each file the running peers that have a sound copy on a disk that answers."""
        disks = {one: self._bytes_on(one) for one in self._answering()}
        return {
            name: [machine for machine, stored in disks.items() if content in stored]
            for name, content in self._contents.items()
        }

    def damage(self, name: str, machine: Machine) -> None:
        """Flip a bit in a machine's copy of a file."""
        content = self._contents[name]
        damaged = bytearray(content)
        damaged[self._ring.random.randrange(MARK_BYTES, FILE_BYTES)] ^= 1
        for path in self._paths_on(machine):
            if content in (stored := path.read_bytes()):
                path.write_bytes(stored.replace(content, damaged))
                machine.disk.note_sync(str(path), self._world.disks.number_of)
                self._world.count(Fault.ROT, f"{machine.name}: {name}")

    def _answering(self) -> list[Machine]:
        return [one for one in self._ring.peers if one not in self._devices.outages]

    def _paths_on(self, machine: Machine) -> Iterator[Path]:
        for directory, _, names in os.walk(self._devices.directory_of(machine)):
            yield from filter(Path.exists, (Path(directory, name) for name in names))  # a link may dangle

    def _bytes_on(self, machine: Machine) -> bytes:
        return b"".join(path.read_bytes() for path in self._paths_on(machine))

    # ---- checks --------------------------------------------------------------------------------------------

    def deleted(self) -> str:
        """Each file must have a copy somewhere, even if that is damaged or cannot be read."""
        stored = b"".join(map(self._bytes_on, self._world.machines.values()))
        for name, content in self._contents.items():
            if content[:MARK_BYTES] not in stored:
                return f"G21: the last copy of {name} was deleted"
        return ""

    def miscounted(self, at: Sequence[Machine]) -> str:
        """`ls` at these peers must count the sound copies on disks that answer, and no others."""
        replicas = self._world.replicas
        for machine in at:
            listed = self._listed(machine)
            for name, holders in self.holders().items():
                if name not in listed:
                    return f"ls at {machine.name} does not list {name}"
                if min(listed[name], replicas) != min(len(holders), replicas):
                    counted = f"ls at {machine.name} counts {listed[name]} copies of {name}"
                    return f"G21: {counted}, and {len(holders)} can be read"
        return ""

    def lacking(self) -> str:
        """Each file must have R sound copies, or one on each disk that answers."""
        wanted = min(self._world.replicas, len(self._answering()))
        for name, holders in self.holders().items():
            if len(holders) < wanted:
                return f"G21: {name} has {len(holders)} sound copies of {wanted}"
        return ""

    def damage_left(self) -> str:
        """A damaged copy must not stay for ever beside sound ones."""
        for machine in self._answering():
            stored = self._bytes_on(machine)
            for name, content in self._contents.items():
                if stored.count(content[:MARK_BYTES]) > stored.count(content):
                    return f"G9: {machine.name} still has a damaged copy of {name}"
        return ""
