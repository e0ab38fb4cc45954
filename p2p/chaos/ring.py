"""The peers of one run, with keys of their own, behind a turnstile.

They start in an empty folder and get none of the user's settings for peers, so they join no other ring. A
killed peer's replacement has a new id and an empty disk, but the old address: a script opens new connections
with the addresses that it got at its start. A killed peer never returns, so repairs do not wait for it.
"""

from __future__ import annotations

import tempfile
from contextlib import suppress
from pathlib import Path

from mapreduce.interfaces.cli.console import undisturbed
from p2p.chaos.scratch import MARK, Scratch, remove
from p2p.chaos.turnstile import Turnstile
from p2p.client import process_faults
from p2p.client.local_peers import LocalPeers, PeerProcess, PeerStartFailed
from p2p.transport.key_source import KeySource

# Settings that say what this machine is, and not which ring its peer serves.
_OF_THE_MACHINE = frozenset(
    [MARK, *(f"RINGREDUCE_{name}" for name in ("HAS", "MEMORY", "PURE_PYTHON", "SLOTS"))]
)


class ChaosRing:
    """A context manager that starts `size` peers, and kills them at its end. Its turnstile is shut at first.

    Attributes:
        peers: A peer leaves this list when it is killed.
    """

    def __init__(self, scratch: Scratch, size: int) -> None:
        self.size = size
        self._scratch = scratch

    def __enter__(self) -> ChaosRing:
        self._root = Path(tempfile.mkdtemp(prefix="ring-", dir=self._scratch.path))
        self.keys_directory = self._root / "keys"
        (self._root / "empty").mkdir()
        self.turnstile = Turnstile(self._root)
        inherited = self._scratch.environment.items()
        environment = {k: v for k, v in inherited if k in _OF_THE_MACHINE or not k.startswith("RINGREDUCE_")}
        self._local = LocalPeers(
            data=self._root,
            options=["--keys", str(self.keys_directory), "--working-folder", "empty", "--repair-after", "0"],
            quiet=True,
            holding=self._scratch.holding,
            environment=environment | self.turnstile.variables,
            directory=self._root / "empty",
        )
        self.peers = self._local.peers
        try:
            self._local.start(self.size)
            self.token = KeySource(directory=self.keys_directory).load()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with undisturbed():
            process_faults.kill(*(peer.process for peer in self.peers))
            self._scratch.end_run()
            self._local.stop()
            self.turnstile.close()
            remove(self._root)

    def data_of(self, peer: PeerProcess) -> Path:
        """Return a peer's directory."""
        return self._local.data_of(peer)

    def kill(self, peer: PeerProcess) -> None:
        """Kill a peer. None of its attempts passes the turnstile any more."""
        with self.turnstile.passages() as passages:
            passages.lose(self.data_of(peer))
            process_faults.kill(peer.process)
        self.peers.remove(peer)

    def replace(self, killed: PeerProcess) -> PeerProcess:
        """Start a new peer for a killed one, and wait until it is ready."""
        remove(self.data_of(killed))
        with suppress(PeerStartFailed):  # the system may have given the port to a connection
            return self._local.start(1, addresses=[killed.address])[0]
        return self._local.start(1)[0]
