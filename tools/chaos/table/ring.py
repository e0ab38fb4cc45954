"""Three peers and a laptop on separate machines, and what can be done to them. Needs root."""

from __future__ import annotations

import errno
import glob
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from mapreduce.engines.ring.replicas.placement import FULL, can_hold
from membership.view import Status
from p2p.blobs import is_blob
from p2p.client import process_faults
from p2p.client.files import FileClient
from p2p.errors import PeerError
from p2p.extensions.each_and_launch.client.snapshots import current_snapshot, folder_of
from p2p.transport.key_source import KeySource
from tools.chaos import proc
from tools.chaos.injectors.hosts import LAPTOP, Hosts

PEERS = 3
FIRST = "host-0"
ANSWER_LIMIT_S = 5.0
DISK_BYTES = 2 << 30
_OWN_DISK = f'mkdir -p data; mount -t tmpfs -o size={DISK_BYTES},mode=700 none data && exec "$@"'


def kill_tree(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and all below it."""
    if process.poll() is None:
        process_faults.signal_all([process.pid, *proc.descendants(process.pid)], signal.SIGKILL)
        process.wait()


def _matching(disk: Path, pattern: str) -> set[Path]:
    """Find a running peer's files. `Path.glob` of Python 3.11 raises if it removes a folder meanwhile."""
    return {disk / name for name in glob.glob(pattern, root_dir=disk)}


class Ring:
    """Machines by their host names. Questions raise `PeerError` if the peer does not answer.

    Args:
        slots: of each peer.
        first_memory: the `--memory` of `FIRST`; the others have 1G.
        has_own_disks: each peer stores on a file system that can be filled, and that ends with the peer.
    """

    def __init__(self, hosts: Hosts, *, slots: int, first_memory: str, has_own_disks: bool) -> None:
        self.hosts = hosts
        self.laptop = hosts.add(LAPTOP)
        self.machines = {f"host-{number}": hosts.add(number) for number in range(PEERS)}
        self.addresses = [host.address for host in self.machines.values()]
        self._slots = slots
        self._first_memory = first_memory
        self._has_own_disks = has_own_disks
        self._keys = KeySource(directory=hosts.keys).load().keys
        self._peers: dict[str, subprocess.Popen[bytes]] = {}

    def heal(self) -> None:
        """Mend all links, and start the peers that were killed."""
        for name, host in self.machines.items():
            self.hosts.reconnect(host)
            if name not in self._peers:
                self._start(name)

    def _start(self, name: str) -> None:
        host = self.machines[name]
        if self._has_own_disks:
            host = replace(host, prefix=(*host.prefix, "sh", "-c", _OWN_DISK, "sh"))
        memory = self._first_memory if name == FIRST else "1G"
        options = [f"--listen={host.address}", "--data=data", f"--slots={self._slots}", f"--memory={memory}"]
        options += [f"--join={address}" for address in self.addresses if address != host.address]
        with (host.disk / "peer.log").open("ab") as log:
            self._peers[name] = self.hosts.start(host, "peer", *options, stderr=log)

    def kill(self, name: str) -> None:
        """Kill a peer with its workers."""
        kill_tree(self._peers.pop(name))

    def signal(self, name: str, number: int) -> None:
        """Send a signal to a peer and its workers."""
        pid = self._peers[name].pid
        process_faults.signal_all([pid, *proc.descendants(pid)], number)

    def kill_all(self, *, data_to: Path | None = None) -> None:
        """Kill all peers at one moment. With `data_to`, their data moves there, and they start empty."""
        for peer in self._peers.values():
            process_faults.freeze(peer)
        for name in list(self._peers):
            self.kill(name)
        if data_to is not None:
            for name, host in self.machines.items():
                with suppress(FileNotFoundError):  # the peer has never started
                    (host.disk / "data").rename(tempfile.mkdtemp(prefix=f"data-of-{name}-", dir=data_to))

    def fill_disk(self, name: str) -> None:
        """Leave a peer no byte. Its disk shrinks first, since it lies in this computer's memory."""
        path = self._data(name) / "junk"
        if not path.exists():
            self._resize_disk(name, shutil.disk_usage(path.parent).used + (32 << 20))
        with path.open("ab", buffering=0) as junk:
            try:
                while True:
                    junk.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free_disk(self, name: str) -> None:
        """Undo `fill_disk`."""
        self._resize_disk(name, DISK_BYTES)
        (self._data(name) / "junk").unlink()

    def _resize_disk(self, name: str, size_bytes: int) -> None:
        there = ["nsenter", "--mount", f"--target={self._peers[name].pid}"]
        remount = ["mount", "-o", f"remount,size={size_bytes}", str(self.hosts.home / "data")]
        subprocess.run([*there, *remount], check=True)

    def _data(self, name: str) -> Path:
        return Path(f"/proc/{self._peers[name].pid}/root{self.hosts.home}/data")

    def cached_copies(self, name: str) -> set[Path]:
        """Return the files in which a peer keeps what clients have uploaded."""
        stored = _matching(self.machines[name].disk, "data/segments/*/*.seg")
        return {path for path in stored if is_blob(path.parent.name)}

    def cached_blocks(self, name: str) -> set[Path]:
        """Return the files in which a peer keeps what it has fetched of read-only paths."""
        return _matching(self.machines[name].disk, "data/readonly-1/*/*")

    def exited(self) -> list[str]:
        """Return the peers that have ended by themselves."""
        return [name for name, peer in self._peers.items() if peer.poll() is not None]

    def is_whole(self) -> bool:
        """Whether each peer knows all to be alive and to take copies."""
        for name in self.machines:
            with self._client(name) as client:
                members = client.ask_members().members
            if sum(member.status is Status.ALIVE and can_hold(member) for member in members) != PEERS:
                return False
        return True

    def is_missed(self, name: str) -> bool:
        """Whether another peer has declared this one dead."""
        with self._client(min(self.machines.keys() - {name})) as client:
            members = client.ask_members().members
        return self.machines[name].address not in [one.address for one in members if one.status.in_ring]

    def is_full(self, name: str) -> bool:
        """Whether a peer announces a full disk."""
        with self._client(name) as client:
            answer = client.ask_members()
        return any(member.id == answer.me and FULL in dict(member.meta) for member in answer.members)

    def damage_found(self, name: str) -> int:
        """Return how many damaged copies a peer has noticed."""
        with self._client(name) as client:
            return client.ask_members().counters["damaged_segments"]

    def checkpoints(self) -> list[str]:
        """Return the names of the files that running launches have saved on the ring."""
        names = []
        with self._client(FIRST) as client:
            for job in {row.name.split("/")[1] for row in client.files(folder_of("").removesuffix("/"))}:
                if current := current_snapshot(client, job):
                    _, snapshot = current
                    names += [Path(one.path.decode()).name for one in snapshot.files if one.kind == "file"]
        return names

    def save_status(self, path: Path) -> None:
        """Write what the commands say of the peers and of running jobs. A stall leaves no line in a log."""
        questions = [["members", f"--peer={address}"] for address in self.addresses]  # each has own counters
        with suppress(PeerError), self._client(FIRST) as client:
            running = [row.job for row in client.jobs().jobs if not row.state.is_final]
            questions += (["status", job, f"--peer={self.machines[FIRST].address}"] for job in running)
        with path.open("ab", buffering=0) as file:
            for question in questions:
                command = self.hosts.start(self.laptop, *question, "--format=json", stderr=file)
                file.write(command.communicate()[0])

    def _client(self, name: str) -> FileClient:
        return FileClient(self._keys, [self.machines[name].address], timeout_s=ANSWER_LIMIT_S)
