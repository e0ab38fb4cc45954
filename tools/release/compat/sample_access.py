"""How a ring of `up --over-ssh` is reached: a token, and a peer's routes. Both are written without a ring."""

from __future__ import annotations

from pathlib import Path

import msgspec

from p2p.transport import keys
from p2p.transport.peer_routes import SshPeer, SshRoutes

FOLDER = "access"
ADDRESS = "127.0.0.1:7700"
ROUTES = SshRoutes(
    identity="key",
    known_hosts="known_hosts",
    peers=[SshPeer(address=ADDRESS, user="ada", host="m1", port=2222, target="::1", host_key_alias="first")],
)


def store(data: Path) -> None:
    """Write both, with the keys of the samples."""
    (data / FOLDER).mkdir()
    (data / FOLDER / "token").write_text(_token(data).to_text(), encoding="ascii")
    (data / FOLDER / "routes.json").write_bytes(msgspec.json.encode(ROUTES))


def missing(data: Path) -> list[str]:
    """Return those that do not read as they were written."""
    found = []
    if keys.Token.from_text((data / FOLDER / "token").read_text("ascii")) != _token(data):
        found.append("a token")
    if msgspec.json.decode((data / FOLDER / "routes.json").read_bytes(), type=SshRoutes) != ROUTES:
        found.append("the routes of a peer")
    return found


def _token(data: Path) -> keys.Token:
    return keys.Token(keys.load(data / "keys"), (ADDRESS,), (keys.SshHost(ADDRESS, 2222, "::1"),))
