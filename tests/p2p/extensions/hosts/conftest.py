"""Puts hosts in memory in the place of logins and peers."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from p2p.extensions.hosts import fleet, leaving, ring, upgrading
from p2p.transport import saved_ring, tunnel
from p2p.transport.saved_ring import SavedHost
from tests.p2p.extensions.hosts.world import World


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    world = World()

    def login(host: SavedHost, _approach: object, **_: bool) -> Any:
        def call(method: str, **given: Any) -> Any:
            return world.answer(host.name, method, **given)

        return SimpleNamespace(call=call, close=lambda: None, interrupt=lambda: None)

    def views(self: ring.LockedRing) -> dict[Any, Any]:
        gateway = tunnel._chosen_host(self._keys.ring.public)
        is_reached = not world.is_behind_firewall or gateway not in ("", *world.without_forwarding)
        return {host: set(self.saved.addresses) if is_reached else "silent" for host in self._fleet.working}

    packages = SimpleNamespace(bundle=lambda *_, **__: world, archive=lambda _: Path(__file__), editable=[])
    offers = [(origin, origin.strip) for origin in ("here", "uv")]
    monkeypatch.setattr(fleet, "Login", login)
    monkeypatch.setattr(ring, "Pythons", lambda _: SimpleNamespace(offers=lambda _: offers))
    monkeypatch.setattr(fleet, "send_python", world.send_python)
    monkeypatch.setattr(leaving, "Retirement", world.retirement)
    monkeypatch.setattr(leaving, "FileClient", world.client)
    monkeypatch.setattr(leaving, "VERDICT_LIMIT_S", 0)
    monkeypatch.setattr(saved_ring, "_defaults", {})
    monkeypatch.setattr(ring, "Packages", lambda *_: packages)
    monkeypatch.setattr(ring.LockedRing, "_views", views)
    monkeypatch.setattr(upgrading, "JobClient", world.client)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    for name in ("KEYS", "PEER", "TOKEN", "CLUSTER", "VIA"):
        monkeypatch.delenv(f"RINGREDUCE_{name}", raising=False)
    monkeypatch.chdir(tmp_path)
    return world
