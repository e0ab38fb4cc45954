"""Stores the final records of ended jobs, so that they can be read without a quorum.

Theory
------
A job's register needs a majority because a vote may never have been chosen. But a final record absorbs all
changes (`membership.consensus.register`), so once it is known to be chosen it is immutable, and any copy is
as good as a read. A peer therefore stores it as a segment beside the job's spec. Like any segment it is
checksummed, synced, sent to other peers (`p2p.jobs.results.result_replicator`) and deleted when the job
expires.

*Only chosen records are stored.* A record gets here from a read of the register, from a vote that matches
the leader's announcement (`p2p.jobs.knowledge`), or from a peer that has stored it.

*The peer does not wait for the sync*, which would delay the job's client. Until it has ended, the register's
votes protect the record against a power cut, and the check after the restart restores the copy.

*Generations.* Each generation of a register chooses at most one final record, and a later generation has
higher ballots (`mapreduce.engines.protocol.generations`). A record's *number* is derived from its ballot and
names its segment. As in the register, the later generation wins: a higher number replaces a lower one, and a
record is ignored while this peer knows of a later generation.

Memory holds a summary of each record, and the `MAX_CACHED` most recently used records.

Reads and writes segments.
"""

from __future__ import annotations

import contextlib
import heapq
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from mapreduce.engines.protocol.generations import is_another_generation
from mapreduce.engines.protocol.record import JobRecord
from p2p.errors import MalformedFrame, NewerFormat
from p2p.jobs.recovery.pair_rules import may_replace
from p2p.jobs.views import row_of
from p2p.messages.jobs import JobRow
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.leader_worker import pack_record, unpack_record
from p2p.storage.segments import SPEC_STAGE, DamagedSegment
from p2p.storage.store import Store

MAX_CACHED = 1_024
FIRST_NUMBER = SPEC_ATTEMPT + 1  # the spec is stored in the same stage


@dataclass(frozen=True, slots=True)
class _Summary:
    number: int
    row: JobRow


class ResultRecords:
    """The chosen final records on one peer.

    Args:
        highest_ballot: It returns the highest leadership or generation of a job that this peer knows.
    """

    def __init__(self, store: Store, highest_ballot: Callable[[str], int]) -> None:
        self._store = store
        self._highest_ballot = highest_ballot
        self._summaries: dict[str, _Summary] = {}
        self._cached: OrderedDict[str, JobRecord] = OrderedDict()

    def get(self, job: str) -> JobRecord | None:
        """Return a job's final record; None if it is not here or cannot be read."""
        record = None if self.row(job) is None else self.latest(job)
        if record is not None:
            self._cache(record)
        return record

    def latest(self, job: str) -> JobRecord | None:
        """Return the job's final record even if it is superseded, to compare it with the later generation."""
        summary = self._summaries.get(job)
        return None if summary is None else self._cached.get(job) or self._read(job, summary.number)

    def row(self, job: str) -> JobRow | None:
        """Return the summary of a job's final record, without name and group. This reads no file."""
        summary = self._summaries.get(job)
        return None if summary is None or self.is_superseded(job, summary.number) else summary.row

    def newest_rows(self, prefix: str, count: int) -> list[JobRow]:
        """Return the summaries of the `count` latest jobs whose ids begin with `prefix`."""
        rows = (summary.row for job, summary in self._summaries.items() if job.startswith(prefix))
        newest = heapq.nlargest(count, rows, key=lambda row: row.born_at_s)
        return [row for row in newest if self.row(row.job) is not None]

    def stored_number(self, job: str) -> int:
        """Return the number of the job's record if both it and the spec are on disk, otherwise 0."""
        if self.row(job) is None:
            return 0
        number = self._summaries[job].number
        is_whole = all(self._store.holds(job, SPEC_STAGE, attempt) for attempt in (SPEC_ATTEMPT, number))
        return number if is_whole else 0

    def is_superseded(self, job: str, number: int) -> bool:
        """Whether this peer knows of a later generation than the one that chose a record."""
        return is_another_generation(number - FIRST_NUMBER, self._highest_ballot(job))

    @staticmethod
    def number_of(record: JobRecord) -> int:
        """Return a record's number, which is the attempt of its segment."""
        return FIRST_NUMBER + record.ballot

    def keep(self, record: JobRecord) -> None:
        """Store a final record that is known to be chosen, unless a later one is here."""
        number = self.number_of(record)
        if self._admit(record) and not self._store.holds(record.job, SPEC_STAGE, number):
            # On a full disk the record is served from memory; the next check of the result saves it.
            with contextlib.suppress(OSError):
                self._store.put(record.job, SPEC_STAGE, 0, number, pack_record(record), waits=False)

    def load(self, job: str) -> None:
        """Take the job's latest record from the store: after a start, or after a segment has arrived."""
        held = [covers.attempts for stage, covers in self._store.held(job) if stage == SPEC_STAGE]
        number = max((attempt for attempts in held for attempt in attempts), default=0)
        if number >= FIRST_NUMBER and (record := self._read(job, number)) is not None:
            self._admit(record)

    def forget(self, job: str) -> None:
        """Forget an expired job. Its segments are dropped with the job's others."""
        self._summaries.pop(job, None)
        self._cached.pop(job, None)

    def _admit(self, record: JobRecord) -> bool:
        number = self.number_of(record)
        known = self._summaries.get(record.job)
        if known is not None and known.number > number:
            return False
        if known is not None and not may_replace(known.row.state, record.status):
            return False  # the better end comes back in a still later generation
        self._summaries[record.job] = _Summary(number, row_of(record, None, (), is_fresh=True))
        self._cache(record)
        return True

    def _read(self, job: str, number: int) -> JobRecord | None:
        located = self._store.find(job, SPEC_STAGE, number)
        if located is None:
            return None
        try:
            record = unpack_record(self._store.read(located))
        except (DamagedSegment, OSError, NewerFormat, MalformedFrame):
            return None  # other peers have copies; the store reports damage
        is_final_record = record.job == job and record.status.is_final and self.number_of(record) == number
        return record if is_final_record else None

    def _cache(self, record: JobRecord) -> None:
        self._cached[record.job] = record
        self._cached.move_to_end(record.job)
        if len(self._cached) > MAX_CACHED:
            self._cached.popitem(last=False)
