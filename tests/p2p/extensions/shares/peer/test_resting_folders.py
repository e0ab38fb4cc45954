"""A folder between two pools of its client."""

from __future__ import annotations

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from p2p.extensions.shares.peer import host, places
from p2p.messages import shares as s
from tests.p2p.extensions.shares.peer.played import SHARE, PlayedPeer

OTHER = "6" * 32


@pytest.fixture
def project(peer: PlayedPeer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The client's path, at which the peer's host, which forbids mounts, has a link into the folder."""
    monkeypatch.setattr(places, "mount_obstacle", lambda: "it forbids the mount")
    peer.disconnect()
    peer.host._files.shared_folder = lambda share: f"{tmp_path}/share-{share}/files"
    open_folder(peer, SHARE, tmp_path / "project")
    peer.heard.clear()
    return tmp_path / "project"


def open_folder(peer: PlayedPeer, share: str, project: Path) -> None:
    peer.open_channel()
    peer.channel.send(s.OpenFolder(share, (b".",), (os.fsencode(project),), same_path=True))
    peer.update({})


def rest(peer: PlayedPeer) -> None:
    peer.channel.send(s.AskLook(rests=True))
    peer.turn()


def test_a_rest_kills_the_workers_and_brings_their_last_files_home(peer: PlayedPeer) -> None:
    children = [Mock(orders=[], killed_for="", pid=0)]

    def die(_reason: str) -> None:
        (peer.root / "late").write_bytes(b"x")
        children.clear()

    children[0].kill = die
    peer.runner.children_of.side_effect = lambda _share: list(children)
    rest(peer)
    assert (peer.home, peer.heard[-1]) == ({"late": b"x"}, s.Looked())


def test_a_resting_folder_gives_its_links_to_a_new_share(peer: PlayedPeer, project: Path) -> None:
    rest(peer)
    open_folder(peer, OTHER, project)
    assert list(peer.work.folders) == [OTHER]
    assert OTHER in os.readlink(project)


def test_a_resumed_folder_keeps_its_links_and_the_other_is_not_passed_on(peer, project: Path) -> None:
    rest(peer)
    peer.update({})
    open_folder(peer, OTHER, project)
    rest(peer)
    assert SHARE in os.readlink(project)
    assert [looked.is_displaced for looked in peer.seen(s.Looked)] == [False, True]


def test_a_resting_folder_makes_room_on_a_full_peer(peer: PlayedPeer, monkeypatch) -> None:
    monkeypatch.setattr(host, "MAX_CHANNELS", 1)
    rest(peer)
    peer.open_channel()
    peer.channel.send(s.OpenFolder(OTHER, (b".",)))
    peer.turn()
    assert list(peer.work.folders) == [OTHER]
