"""A ring of peers that say their release, so that names have voters."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from membership.features import said_of_us
from membership.view import Member
from tests.p2p.memory_swarm import MemorySwarm


@pytest.fixture
def meta() -> dict[str, str]:
    """What peers that are started from now on say of themselves."""
    return dict(said_of_us())


@pytest.fixture
def ring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, meta: dict[str, str]) -> Iterator[MemorySwarm]:
    said = meta

    def member(*args: Any, meta: tuple[tuple[str, str], ...], **fields: Any) -> Member:
        return Member(*args, meta=tuple(sorted({**dict(meta), **said}.items())), **fields)

    monkeypatch.setattr("tests.p2p.memory_swarm.Member", member)
    monkeypatch.setattr("os.fsync", lambda _: None)
    made = MemorySwarm(tmp_path)
    yield made
    made.close()
