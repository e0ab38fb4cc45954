"""What the clients of one job or session share: which peers were silent, and how long to wait for any.

Theory
------
A job is safe on its peers, so a client that follows it must outlast its own outage. One rule serves all
requests: where a client would give up because no peer answers, it first waits until one does, and says so
(`p2p.client.connection.Client.outlast`). It waits only

- while its `Contact` is patient, which following a job or running a dataset's action makes it, and
- if a peer has answered before, so that a wrong address is still an error.

Ctrl-C ends the patience, so that cleaning up does not wait again.

A contact travels with `Addresses`, so a client that is made from another's addresses shares it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING

from membership.view import Member
from p2p.client.resubmitting.abandoned import AbandonedJobs
from p2p.transfers.compression import Delivered

if TYPE_CHECKING:
    from p2p.client.lines import Lines


class Contact:
    """The state of some clients' contact with a ring.

    Args:
        is_gone: It tells that the ring has ended for good, so that waiting is useless.

    Attributes:
        until: Clients wait for a peer until this time, in monotonic seconds.
        answered: These peers have answered at least once.
        silent: These peers did not answer when they were last asked.
        resolved: It maps each given address to the numeric one that it had last.
        members: The ring had these members when a client last heard of it.
        learned: Later clients fall back on these addresses of living peers.
        abandoned: These jobs were given up as lost.
        outage_since: Some client has been waiting since this time of day; otherwise it is "". It lets all
            clients give a single warning.
        lines: The clients of pools borrow their connections from it. With None, they use those of jobs.
        inward, outward: They measure what all these clients have received and sent, since they share one
            link.
        has_met_our_release: A peer of this client's release has answered.
        asks_other_release: Questions go in the common version (`p2p.messages.releases`).
    """

    def __init__(self, is_gone: Callable[[], bool] = bool) -> None:
        self.until = -inf
        self.answered: set[str] = set()
        self.silent: set[str] = set()
        self.resolved: dict[str, str] = {}
        self.members: list[Member] = []
        self.learned: list[str] = []
        self.abandoned = AbandonedJobs()
        self.outage_since = ""
        self.is_gone = is_gone
        self.lines: Lines | None = None
        self.inward, self.outward = Delivered(), Delivered()
        self.has_met_our_release = False
        self.asks_other_release = False
        self._waiters = 0
        self._lock = threading.Lock()

    def sibling(self) -> Contact:
        """Return a contact with the same knowledge of the peers, and a patience of its own."""
        other = Contact(self.is_gone)
        other.answered = self.answered
        other.silent = self.silent
        other.resolved = self.resolved
        other.learned = self.learned
        other.members = self.members
        other.abandoned = self.abandoned
        other.lines = self.lines
        other.inward, other.outward = self.inward, self.outward
        other.has_met_our_release = self.has_met_our_release
        other.asks_other_release = self.asks_other_release
        return other

    def is_patient(self, now: float) -> bool:
        """Return whether a client is to wait for a peer."""
        return now < self.until and bool(self.answered) and not self.is_gone()

    def give_up(self) -> None:
        """Wait no more."""
        self.until = -inf

    @contextmanager
    def patient(self) -> Iterator[None]:
        """Wait without limit while any thread is in this block."""
        with self._lock:
            self._waiters += 1
            self.until = inf
        try:
            yield
        finally:
            with self._lock:
                self._waiters -= 1
                if not self._waiters:
                    self.give_up()


class Addresses(tuple[str, ...]):
    """The addresses of peers, with the contact that their clients share."""

    contact: Contact

    @classmethod
    def of(cls, addresses: Iterable[str], contact: Contact) -> Addresses:
        """Join the two."""
        joined = cls(addresses)
        joined.contact = contact
        return joined
