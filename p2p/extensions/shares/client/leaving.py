"""Takes back what the unfinished calls of a pool have changed, when the pool leaves the ring.

They run again, here or in the next run, and no ledger checks what they make of their earlier files. So a
change that may be theirs must be surely theirs, and the latest of its path. Otherwise the path is *doubtful*.
`mapreduce.extensions.stand_in.fallback_rule` has the whole argument.

Two changes do no harm: one that finished work has replaced without reading it, and a folder that finished
work may have made as well.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import partial
from itertools import takewhile

from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.attempts import has_no_outcome
from p2p.extensions.shares.client.ledger import Ledger, Version
from p2p.extensions.shares.client.rollback import Rollback
from p2p.messages.shares import ABSENT, EMPTY, FOLDER, Author


class LostCalls:
    """The calls without an outcome. `finished_calls` says how many of each batch have one.

    Args:
        needs_claims: Workers hold files of finished calls, whose content may arrive with any later batch.
    """

    def __init__(self, finished_calls: Mapping[int, int], *, needs_claims: bool = False) -> None:
        self._needs_claims = needs_claims
        self.batches = finished_calls.keys()
        self._finished_calls = finished_calls
        self._is_surely_lost = partial(has_no_outcome, finished_calls=finished_calls)

    def doubtful_paths(self, ledger: Ledger) -> Iterator[str]:
        """Yield the paths that can neither stay nor be taken back."""
        for path in sorted(ledger.paths()):
            history = ledger.history(path)
            lost_count = len(list(takewhile(self.have_made, reversed(history))))
            for version in reversed(history[: len(history) - lost_count]):
                if not self._has_no_content(version) and self._may_include(version.authors):
                    yield path
                if not version.uses_base:
                    break
        yield from (path for path, one in ledger.buried(self.batches) if self._may_include(one.authors))
        for path, authors in ledger.passed_on:
            if self._may_include(authors) and not all(map(self._is_surely_lost, authors)):
                yield path

    def have_made(self, version: Version) -> bool:
        """Return whether all possible authors of a version are lost."""
        if self._needs_claims and not version.is_claimed and not self._has_no_content(version):
            return False
        return bool(version.authors) and all(map(self._is_surely_lost, version.authors))

    def _has_no_content(self, version: Version) -> bool:
        """Whether it is a folder, or a file that a new worker may have opened for later."""
        is_begun = self._needs_claims and (version.base, version.state) == (ABSENT, EMPTY)
        return version.state == FOLDER or (is_begun and not version.is_claimed)

    def _may_include(self, authors: Collection[Author]) -> bool:
        return any(
            self._is_surely_lost(one) or (one.call is None and one.writer.batch in self._finished_calls)
            for one in authors
        )


class LastRollback(Rollback):
    """A `Rollback` after which no peer works. So no import or retry there relies on what it removes."""

    def __init__(self, destination: Destination, lost: LostCalls) -> None:
        super().__init__(destination, lost.batches, ())
        self._lost = lost
        self._doubtful: set[str] = set()

    def run(self) -> set[str]:
        """See `Rollback.run`. One failure names every doubtful path, since the next run may trust any."""
        with self._destination.lock:
            self._doubtful.update(self._lost.doubtful_paths(self._ledger))
        changed = super().run()
        if self._doubtful:
            paths = ", ".join(map(self._destination.shared.shown, sorted(self._doubtful)))
            self._destination.failures.add(
                "unfinished calls may have made changes that cannot be taken back; "
                f"before the next run, check {paths}"
            )
        return changed

    def _fail(self, path: str, reason: str) -> None:  # noqa: ARG002  # it overrides
        self._doubtful.add(path)

    def _is_lost(self, version: Version) -> bool:
        return self._lost.have_made(version)
