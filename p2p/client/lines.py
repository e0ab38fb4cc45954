"""The connections that the clients of a process pass on, and what they last heard of their ring.

Theory
------
A handshake takes about five round trips, and one job has many clients: for its files, its submission, its
parts. So each client borrows a *line*, which is a transport with its links, and gives it back unless an error
has ended it. A line has one client at a time, so threads need no lock. A forked process makes its own
(`mapreduce.system.reserves`).

*Late answers mislead nobody.* The next client goes on with the line's numbers of questions, decodes all
topics that the line has carried, and drops what has an earlier number. So every question must get its number
from `Client._numbered`. Channels have random ids, and lines of their own.

*No request leaves late.* A link on which the last question has no answer is closed with its client.

*Dead links are not inherited.* A link with a failure or a hang-up since its last answer is closed, so the
next client meets that peer as a new client would.

`p2p.client.scout` dials the lines of the first pool.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from functools import lru_cache
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from mapreduce.system.reserves import Reserve, empty_reserves
from p2p.transport.interface import LinkEnded, LinkFailed, Notice

if TYPE_CHECKING:
    from membership.view import Member
    from p2p.messages.client_protocol import Topic
    from p2p.messages.questions import MembersAre
    from p2p.transport.keys import KeySet
    from p2p.transport.zmq_transport import ZmqTransport


MAX_IDLE_LINES = 8
MAX_RINGS = 16
LATE_FRAMES_AT_A_TIME = 256
RECENT_S = 1.5  # an open pool or folder asks for the members every second


class Line(NamedTuple):
    """A client's transport. `number` is that of its last question, and `topics` are all that may arrive."""

    transport: ZmqTransport
    topics: frozenset[Topic]
    number: int = 0


class HungUp:
    """Takes the place of a closed client's transport, which may be another client's by now."""

    def __init__(self) -> None:
        self._notices: list[Notice] = []

    def send(self, to: str, _frame: bytes) -> bool:
        """Fail."""
        self._notices.append(LinkFailed(to, "this client is closed"))
        return False

    def take_notices(self) -> list[Notice]:
        """Return the failures."""
        notices, self._notices = self._notices, []
        return notices

    def __getattr__(self, _name: str) -> Callable[..., Sequence[object]]:
        return lambda *_: ()


class Heard(NamedTuple):
    """The members, as if the peer at `address` had just listed them."""

    answer: MembersAre
    address: str


class Lines:
    """The idle lines to the ring with the public key `ring`, and its last known members.

    Any thread may use it. By default, the lines rest with those of other rings.
    """

    def __init__(self, ring: str, idle: Reserve[Line] | None = None) -> None:
        self._idle = idle or _idle
        self._ring = ring
        self._heard: Heard | None = None
        self._heard_at = -inf

    def borrow(self, topics: frozenset[Topic]) -> Line | None:
        """Return an idle line for these topics, if there is one."""
        line = self._idle.take(self._key_of(topics))
        if line is None:
            return None
        line.transport.wait(0.0)
        while line.transport.receive(LATE_FRAMES_AT_A_TIME):
            line.transport.wait(0.0)
        for notice in line.transport.take_notices():
            if isinstance(notice, LinkFailed | LinkEnded):
                line.transport.forget(notice.address)
        return line._replace(topics=line.topics | topics)

    def give_back(self, line: Line) -> None:
        """Keep a line for the next client."""
        self._idle.put(self._key_of(line.topics), line, self._ring)

    def _key_of(self, topics: frozenset[Topic]) -> object:
        return self, topics if is_channel(topics) else None

    def recently_heard(self) -> Heard | None:
        """Return the members, if any client has heard of them a moment ago."""
        return self._heard if 0 <= time.time() - self._heard_at < RECENT_S else None

    def note_answer(self, answer: MembersAre, address: str) -> Heard:
        """Note what the peer has said that new clients turn to first."""
        heard = self._heard = Heard(answer, address)
        self._heard_at = time.time()  # unlike the monotonic clock, it goes on during a sleep
        return heard

    def note_members(self, members: Sequence[Member]) -> None:
        """Note what any peer has said."""
        heard = self._heard
        if heard is not None and any(one.id == heard.answer.me and one.status.in_ring for one in members):
            self.note_answer(replace(heard.answer, members=tuple(members)), heard.address)

    def close(self) -> None:
        """Forget the members, and hang up all that is idle, also the lines of resting folders."""
        self._heard_at = -inf
        empty_reserves(self._ring)


def is_channel(topics: frozenset[Topic]) -> bool:
    """Whether peers send frames of these topics without being asked."""
    return "calls" in topics or "shares" in topics


def lines_to(keys: KeySet, peers: Sequence[str]) -> Lines:
    """Return this process's lines to the ring with these peers. Two rings may have the same keys."""
    return _lines_named(keys.ring.public, keys.cluster, keys.to_connect, tuple(peers))


@lru_cache(MAX_RINGS)
def _lines_named(ring: str, *_further_names: object) -> Lines:
    return Lines(ring)


_idle: Reserve[Line] = Reserve(lambda line: line.transport.close(), size=MAX_IDLE_LINES)
os.register_at_fork(after_in_child=_lines_named.cache_clear)
