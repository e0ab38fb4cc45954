"""Lets a local ring start with fewer peers than it had, without waiting for the others as voters.

A peer cannot tell whether absent voters are off or cut off, nor what they know (`p2p.files.voters`). The
command that starts a ring can: it has all their directories. If none is in use, and the first peer has every
entry of the others, that peer becomes the only voter. Those that start with it then add themselves.

Otherwise nothing is changed, and the peers say which voters they miss.

Locks data directories, reads their names, and writes one list of voters.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from math import inf, nextafter
from pathlib import Path

from membership.bounds import NodeId
from p2p.errors import PeerError
from p2p.files.catalogue import supersedes
from p2p.files.name_files import NameFiles
from p2p.files.voter_file import VoterFile
from p2p.files.voters import Voters, latest
from p2p.messages.entries import Parting
from p2p.storage.directory import NODE_FILE, DataDirectory


def release_voters(directories: Sequence[Path], count: int) -> None:
    """Prepare the data directories of a stopped ring for a start of the first `count`."""
    if not 0 < count < len(directories):
        return
    # A peer reports what is wrong with its directory when it starts.
    with suppress(OSError, PeerError, ValueError, KeyError, TypeError), ExitStack() as stack:
        for directory in directories:
            stack.enter_context(DataDirectory(directory))
        names = {
            NodeId(json.loads((directory / NODE_FILE).read_bytes())["id"]): str(directory / "names")
            for directory in directories
        }
        _release(names, count)


def _release(names: dict[NodeId, str], count: int) -> None:
    files = {node: VoterFile.as_written(directory) for node, directory in names.items()}
    known = {node: Voters(node, file.load()) for node, file in files.items()}
    newest = latest(voters.own for voters in known.values())
    first, *others = names
    if not set(newest.nodes) <= names.keys() or set(newest.nodes) <= set(list(names)[:count]):
        return
    ours = {entry.name: entry for entry in NameFiles(names[first]).load()}
    dropped = [node for node in others if node in newest.nodes]
    for node in dropped:
        theirs = NameFiles(names[node])
        if any(supersedes(entry, ours.get(entry.name)) for entry in theirs.load()):
            return
        if theirs.unknown or theirs.suspects:
            return
    voters = known[first]
    voters.adopt(newest, [parting for one in known.values() for parting in one.partings.values()])
    # There is no ring time here. Any time will do that follows all entries and partings.
    times = [one.made_at_s for one in ours.values()] + [one.dropped_at_s for one in voters.partings.values()]
    time_s = nextafter(max(times, default=0.0), inf)
    voters.change(
        [first],
        [Parting(node=node, dropped_at_s=time_s, shared_at_s=time_s, heard_at_s=time_s) for node in dropped],
    )
    files[first].save(voters.remembered(hands_over=False))
