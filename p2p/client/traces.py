"""Reads traces, the history and logs from a ring, with an observe key.

No peer collects these for a client.  The client asks all peers at once and merges the answers, so the work of
replaying a trace is never done in a peer's loop.  A client that is reused fetches only what is new.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any, TypeVar

import msgspec

from mapreduce.engines.protocol.messages import ATTEMPTS_PER_BALLOT
from mapreduce.reports.traces.analysis import build_trace, summary_of
from mapreduce.reports.traces.head import HEAD, unpack_head
from mapreduce.reports.traces.joining import session_members, session_trace, with_sessions
from mapreduce.reports.traces.output_holders import with_holders
from mapreduce.reports.traces.session_names import session_job_in
from mapreduce.reports.traces.trace import JobSummary, JobTrace, LogLine
from membership.view import Member, Status
from p2p.bounds import Recent
from p2p.client.connection import Client
from p2p.client.job_client import JobClient, JobUnknown, is_id_prefix, matching_id
from p2p.messages import traces as t
from p2p.messages.jobs import Follow, JobIs, JobRow, JobView
from p2p.reasons import Condition
from p2p.traces.copies import TraceCopy
from p2p.traces.heads import head_of

MAX_COPIES = 8
# Once a peer has shown a copy, a better one is awaited for so long: the leader may be dead.
LEADER_WAIT_S = 0.3
HOLDERS_WAIT_S = 1.0  # after the first peer has said what it holds
LISTING_WAIT_S = 1.0  # likewise for a list of jobs, which must not wait long for a silent peer
MAX_VIEWS = 50  # of running jobs in such a list
LOGS_KEPT = 64  # peers keep the logs of so many jobs
EARLIER_JOBS_S = 86_400.0  # peers drop the results of a session's earlier jobs, which its line still counts
LEFT_OUT = "(more was printed than is kept: lines are left out here)"

AnswerT = TypeVar("AnswerT")
LogCursor = dict[tuple[str, int], int]
"""How far a log was read: the last serial, by peer and session."""


def summary_for(row: JobRow, known: Mapping[str, JobSummary]) -> JobSummary:
    """Return a listed job's summary. A known one may be older than the row, or of a job with the same id."""
    listed = _listed_summary(row)
    found = known.get(row.job)
    if found is None or (found.state, found.ended_at_s) != (listed.state, listed.ended_at_s):
        return listed
    return msgspec.structs.replace(
        found, wall_s=listed.wall_s or found.wall_s, condition=found.condition or listed.condition
    )


def listed_runs(
    rows: Sequence[JobRow], known: Mapping[str, JobSummary]
) -> list[tuple[JobSummary, list[JobRow]]]:
    """Group a list of jobs by session. Each group has the summary that the history shows of it."""
    listed: defaultdict[str, list[JobRow]] = defaultdict(list)
    jobs: defaultdict[str, dict[str, JobSummary]] = defaultdict(dict)
    for job in known.values():
        if job.ended_at_s is not None:
            jobs[_run_of(job.name, job.job_id)][job.job_id] = job
    for row in rows:
        listed[_run_of(row.name, row.job)].append(row)
        jobs[_run_of(row.name, row.job)][row.job] = summary_for(row, known)
    return [(with_sessions(jobs[run].values())[0], own) for run, own in listed.items()]


def _run_of(name: str, job: str) -> str:
    member = session_job_in(name)
    return job if member is None else member.session


def _news_in(job: JobSummary) -> tuple[bool, bool, bool, int]:
    """An absent peer misses an eviction or an amendment."""
    return job.is_evicted, bool(job.script_state), bool(job.script_error), len(job.tallies)


def _patience_s(offer: t.TracePiece) -> float:
    if offer.is_current:
        return 0.0
    return LEADER_WAIT_S if offer.sizes else inf


def _trace_of(copy: TraceCopy, view: JobView | None) -> JobTrace:
    """Only the stored head has what a script has added. A view may know of a restart, or of later events."""
    if view is None:
        return build_trace(copy.parts)
    head = head_of(view)
    if copy.has_ended and view.state.is_final:
        stored = unpack_head(copy.parts[HEAD])
        if stored["summary"]["ended_at_s"] == view.ended_at_s:
            head = {**stored, "events": head["events"]}
    return build_trace(copy.parts, head)


def _is_whole(trace: JobTrace) -> bool:
    return trace.is_complete and len(trace.leaders) > trace.summary.leader_changes


def _listed_summary(row: JobRow) -> JobSummary:
    """Return as much of a job's summary as its row in the list of jobs has."""
    return JobSummary(
        job_id=row.job,
        name=row.name,
        state=row.state.value,
        engine="swarm",
        started_at_s=row.born_at_s,
        ended_at_s=row.ended_at_s if row.state.is_final else None,
        wall_s=max(0.0, row.age_s),
        failure="the script has failed" if row.has_failed_script and row.state.is_final else None,
        condition=row.condition.value,
    )


class TraceClient(JobClient):
    """A connection of its own to the ring of another client.

    Attributes:
        silent: These peers did not answer the last call of `history` or `log_lines`, or a trace's fetch.
    """

    topics = frozenset({"jobs", "traces"})

    def __init__(self, like: Client) -> None:
        super().__init__(like.keys, like.addresses, timeout_s=like._timeout_s)
        self.silent: list[str] = []
        self._copies = Recent[str, TraceCopy](MAX_COPIES)

    def find(self, prefix: str) -> str:
        """Return the full id of a job, which may be one of the history; raises `JobUnknown`."""
        try:
            return super().find(prefix)
        except JobUnknown:
            if not is_id_prefix(prefix) or self.jobs(prefix).jobs:
                raise
        return matching_id(prefix, [one.job_id for one in self.history(prefix)])

    def view_unless_expired(self, job: str) -> JobView | None:
        """Return a job's state, None if only the history has it; raises `JobUnknown` if that has not."""
        try:
            return self.view(job)
        except JobUnknown:
            if not self.history(job):
                raise
            return None

    def trace(self, job: str, view: JobView | None = None) -> JobTrace:
        """Return the trace of a job, running, finished or expired.

        Args:
            job: It is a job's id, a prefix of one, or the id of a session.
            view: The caller passes the job's state if it has just asked for it.

        Raises:
            JobUnknown, NoPeerReached: no peer knows it, or none answers.
        """
        try:
            job = self.find(job)
        except JobUnknown:
            if (of_session := self._session_trace(job)) is None:
                raise
            return of_session
        return self._with_holders(self._replayed(job, view))

    def _replayed(self, job: str, view: JobView | None = None) -> JobTrace:
        copy = self._copies[job] = self._copies.get(job) or TraceCopy(job)
        if copy.has_ended:
            return _trace_of(copy, view)
        self._fetch(copy)
        if view is None and not copy.has_ended:
            view = self.view(job)
            self._fetch(copy)  # the journal must not be older than the view
        trace = _trace_of(copy, view)
        if copy.has_ended and self.silent and not _is_whole(trace):
            # A peer may know of the end without having the journals, and answer first.
            self._fetch(copy, patience_s=None)
            trace = _trace_of(copy, view)
        return trace

    def forget_ends(self) -> None:
        """Have `trace` fetch the heads of finished jobs again, since a script may have amended one."""
        for job in [job for job, copy in self._copies.items() if copy.has_ended]:
            del self._copies[job].parts[HEAD]

    def jobs_of(self, job: str) -> list[str]:
        """Return the full id of a job, or those of a session's jobs that may have logs; see `find`."""
        try:
            return [self.find(job)]
        except JobUnknown:
            if not (members := session_members(job, self._all_jobs)):
                raise
        return [one.job_id for one in members[-LOGS_KEPT:]]

    def running(self) -> list[JobSummary]:
        """Return the jobs that have not ended, without their figures."""
        return [_listed_summary(row) for row in self.jobs().jobs if not row.state.is_final]

    def _all_jobs(self) -> list[JobSummary]:
        return [*self.running(), *self.history()]

    def views(self, rows: Sequence[JobRow]) -> list[JobView]:
        """Return the views of the running jobs among these, as far as they come soon."""
        running = [row for row in rows if not row.state.is_final and row.condition is not Condition.QUEUED]
        questions = [(self._addresses[0], Follow(number=0, job=row.job)) for row in running[-MAX_VIEWS:]]
        answers = self.gather(questions, JobIs, lambda _: LISTING_WAIT_S)
        return [answer.view for answer in answers if answer is not None and answer.view is not None]

    def summaries(self, views: Sequence[JobView], since_s: float) -> dict[str, JobSummary]:
        """Return, by id, the summaries of these jobs, and of those that have ended since about then."""
        ended = self.history(since_s=since_s - EARLIER_JOBS_S, patience_s=LISTING_WAIT_S)
        running = [summary_of(head_of(view)["summary"]) for view in views if not view.state.is_final]
        return {one.job_id: one for one in (*ended, *running)}

    def _session_trace(self, session: str) -> JobTrace | None:
        unanswered: set[str] = set()  # waiting for them again at each job would take minutes

        def trace_if_stored(job: str) -> JobTrace | None:
            try:
                trace = self._with_holders(self._replayed(self.find(job)), unanswered)
            except JobUnknown:  # a session that still runs evicts its older jobs while they are read
                return None
            unanswered.update(trace.unanswered)
            return trace

        return session_trace(session, self._all_jobs, trace_if_stored)

    def _with_holders(self, trace: JobTrace, not_asked: Collection[str] = ()) -> JobTrace:
        """Ask each peer which of a job's outputs it stores."""
        if not any(one.is_copying or one.bytes_out or one.copied_to for one in trace.attempts):
            return with_holders(trace, {}, ())
        job = trace.summary.job_id
        members = self._reachable_members()
        asked = [one for one in members if one.status is Status.ALIVE and one.id not in not_asked]
        questions = [(one.address, t.AskHeld(number=0, job=job)) for one in asked]
        held: dict[str, set[int]] = {}
        for member, page in zip(
            asked, self.gather(questions, t.HeldIs, lambda _: HOLDERS_WAIT_S), strict=True
        ):
            attempts: set[int] = set()
            while page is not None and len(page.attempts) == t.MAX_HELD:
                attempts.update(page.attempts)
                more = t.AskHeld(number=0, job=job, after=page.attempts[-1])
                page = self._ask_one(member.address, more, t.HeldIs)
            if page is not None:
                held[member.id] = attempts.union(page.attempts)
        return with_holders(trace, held, (one.id for one in members if one.id not in held))

    def history(self, prefix: str = "", since_s: float = -inf, patience_s: float = inf) -> list[JobSummary]:
        """Return the jobs whose ids begin so, and that have ended since then; newest first."""
        found: dict[str, JobSummary] = {}
        page: t.HistoryIs | None
        question = t.AskHistory(number=0, prefix=prefix)
        for member, page in self._ask_all(lambda _: question, t.HistoryIs, lambda _: patience_s):
            while page is not None:
                listed = [msgspec.msgpack.decode(packed, type=JobSummary) for packed in page.jobs]
                recent = [one for one in listed if (one.ended_at_s or inf) >= since_s]
                for summary in recent:
                    known = found.get(summary.job_id)
                    if known is None or _news_in(summary) >= _news_in(known):
                        found[summary.job_id] = summary
                more = t.AskHistory(number=0, prefix=prefix, cursor=page.cursor)
                page = self._ask_more(member, more, t.HistoryIs) if page.cursor and recent == listed else None
        return sorted(found.values(), key=lambda one: (-(one.ended_at_s or 0.0), one.job_id))

    def log_lines(self, job: str, cursor: LogCursor | None = None) -> list[LogLine]:
        """Return what a job printed, peer by peer; with a cursor, which is advanced, only what is new."""
        rows = list(self._output(job, {} if cursor is None else cursor))
        silent = self.silent
        numbers: dict[int, int] = {}
        if any(row.attempt_id >= 2 * ATTEMPTS_PER_BALLOT for _, row in rows):
            # Each leader counts a task's attempts from 1; the trace counts them across takeovers.
            with suppress(JobUnknown):
                numbers = {one.attempt_id: one.attempt for one in self._replayed(self.find(job)).attempts}
        self.silent = silent
        return [
            LogLine(
                peer=peer,
                step=row.step,
                task=row.task,
                attempt=numbers.get(row.attempt_id, row.attempt),
                text=line.removesuffix("\r"),
            )
            for peer, row in rows
            for line in row.text.split("\n")
        ]

    def _output(self, job: str, cursor: LogCursor) -> Iterator[tuple[str, t.OutputRow]]:
        def question(member: Member) -> t.AskOutput:
            return t.AskOutput(number=0, job=job, after=cursor.setdefault((member.id, member.session), 0))

        page: t.OutputIs | None
        for member, page in self._ask_all(question, t.OutputIs):
            while page is not None:
                for row in page.rows:
                    if row.serial > cursor[member.id, member.session] + 1:
                        yield member.id, t.OutputRow(serial=0, text=LEFT_OUT)
                    cursor[member.id, member.session] = row.serial
                    yield member.id, row
                page = self._ask_more(member, question(member), t.OutputIs) if page.has_more else None

    def _fetch(
        self, copy: TraceCopy, patience_s: Callable[[t.TracePiece], float] | None = _patience_s
    ) -> None:
        question = t.AskTrace(number=0, job=copy.job, wants_data=False)
        for member, offer in self._ask_all(lambda _: question, t.TracePiece, patience_s):
            while copy.lacks(offer.sizes):
                more = t.AskTrace(number=0, job=copy.job, sizes=copy.sizes_to_ask_with())
                piece = self._ask_more(member, more, t.TracePiece)
                if piece is None or not copy.take(piece):
                    break

    def _ask_more(self, member: Member, question: Any, answer_type: type[AnswerT]) -> AnswerT | None:
        answer = self._ask_one(member.address, question, answer_type)
        if answer is None:
            self.silent.append(member.id)
        return answer

    def _ask_all(
        self,
        question_for: Callable[[Member], Any],
        answer_type: type[AnswerT],
        patience_s: Callable[[AnswerT], float] | None = None,
    ) -> list[tuple[Member, AnswerT]]:
        """Ask every peer; `patience_s` says how long to wait for the others after an answer."""
        members = self._reachable_members()
        found = self.gather([(one.address, question_for(one)) for one in members], answer_type, patience_s)
        answers = list(zip(members, found, strict=True))
        self.silent = [member.id for member, answer in answers if answer is None]
        return [(member, answer) for member, answer in answers if answer is not None]

    def _reachable_members(self) -> list[Member]:
        ring = self.ask_members()
        # The peer that answered may be reachable only at the address that we were given, as through a tunnel.
        members = [
            msgspec.structs.replace(member, address=self._addresses[0]) if member.id == ring.me else member
            for member in ring.members
            if member.status.in_ring
        ]
        self.add_addresses(member.address for member in members)
        return sorted(members, key=lambda member: member.id)
