"""Lets many namings share their messages: those between peers, and the answer to their client.

A bundle means the same as its messages would one by one, so the protocol of `p2p.files.catalogue` is
unchanged.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any, Final

from msgspec import msgpack

from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.transport.interface import Connection

LEAST_BUNDLED: Final = 4
BUNDLE_BYTES: Final = 60 << 10  # less than a large frame (`p2p.peer.loop`)

_FIELDS: Final[dict[type, str]] = {
    u.ClaimName: "claims",
    u.NameClaimed: "grants",
    u.UnclaimName: "unclaims",
    u.KeepName: "entries",
    u.NameKept: "receipts",
}


def send_bundled(context: Context, messages: Iterable[tuple[NodeId, Any]]) -> None:
    """Send messages of the naming protocol, to each peer in their order."""
    by_peer: dict[NodeId, list[Any]] = {}
    for to, message in messages:
        by_peer.setdefault(to, []).append(message)
    for to, waiting in by_peer.items():
        if len(waiting) >= LEAST_BUNDLED:
            waiting = [one for _, alike in groupby(waiting, type) for one in _bundled(list(alike))]
        for message in waiting:
            context.send(to, message)


def _bundled(alike: Sequence[Any]) -> Iterator[object]:
    if len(alike) == 1:  # an output's entry may fill a frame
        yield alike[0]
    elif len(alike) <= u.NAMES_AT_A_TIME and len(msgpack.encode(alike)) <= BUNDLE_BYTES:
        yield u.NameBundle(**{_FIELDS[type(alike[0])]: tuple(alike)})
    else:
        yield from _bundled(alike[: len(alike) // 2])
        yield from _bundled(alike[len(alike) // 2 :])


class SharedAnswer:
    """Collects the outcomes of the namings of one `NameMany`. The number of each is its position there."""

    def __init__(self, context: Context, question: f.NameMany, connection: Connection) -> None:
        self._context = context
        self._question = question
        self._connection = connection
        self._outcomes: dict[int, f.FileNamed] = {}

    def add(self, outcome: f.FileNamed) -> None:
        """Take an outcome, and answer the client if it is the last."""
        self._outcomes[outcome.number] = outcome
        count = len(self._question.entries)
        if len(self._outcomes) == count:
            reasons = tuple([self._outcomes[number].reason for number in range(count)])
            self._context.answer(self._connection, f.ManyNamed(number=self._question.number, reasons=reasons))
