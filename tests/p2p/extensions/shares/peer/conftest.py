"""A peer with an open shared folder."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.p2p.extensions.shares.peer.played import PlayedPeer, PlayedThread


@pytest.fixture
def peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PlayedPeer]:
    thread = PlayedThread()
    monkeypatch.setattr("p2p.extensions.shares.peer.folder.ThreadPoolExecutor", lambda *_, **__: thread)
    played = PlayedPeer(tmp_path, thread)
    played.connect()
    yield played
    played.host.leave()
    played.turn()
    assert not played.root.parent.exists()
