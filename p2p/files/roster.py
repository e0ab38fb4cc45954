"""The peers that can return with their data, stored on disk so that messages can name the absent ones.

Membership starts empty after a restart, and the list of voters drops a peer as soon as a majority misses it.
The roster keeps a peer that asks to be awaited until it is drained, a new peer has its address, or an
operator forgets it. After a restart, jobs await only those former voters that it lists. A file that cannot be
read is ignored, and they await all.

The file also has the rows of `p2p.files.machines`, which include the peers that ask for no wait.

This module reads, writes and syncs a file.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import MsgspecError, Struct, json
from msgspec.structs import asdict, replace

from mapreduce.engines.ring.replicas.environment_rules import host_of
from mapreduce.system.durable import write_durably
from membership.bounds import Many, NodeId
from membership.view import Member, View
from p2p.files import machines
from p2p.files.absences import wait_s
from p2p.messages.own_files import MachineRow
from p2p.messages.shortfall import PeerRow

FILE: Final = "roster.json"
FORMAT: Final = 1
MAX_PEERS: Final = 1_024  # beyond so many, those that were known first are dropped


class _Content(Struct, frozen=True):
    format: int
    peers: Many[PeerRow]
    machines: Many[MachineRow] = ()


def answering(view: View) -> dict[NodeId, Member]:
    """Return the members of the ring that are not silent."""
    return {member.id: member for member in view.ring_members if member.id not in view.silent}


def row_of(member: Member) -> PeerRow:
    """Return what names a member."""
    return PeerRow(node=member.id, address=member.address, host=host_of(member))


class Roster:
    """One peer's roster. Without a `directory`, it is stored in memory only."""

    def __init__(self, directory: str | None) -> None:
        self._path = None if directory is None else Path(directory, FILE)
        self._saved = _read(self._path)
        self.peers = {row.node: row for row in self._saved.peers}
        # A file of 0.14 or earlier has only peers.
        rows = self._saved.machines or [MachineRow(**asdict(row)) for row in self._saved.peers]
        self.machines: machines.Machines = {row.node: row for row in rows}

    def follow(self, view: View) -> None:
        """Take a change of the members."""
        here = answering(view)
        taken = {member.address for member in here.values()}
        peers = {node: row for node, row in self.peers.items() if node in here or row.address not in taken}
        moved_to = {one.address for one in here.values() if self._has_moved(one)}
        for node, row in self.peers.items():
            if row.address in moved_to:  # it has lost its address, but may return with another
                peers[node] = replace(row, address="")
        for member in view:
            if not wait_s(member):
                peers.pop(member.id, None)
            elif member.id in here:
                peers[member.id] = row_of(member)
        self.peers = dict(list(peers.items())[-MAX_PEERS:])
        self.machines = machines.followed(self.machines, view, here)

    def _has_moved(self, member: Member) -> bool:
        return member.id in self.peers and self.peers[member.id].address != member.address

    def keep_only(self, here: Mapping[NodeId, Member]) -> set[NodeId]:
        """Give up all other peers, and return those that were missed."""
        dropped = set(self.peers).difference(here)
        dropped.update(row.node for row in machines.absent(self.machines.values(), here.values()))
        self.peers = {node: row for node, row in self.peers.items() if node in here}
        self.machines = machines.released(self.machines, here)
        return dropped

    def save(self) -> None:
        """Write the roster if it has changed. If the disk refuses, the next call tries again."""
        content = _Content(FORMAT, tuple(self.peers.values()), tuple(self.machines.values()))
        if self._path is None or content == self._saved:
            return
        with suppress(OSError):
            write_durably(self._path, json.encode(content).decode() + "\n")
            self._saved = content


def _read(path: Path | None) -> _Content:
    empty = _Content(FORMAT, ())
    if path is None:
        return empty
    try:
        content = json.decode(path.read_bytes(), type=_Content)
    except (OSError, MsgspecError, UnicodeError, RecursionError):
        return empty
    return content if content.format == FORMAT else empty
