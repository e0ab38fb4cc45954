"""A local swarm that starts with fewer peers does not wait for the others, if that loses nothing."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from membership.bounds import NodeId
from p2p.files.name_files import NameFiles
from p2p.files.smaller_swarm import release_voters
from p2p.files.voter_file import VoterFile
from p2p.files.voters import Remembered, covers
from p2p.messages.entries import VoterList
from p2p.storage.directory import DataDirectory, Identity
from tests.p2p.ring_puts import entry_of

ENTRY = replace(entry_of("x", b"", "1" * 40, 1), version=1, made_at_s=100.0)


def voter_file(directory: Path) -> VoterFile:
    return VoterFile(str(directory / "names"), "disk")


def store(directory: Path, epoch: int, nodes: str) -> None:
    voter_file(directory).save(Remembered(voters=VoterList(epoch=epoch, nodes=tuple(nodes))))


@pytest.fixture
def directories(tmp_path: Path) -> list[Path]:
    """Of three peers that were stopped at once; the first had time to hand over to the others."""
    for node in "abc":
        with DataDirectory(tmp_path / node) as data:
            data.remember(Identity(NodeId(node), 1, 1))
        NameFiles(str(tmp_path / node / "names")).save(ENTRY)
        store(tmp_path / node, *((5, "bc") if node == "a" else (4, "abc")))
    return [tmp_path / node for node in "abc"]


@pytest.mark.parametrize("count", [1, 2])
def test_the_first_peer_becomes_the_only_voter_if_it_has_all_names(
    directories: list[Path], count: int
) -> None:
    release_voters(directories, count)
    found = voter_file(directories[0]).load()
    assert found.voters.nodes == ("a",)
    assert found.voters.epoch > 5
    assert [parting.node for parting in found.partings if covers(parting, ENTRY)] == ["b", "c"]


@pytest.mark.parametrize("obstacle", ["a later put", "a voter elsewhere", "a running peer"])
def test_the_voters_stay_if_another_peer_may_know_more(directories: list[Path], obstacle: str) -> None:
    first, _, last = directories
    before = voter_file(first).load()
    if obstacle == "a later put":
        NameFiles(str(last / "names")).save(replace(ENTRY, version=2))
    if obstacle == "a voter elsewhere":
        store(last, 6, "abcd")
    with DataDirectory(last if obstacle == "a running peer" else None):
        release_voters(directories, 1)
    assert voter_file(first).load() == before
