"""The traces of finished jobs in a peer's data directory.  A failing disk costs only history.

A failed job expires after an hour, with its data and its id. But its trace stays, and so the list of jobs can
still show a failure that is *unseen*:

======  ====================================================  ======
state   event                                                 next
======  ====================================================  ======
(none)  a job without a time to live of its own fails         unseen
(none)  the same, but its release has arrived first           seen
unseen  a client gets its end, or removes it (`Released`)     seen
unseen  other traces exceed the history's count or size       unseen
any     the history's time is over, or the id is used again   (none)
======  ====================================================  ======

The state is part of the trace, so it outlasts restarts and travels with each copy. A peer that misses the
release only lists the failure for longer.
"""

from __future__ import annotations

from math import inf
from typing import Any

import msgpack

from mapreduce.engines.protocol.outcome import NOBODY, JobStatus
from mapreduce.reports.traces.amendments import Amendment, amended_head
from mapreduce.reports.traces.archive import Archive, job_in
from mapreduce.reports.traces.head import HEAD, unpack_head
from p2p.bounds import Recent
from p2p.core.context import Context
from p2p.messages.jobs import JobRow
from p2p.messages.traces import AskHistory, HistoryIs, Sizes
from p2p.traces.copies import TraceCopy

JOBS_AT_A_TIME = 100
PRUNE_INTERVAL_S = 600.0
# Pruning lists the directory. A rest in proportion keeps its share of the CPU the same for a long history.
REST_PER_TRACE_S = 0.02
MAX_UNPRUNED_BYTES = 1 << 20  # more new traces than this end the rest
MAX_SEEN = 4_096  # of jobs whose traces may be yet to come
MAX_AWAITED = 256  # jobs whose amendments wait for their traces
MAX_AMENDMENTS = 8  # of one such job
SAME_END_S = 600.0  # allows for the error of ring time; an id is used again after an hour at the earliest


class PeerHistory:
    """An archive of which this peer is the only user; without one, nothing is stored."""

    def __init__(self, context: Context, archive: Archive | None) -> None:
        self._context = context
        self._archive = archive
        self._listed: dict[str, str] | None = None
        self._unseen_rows: dict[str, JobRow] | None = None
        self._seen = Recent[str, float](MAX_SEEN)  # ring time
        self._amendments = Recent[str, list[Amendment]](MAX_AWAITED)
        self._prune_at = 0.0
        self._pruned_at = -inf
        self._unpruned_bytes = 0
        self._is_failing = False

    @property
    def files(self) -> dict[str, str]:
        """The name of each stored job's file."""
        if self._listed is None:
            self._listed = {job_in(name): name for name in self._archive.names(0.0)} if self._archive else {}
        return self._listed

    @property
    def _unseen(self) -> dict[str, JobRow]:
        if self._unseen_rows is None:
            indexes = map(self._archive.index, self._archive.unseen()) if self._archive else ()
            summaries = (index[0] for index in indexes if index and index[0].get("is_unseen"))
            self._unseen_rows = {summary["job_id"]: _row_of(summary) for summary in summaries}
        return self._unseen_rows

    def unseen_failures(self, prefix: str) -> list[JobRow]:
        """Return those whose ids begin so, newest first."""
        rows = (row for job, row in self._unseen.items() if job.startswith(prefix))
        return sorted(rows, key=lambda row: -row.ended_at_s)

    def note_seen(self, job: str, now: float) -> bool:
        """A client knows how a job has ended. Return whether its trace must be saved again."""
        self._seen[job] = self._context.clock.at(now)
        return job in self._unseen

    def note_amendment(self, job: str, amendment: Amendment) -> None:
        """Have the next `save` of a job's trace apply an amendment."""
        self._amendments[job] = [*self._amendments.get(job, ()), amendment][-MAX_AMENDMENTS:]

    def save(self, copy: TraceCopy) -> None:
        """Store the trace of a finished job, in place of what was stored of it."""
        for amendment in self._amendments.pop(copy.job, ()):
            copy.parts[HEAD] = bytearray(amended_head(copy.parts[HEAD], amendment))
        if self._archive is None or self._archive.is_off:
            return
        before = self.files.get(copy.job)
        summary = unpack_head(copy.parts[HEAD])["summary"]
        self._unseen.pop(copy.job, None)
        if summary.get("is_unseen") and self._seen.get(copy.job, -inf) >= summary["ended_at_s"] - SAME_END_S:
            copy.amend(is_unseen=False)
        elif summary.get("is_unseen"):
            self._unseen[copy.job] = _row_of(summary)
        self._schedule_pruning(sum(map(len, copy.parts.values())))
        try:
            name = self.files[copy.job] = self._archive.save(copy.parts)
        except OSError as error:
            if not self._is_failing:
                self._context.warn(f"cannot write the history in {self._archive.path}: {error.strerror}")
            self._is_failing = True
            return
        self._is_failing = False
        if before is not None and before != name:
            self._archive.remove(before)

    def _schedule_pruning(self, new_bytes: int) -> None:
        self._unpruned_bytes += new_bytes
        rest_s = REST_PER_TRACE_S * len(self.files) if self._unpruned_bytes <= MAX_UNPRUNED_BYTES else 0.0
        self._prune_at = min(self._prune_at, self._pruned_at + rest_s)

    def load(self, job: str) -> TraceCopy | None:
        """Return a stored trace."""
        parts = self._archive.load(self.files[job]) if self._archive and job in self.files else None
        return None if parts is None else TraceCopy(job, parts)

    def sizes(self, job: str) -> Sizes:
        """Return how much is stored of a job, without reading it."""
        index = self._archive.index(self.files[job]) if self._archive and job in self.files else None
        return () if index is None else tuple(index[1].items())

    def answer(self, ask: AskHistory, now: float) -> HistoryIs:
        """List the next jobs, newest first."""
        if self._archive is None:
            return HistoryIs(number=ask.number)
        if self._unpruned_bytes:  # list no job that is about to be removed
            self._prune_at = now
        self.prune(now)
        names = self._archive.names(self._context.clock.at(now), ask.prefix)
        names = [name for name in names if not ask.cursor or name < ask.cursor][:JOBS_AT_A_TIME]
        jobs = tuple(msgpack.packb(index[0]) for index in map(self._archive.index, names) if index)
        return HistoryIs(
            number=ask.number, jobs=jobs, cursor=names[-1] if len(names) == JOBS_AT_A_TIME else ""
        )

    def prune(self, now: float) -> None:
        """Enforce the bounds, if that is due; nothing expires by a clock that may be wrong."""
        if self._archive is not None and now >= self._prune_at:
            clock = self._context.clock
            self._prune_at = now + PRUNE_INTERVAL_S
            self._pruned_at = now
            self._unpruned_bytes = 0
            self._listed = None
            self._archive.prune(clock.at(now) if clock.is_sure else 0.0)
            if self._unseen_rows:
                self._unseen_rows = {job: row for job, row in self._unseen_rows.items() if job in self.files}


def _row_of(summary: dict[str, Any]) -> JobRow:
    return JobRow(
        job=summary["job_id"],
        name=summary["name"],
        state=JobStatus(summary["state"]),
        leader=NOBODY,
        done=0,
        total=-1,
        born_at_s=summary["started_at_s"],
        ended_at_s=summary["ended_at_s"],
        members=(),
        is_fresh=True,
        has_failed_script=summary["state"] == JobStatus.COMMITTED,
        is_expired=True,
    )
