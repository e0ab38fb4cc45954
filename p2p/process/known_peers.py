"""The addresses of the other members, saved for the next start.

A peer that restarts on its data directory also tries these addresses, even without `--join`. Otherwise the
first peer of a ring would come back alone and act as a second cluster until another peer found it.

`peers.json` is stored next to `node.json`. It is synced, because after a power cut it tells how many clocks
must be compared before anything expires (`p2p.core.ring_clock`). What cannot be read of it is ignored.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from math import inf
from pathlib import Path

from mapreduce.system.durable import write_durably
from membership.swim.effects import Event
from membership.swim.swim import Swim
from p2p.core.service import Effect, Timer
from p2p.errors import BadAddress
from p2p.transport.addresses import parse_address

FILE = "peers.json"
FORMAT = 1
MAX_PEERS = 16
MAX_FILE_BYTES = 64 << 10
WAIT_S = 1.0
"""Members come and go several at a time."""


def known_peers(directory: Path) -> tuple[str, ...]:
    """Return the addresses saved before the restart. None of them needs resolving."""
    try:
        with (directory / FILE).open(encoding="utf-8") as file:
            found = json.loads(file.read(MAX_FILE_BYTES))
    except (OSError, ValueError, RecursionError):
        return ()
    addresses = found.get("addresses") if isinstance(found, dict) and found.get("format") == FORMAT else None
    if not isinstance(addresses, list):
        return ()
    return tuple(address for address in addresses[:MAX_PEERS] if _is_usable(address))


def _is_usable(address: object) -> bool:
    try:
        return isinstance(address, str) and address != "" and bool(ip_address(parse_address(address).host))
    except (BadAddress, ValueError):
        return False


class KnownPeers(Timer):
    """A service that saves the members' addresses. It handles no messages.

    Args:
        directory: It is the peer's data directory.
        swim: It is only read.
    """

    def __init__(self, directory: Path, swim: Swim, log: Callable[[str], None]) -> None:
        self._path = directory / FILE
        self._swim = swim
        self._log = log
        self._noted = known_peers(directory)
        self.due_at = inf

    def hear(self, _event: Event, now: float) -> Sequence[Effect]:
        """See `Service.hear`."""
        self.due_at = min(self.due_at, now + WAIT_S)
        return ()

    def tick(self, _now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        self.due_at = inf
        # Keep departed members too, last: all may have been stopped one after another.
        others = [member for member in self._swim.view if member.id != self._swim.me.id]
        others.sort(key=lambda member: not member.status.in_ring)
        addresses = tuple(dict.fromkeys(member.address for member in others))[:MAX_PEERS]
        if addresses and set(addresses) != set(self._noted):
            self._write(addresses)
        return ()

    def _write(self, addresses: tuple[str, ...]) -> None:
        try:
            write_durably(self._path, json.dumps({"format": FORMAT, "addresses": addresses}) + "\n")
        except OSError as error:
            self._log(f"{self._path} cannot be written: {error.strerror}")
        self._noted = addresses
