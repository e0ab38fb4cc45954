"""A real ring on this machine, for tests and notebooks.

    with LocalSwarm(peers=4) as ring:
        handle = ring.submit(job, inputs)
        print(dict(handle.result()))

The peers are processes of their own, with keys of their own in a temporary directory; they end with the
block, or with this process, however it ends.  So does the directory: a shell waits at a pipe that this
process and all its peers hold open, and removes it when the last of them is gone, be it by SIGKILL.  Should
the shell be killed as well, the next run on this machine removes it (`mapreduce.system.work_directory`).
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from mapreduce.system.work_directory import WorkDirectory
from p2p.client import process_faults
from p2p.client.connection import Client
from p2p.client.local_peers import LocalPeers, PeerProcess
from p2p.client.swarm import Swarm
from p2p.errors import NoPeerReached

JOIN_LIMIT_S = 10.0
JOIN_PAUSE_S = 0.01


class LocalSwarm(Swarm):
    """Starts `peers` peers on this machine, and is their client. Use it in a `with` block, or call `close`.

    Args:
        slots: Each peer runs this many tasks at a time. The default is its share of the cores.
        data: The peers store their data below this directory, which remains afterwards. By default, they use
            temporary directories.
        quiet: True discards what the peers write to standard error.

    Raises:
        TypeError, ValueError: `peers` is not a positive integer.
        PeerStartFailed: a peer did not start.
    """

    def __init__(
        self,
        peers: int = 3,
        *,
        slots: int | None = None,
        data: str | os.PathLike[str] | None = None,
        quiet: bool = True,
    ) -> None:
        if not isinstance(peers, int) or isinstance(peers, bool):
            raise TypeError(f"peers: expected a number, got {peers!r}")
        if peers < 1:
            raise ValueError(f"peers: expected at least 1, got {peers}")
        self._owner_pid = os.getpid()
        self._work = WorkDirectory()
        self._guard, self._held = guarded(self._work.path)
        directory = Path(self._work.path) / "swarm"
        self.keys_directory = keys = directory / "keys"
        options = ["--keys", str(keys), *(["--slots", str(slots)] if slots is not None else [])]
        if not data:  # a peer that is killed never returns
            options += ["--repair-after", "0"]
        self.local = LocalPeers(
            data=Path(data or directory),
            options=options,
            quiet=quiet,
            holding=(self._held, *self._work.locks),
        )
        try:
            self.local.start(peers)
            super().__init__([peer.address for peer in self.local.peers], keys=keys)
            self._await_one_ring()
        except BaseException:
            self._end()
            raise

    def add(self, count: int = 1) -> list[PeerProcess]:
        """Start further peers and wait until they are ready."""
        made = self.local.start(count)
        self.peers += [peer.address for peer in made]
        return made

    def kill(self, node: str) -> PeerProcess:
        """Kill the peer with this node id or address by SIGKILL, and return its process.

        Raises:
            ValueError: this ring has no such peer.
        """
        peer = next((peer for peer in self.local.peers if node in (peer.id, peer.address)), None)
        if peer is None:
            raise ValueError(f"there is no peer {node!r}; the addresses are {', '.join(self.peers)}")
        process_faults.kill(peer.process)
        return peer

    def close(self) -> None:
        """Disconnect, and stop all peers. In a forked process, only disconnect: its parent owns the ring."""
        super().close()
        if os.getpid() == self._owner_pid:
            self._end()

    def _gone_test(self) -> Callable[[], bool]:
        local = self.local
        return lambda: all(peer.has_ended() for peer in local.peers)

    def _await_one_ring(self) -> None:
        """Wait until each peer knows all: a job that begins earlier may get a single record keeper."""
        ids = {peer.id for peer in self.local.peers}
        deadline = time.monotonic() + JOIN_LIMIT_S
        for address in self.peers:
            with suppress(NoPeerReached), Client(self._keys, [address]) as client:
                while time.monotonic() < deadline:
                    members = client.ask_members().members
                    if ids <= {member.id for member in members}:
                        break
                    time.sleep(JOIN_PAUSE_S)

    def _end(self) -> None:
        self.local.stop()
        self._work.remove()
        if self._held >= 0:
            os.close(self._held)
            self._held = -1
            self._guard.kill()  # what it waits for is done
            self._guard.wait()


def guarded(directory: str) -> tuple[subprocess.Popen[bytes], int]:
    """Start a process that removes a directory once a descriptor is closed everywhere; return both."""
    waited_for, held = os.pipe()
    try:
        guard = subprocess.Popen(
            ["/bin/sh", "-c", 'read -r _; rm -rf -- "$0"', directory],
            stdin=waited_for,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C, and what else is meant for us, must not end it
        )
    finally:
        os.close(waited_for)
    return guard, held
