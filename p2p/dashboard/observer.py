"""The dashboard's connections to the ring, and which peer they use.

Every feed has a client of its own, because clients block and belong to one thread. They share the list of
addresses, which is renewed from the ring's members. So any peer can replace the one named at the start.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from p2p.client.files import FileClient
from p2p.errors import NoPeerReached
from p2p.messages.jobs import Follow, JobIs
from p2p.messages.questions import MembersAre
from p2p.transport.keys import KeySet

WATCH_LEASE_S = 1.5


class ObservingClient(FileClient):
    """A client whose list of peers is managed from outside."""

    behind_limit_s = 0.0  # a scrape must not wait for a peer that is catching up
    _watch: Follow | None = None

    def use(self, addresses: Sequence[str]) -> None:
        """Ask these peers from now on, in this order."""
        for address in set(self._addresses).difference(addresses):
            self._transport.forget(address)
        self._addresses = list(addresses)

    def watched(self, job: str) -> JobIs:
        """Return a job's state at once, from a watch that the peer keeps up between calls."""
        self._arrived(0.0)  # what the watch has sent meanwhile is older than the answer will be
        if self._watch is None or self._watch.job != job:
            self._watch = self._numbered(Follow(number=0, job=job, lease_s=WATCH_LEASE_S))
        return self.ask(self._watch, JobIs)

    def _numbered(self, question: Any) -> Any:
        """The same number renews a lease; a new one would add a follower at the peer."""
        return question if question is self._watch else super()._numbered(question)


class Observer:
    """The keys and the known addresses of one ring.

    Raises:
        PeerError: none of the addresses answers.
    """

    def __init__(self, keys: KeySet, addresses: Sequence[str], timeout_s: float) -> None:
        self._keys = keys
        self._timeout_s = timeout_s
        self.addresses = tuple(addresses)
        with self.client() as client:
            self._seeds = client.addresses
            self.survey(client)

    def client(self) -> ObservingClient:
        """Return a new client."""
        return ObservingClient(self._keys, self.addresses, timeout_s=self._timeout_s)

    def survey(self, client: ObservingClient) -> MembersAre:
        """Ask for the members, and put the peer that answers first in `addresses`.

        Raises:
            NoPeerReached: none answers, or it is cut off from its ring; the next call then tries another.
        """
        answer = client.ask_shortfall()
        current, *others = client.addresses
        if answer.cut_off and others:
            self.addresses = (*others, current)
            raise NoPeerReached(f"{current}: {answer.cut_off}")
        members = sorted(answer.members, key=lambda member: not member.status.in_ring)
        self.addresses = tuple(
            dict.fromkeys([current, *(member.address for member in members), *self._seeds])
        )
        return answer
