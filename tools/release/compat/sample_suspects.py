"""What a peer sets aside since release 0.11.0: a damaged block, and a damaged name with its witnesses.

They are on a ring of their own, whose second peer has the sound copies.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from p2p import LocalSwarm, Swarm
from p2p.client.local_peers import LocalPeers
from p2p.errors import NoPeerReached
from p2p.storage.store import Store

FOLDER = "suspects"
NAME = "damaged.txt"
CONTENT = b"one copy of this is damaged\n"
LIMIT_S = 60.0


def store(source: Path, data: Path) -> None:
    """Put a file, damage it on the first peer, and start that peer alone."""
    directory = data / FOLDER
    directory.mkdir()
    (source / NAME).write_bytes(CONTENT)
    with LocalSwarm(peers=2, slots=1, data=directory) as swarm:
        swarm.put(source / NAME, NAME)
        shutil.copytree(swarm.keys_directory, directory / "keys")
        for node in [peer.id for peer in swarm.local.peers]:
            swarm.kill(node)
    for pattern, sound in ("names/*.name", NAME.encode()), ("segments/*/*.seg", CONTENT):
        (path,) = directory.glob(f"peer-0/{pattern}")
        path.write_bytes(path.read_bytes().replace(sound, sound.upper()))
    segments = Store(str(directory / "peer-0/segments"))
    segments.verify(*segments.segments())
    segments.close()
    with _peers(directory) as peers:
        peers.start(1)


def missing(data: Path) -> list[str]:
    """Start both peers, and ask the damaged one for the file."""
    directory = data / FOLDER
    with _peers(directory) as peers:
        damaged, _ = peers.start(2)
        with Swarm([damaged.address], keys=directory / "keys") as swarm:
            files = {name: swarm.get(name) for name in _restored_names(swarm)}
    return [] if files == {NAME: CONTENT} else ["a file that one peer has set aside"]


def _restored_names(swarm: Swarm) -> list[str]:
    """If the sound peer was slow to start, listings are refused until the damaged one has noticed it."""
    deadline = time.monotonic() + LIMIT_S
    while True:
        try:
            return [row.name for row in swarm.ls()]
        except NoPeerReached:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def _peers(directory: Path) -> LocalPeers:
    return LocalPeers(data=directory, options=["--keys", str(directory / "keys"), "--slots", "1"])
