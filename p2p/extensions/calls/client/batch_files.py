"""Connects an executor's batches with the files that they write into its shared folder."""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.errors import ShareFailed
from mapreduce.extensions.calls.direct.sites import Handover
from mapreduce.system.sharing.lazy_share import LazyShare


class BatchFiles:
    """Tells an executor's shared folder which batches begin, finish or are interrupted.

    Calls are compared by identity.
    """

    def __init__(self, lazy_share: LazyShare) -> None:
        self._lazy_share = lazy_share
        # The batches in which each unfinished call was. It is held, so that no other call gets its id.
        self._interrupted: dict[int, tuple[object, set[int]]] = {}
        self._retries: set[int] = set()

    def begin(self, batch: int, calls: Sequence[object]) -> int:
        """Note that a batch leaves. Return the generation that it needs, or 0 without a shared folder."""
        share = self._lazy_share.share
        if share is None:
            return 0
        if earlier := self._earlier_batches(calls):
            self._retries.add(batch)
            share.note_retry(batch, earlier)
        return share.ticket.generation

    def hand_over(self, batch: int, handover: Handover) -> int:
        """Return the generation that the answer to a batch needs, or 0."""
        share = self._lazy_share.share
        if share is None or handover is Handover.NONE:
            return 0
        return share.hand_over(batch, is_held=handover is Handover.FILES)

    def finish(self, calls: Sequence[object]) -> None:
        """Note that calls have their outcomes."""
        if self._interrupted:
            for call in calls:
                self._interrupted.pop(id(call), None)

    def interrupt(self, batch: int, calls: Sequence[object], finished_calls: int) -> None:
        """Note that a batch has ended after so many calls. The other `calls` may have written files."""
        share = self._lazy_share.share
        if share is not None:
            share.note_interruption(batch, finished_calls)
            for call in calls:
                self._interrupted.setdefault(id(call), (call, set()))[1].add(batch)

    def failure_of(self, batch: int) -> ShareFailed | None:
        """Return an error if a file that the batch may have written was not stored, or is in doubt."""
        if batch in self._retries and self._lazy_share.share is not None:
            self._lazy_share.share.check_retries(batch)
        return self._lazy_share.failures.of_batch(batch)

    def failure_of_returned(self, batch: int, calls: Sequence[object]) -> ShareFailed | None:
        """Return an error if the calls of a batch that has come back must not run again.

        A peer reports a failed read on another channel, so the report may name an earlier batch of theirs.
        """
        batches = [batch, *self._earlier_batches(calls)]
        return next(filter(None, map(self._lazy_share.failures.of_batch, batches)), None)

    def _earlier_batches(self, calls: Sequence[object]) -> set[int]:
        repeated = [self._interrupted[id(call)][1] for call in calls if id(call) in self._interrupted]
        return set[int]().union(*repeated)
