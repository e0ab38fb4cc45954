"""What a client knows of the attempts that write its shared files: which are lost, and which repeat them.

Pure: reports go in, facts come out. Any thread may use it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from p2p.messages.shares import Author, Writer


class Attempts:
    """The interruptions and retries among the attempts of one session.

    Attributes:
        unlocked_batches: These are retries that were told that they have a lock, which their lost attempt had
            released.
    """

    def __init__(self) -> None:
        self.lost_sites: set[int] = set()
        self.lost_writers: set[Writer] = set()
        self.retried_batches: set[int] = set()
        self.unlocked_batches: set[int] = set()
        self._repeated: dict[int, Collection[int]] = {}
        self._finished_calls: dict[int, int] = {}  # of each interrupted batch
        self._harvested_batches: set[int | None] = set()

    def note_interruption(self, batch: int, finished_calls: int) -> None:
        """Note that a batch has ended early, with outcomes for its first calls only."""
        self._finished_calls[batch] = finished_calls

    def note_retry(self, batch: int, interrupted: Collection[int]) -> None:
        """Note that a batch repeats calls of earlier batches."""
        self._repeated[batch] = interrupted
        self.retried_batches.update(interrupted)

    def note_harvest(self, writers: Iterable[Writer]) -> None:
        """Note that changes are arriving."""
        self._harvested_batches.update(writer.batch for writer in writers)

    def may_have_changed_files(self, batch: int) -> bool:
        """Return whether a change of a batch may have been copied back."""
        return batch in self._harvested_batches

    def interruptions(self) -> dict[int, int]:
        """Return how many calls have finished, for each batch that has ended early."""
        return self._finished_calls.copy()

    def repeated_by(self, batch: int) -> Collection[int]:
        """Return the batches of which a batch repeats calls."""
        return self._repeated.get(batch, ())

    def is_surely_lost(self, author: Author) -> bool:
        """Return whether an author is a call without an outcome, whichever call of its batch it is."""
        return has_no_outcome(author, self._finished_calls)

    def may_be_lost(self, author: Author, batches: Collection[int]) -> bool:
        """Return whether an author may be a call that one of these batches has left without an outcome."""
        batch = author.writer.batch
        if batch is None or batch not in batches:
            return False
        return author.call is None or author.call >= self._finished_calls.get(batch, 0)

    def is_repeated(self, author: Author) -> bool:
        """Return whether an author is a lost call whose retry has begun."""
        return author.writer.batch in self.retried_batches and self.is_surely_lost(author)

    def is_retry(self, retry: Author, first: Author, first_site: int) -> bool:
        """Return whether one author may repeat the work of another."""
        later = retry.writer
        earlier = first.writer
        if later.batch is not None:
            return self.may_be_lost(first, self.repeated_by(later.batch))
        if later.job == earlier.job:
            is_same_task = (later.stage, later.task) == (earlier.stage, earlier.task)
            return is_same_task and later.attempt > earlier.attempt
        # The successor of a lost job numbers its tasks anew.
        return earlier in self.lost_writers or first_site in self.lost_sites


def has_no_outcome(author: Author, finished_calls: Mapping[int, int]) -> bool:
    """Whether an author surely comes after the finished calls of an interrupted batch."""
    batch = author.writer.batch
    if batch is None or batch not in finished_calls:
        return False
    return (author.call or 0) >= finished_calls[batch]
