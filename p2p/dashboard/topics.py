"""What the dashboard asks peers for each topic, how often, and what it passes on to browsers."""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property, lru_cache
from math import inf
from typing import Any

from msgspec.structs import asdict, replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.plan import LAUNCH_STEP
from mapreduce.reports.report.model import page_data, summary_data
from mapreduce.reports.report.page import report_html
from mapreduce.reports.traces import local_history
from mapreduce.reports.traces.joining import with_sessions
from mapreduce.reports.traces.run_summary import run_summary
from mapreduce.reports.traces.trace import JobSummary, JobTrace, LogLine
from mapreduce.system.peer_names import name_of, named
from membership.features import release_of
from membership.ring import Ring
from membership.ring_types import CIRCLE
from membership.view import Member, View
from p2p.client.job_client import JobUnknown
from p2p.client.progress import running_progress
from p2p.client.sending.launched import mark_of
from p2p.client.shortfall import FORGET_ADVICE, job_warnings, ring_warnings
from p2p.client.space import room_warnings
from p2p.client.traces import LogCursor, TraceClient, listed_runs
from p2p.dashboard.observer import Observer, ObservingClient
from p2p.errors import PeerError
from p2p.messages.jobs import Follow, JobIs, JobRow, JobView
from p2p.messages.questions import AskMembers, MembersAre
from p2p.metrics.families import MARKS, SPACE_COUNTERS, Samples

JOB_ID = re.compile(r"[0-9a-f]{1,32}")
JSON_TOPIC = re.compile(rf"ring|peers|jobs|files|history|failures|(trace|status|logs)/{JOB_ID.pattern}")

LIVE_S = 0.25  # topics that show a takeover
OFTEN_S = 1.0
SELDOM_S = 2.0
FINISHED_S = 5.0
PAUSE_PER_PEER_S = 0.01  # the least pause of topics whose cost grows with the ring
DAY_S = 86_400.0
RING_SECTORS = 1_440
PEER_FIGURES = ("running_tasks", "cpu_permille", "memory_bytes", "memory_free_bytes", "disk_free_bytes")
FEW_JOBS = 8
MAX_FILES = 10_000
MAX_LOG_LINES = 20_000
MAX_JOBS_WITH_METRICS = 50


class Topic:
    """A `feeds.TopicReader`; `name` matches `JSON_TOPIC`, or is "metrics" or "report/JOB"."""

    def __init__(self, observer: Observer, name: str) -> None:
        self._observer = observer
        self._kind, _, self._job = name.partition("/")
        self._open = contextlib.ExitStack()
        self._is_finished = False
        self._log: deque[LogLine] = deque(maxlen=MAX_LOG_LINES)
        self._log_cursors: dict[str, LogCursor] = {}
        self._summaries: dict[str, JobSummary] = {}
        self._left_s: dict[str, float | None] = {}
        self._summaries_at = -inf

    def read(self) -> tuple[bytes, float]:
        """See `TopicReader.read`."""
        read, pause_s = {
            "ring": (self._ring, LIVE_S),
            "jobs": (self._jobs, LIVE_S),
            "failures": (self._failures, FINISHED_S),
            "status": (self._status, LIVE_S),
            "trace": (self._page, OFTEN_S),
            "logs": (self._logs, SELDOM_S),
            "peers": (self._peers, SELDOM_S),
            "files": (self._files, SELDOM_S),
            "history": (self._history, SELDOM_S),
            "metrics": (self._metrics, SELDOM_S),
            "report": (lambda: report_html(self._trace()).encode(), SELDOM_S),
        }[self._kind]
        self._client.use(self._observer.addresses)
        content = read()
        if not isinstance(content, bytes):
            content = json.dumps(content, separators=(",", ":"), default=asdict).encode()
        if self._kind != "status":
            pause_s = max(pause_s, PAUSE_PER_PEER_S * len(self._observer.addresses))
        return content, FINISHED_S if self._is_finished else pause_s

    def close(self) -> None:
        """See `TopicReader.close`."""
        self._open.close()

    @cached_property
    def _client(self) -> ObservingClient:
        return self._open.enter_context(self._observer.client())

    @cached_property
    def _traces(self) -> TraceClient:
        return self._open.enter_context(contextlib.closing(TraceClient(self._client)))

    # ---- the ring ------------------------------------------------------------------------------------------

    def _ring(self) -> object:
        answer = self._observer.survey(self._client)
        warnings = room_warnings(answer.members) + ring_warnings(answer)
        return {
            "cluster": answer.cluster,
            "seen_by": answer.me,
            "address": self._client.addresses[0],
            "warnings": [named(text) for text in warnings if text is not FORGET_ADVICE],
            "advice": FORGET_ADVICE if FORGET_ADVICE in warnings else "",
            "members": [row | {"name": name_of(row["id"])} for row in _member_rows(answer.members)],
        }

    def _peers(self) -> object:
        return {
            peer.me: {"stored_bytes": peer.counters.get("bytes_held")}
            | {name: peer.counters.get(name) for name in (*PEER_FIGURES, *SPACE_COUNTERS)}
            for peer in self._ask_each(self._members())
        }

    def _members(self) -> Sequence[Member]:
        return self._client.ask_members().members

    def _ask_each(self, members: Sequence[Member]) -> list[MembersAre]:
        addresses = {member.address for member in members if member.status.in_ring}
        answers = self._client.gather([(address, AskMembers(number=0)) for address in addresses], MembersAre)
        return sorted(filter(None, answers), key=lambda answer: answer.me)

    def _files(self) -> object:
        listed = [file for file in self._client.files() if not file.name.startswith(".")]  # as `ls` does
        files = [replace(file, copies=file.answering_copies, silent_copies=0) for file in listed]
        files.sort(key=lambda file: file.copies >= file.replicas)
        fields = ("name", "size_bytes", "blocks", "copies", "replicas", "made_at_s", "expires_at_s")
        return {
            "count": len(files),
            "size_bytes": sum(file.size_bytes for file in files),
            "under_replicated": sum(file.copies < file.replicas for file in files),
            "rows": [{field: getattr(file, field) for field in fields} for file in files[:MAX_FILES]],
        }

    # ---- jobs ----------------------------------------------------------------------------------------------

    def _jobs(self) -> object:
        rows = self._client.jobs(with_expired=True).jobs
        if rows and time.monotonic() >= self._summaries_at + SELDOM_S:  # every peer reads files for these
            views = self._traces.views(rows)
            self._summaries = self._traces.summaries(views, min(row.born_at_s for row in rows))
            self._left_s = {view.job: one.left_s for view in views if (one := running_progress(view))}
            self._summaries_at = time.monotonic()
        return _job_rows(rows, self._summaries, self._left_s)

    def _failures(self) -> object:
        since_s = time.time() - DAY_S
        # A session that goes on after a failed job has not failed. Jobs that end meanwhile are listed twice.
        running = [*self._traces.running(), *local_history.running()]
        here = (job for job in local_history.summaries() if (job.ended_at_s or 0.0) >= since_s)
        jobs = [*running, *self._traces.history(since_s=since_s), *here]
        # A failed script stands for the jobs that it has started.
        marks = tuple(mark_of(job.job_id) for job in jobs if job.has_failed_script)
        runs = with_sessions(job for job in jobs if not job.name.endswith(marks))
        failed = [job for job in runs if job.ended_at_s is not None and run_summary(job).needs_attention]
        return list(map(summary_data, sorted(failed, key=lambda job: -(job.ended_at_s or 0.0))))

    def _history(self) -> object:
        summaries = [*self._traces.history(), *local_history.running(), *local_history.summaries()]
        return list(map(summary_data, sorted(with_sessions(summaries), key=lambda job: -job.started_at_s)))

    def _trace(self) -> JobTrace:
        self._traces.forget_ends()
        trace = local_history.find(self._job) or self._traces.trace(self._job)
        # A long session takes as long to read as all its jobs.
        self._is_finished = trace.summary.state != JobStatus.RUNNING or len(trace.earlier_leaders) > FEW_JOBS
        return trace

    def _page(self) -> object:
        trace = self._trace()
        inner: list[JobSummary] = []
        rows: list[JobRow] = []
        if any(stage.step == LAUNCH_STEP for stage in trace.stages):
            mark = mark_of(trace.summary.job_id)
            rows = [row for row in self._client.jobs().jobs if row.name.endswith(mark)]
            known = self._traces.summaries(self._traces.views(rows), trace.summary.started_at_s)
            inner = [job for job in known.values() if job.name.endswith(mark)]
        return page_data(trace) | {"inner_jobs": _inner_rows(inner, rows)}

    def _logs(self) -> object:
        for job in self._traces.jobs_of(self._job):
            cursor = dict(self._log_cursors.get(job, {}))  # a call that fails half-way must not skip lines
            self._log.extend(self._traces.log_lines(job, cursor))
            self._log_cursors[job] = cursor
        return list(self._log)

    def _status(self) -> object:
        try:
            self._job = self._client.find(self._job)
        except JobUnknown:  # only the history has it
            self._is_finished = True
            return None
        answer = self._client.watched(self._job)
        view = answer.view
        self._is_finished = answer.is_sure if view is None else view.state.is_final
        return None if view is None else _status_of(view)

    def _metrics(self) -> bytes:
        samples = Samples()
        try:
            ring = self._client.ask_shortfall()
            jobs = self._client.jobs().jobs
        except PeerError:
            samples.add("up", 0)
            return samples.text()
        samples.add("up", 1)
        samples.add_ring(ring.members)
        samples.add_shortfall(ring.shortfall)
        samples.add_jobs(jobs)
        running_first = sorted(jobs, key=lambda job: job.state.is_final)[:MAX_JOBS_WITH_METRICS]
        questions = [(self._client.addresses[0], Follow(number=0, job=job.job)) for job in running_first]
        for answer in self._client.gather(questions, JobIs):
            if answer is not None and answer.view is not None:
                samples.add_job(answer.view)
        for peer in self._ask_each(ring.members):
            samples.add_peer(peer)
        return samples.text()


def _job_rows(
    youngest_first: Sequence[JobRow], known: Mapping[str, JobSummary], left_s: Mapping[str, float | None]
) -> list[dict[str, Any]]:
    """Return one row for each session, and for each job that has none. It has the id of the history's row."""
    shown = []
    for summary, own in listed_runs(youngest_first, known):
        row = _joined_row(own)
        row_left_s = left_s.get(row.job) if summary.ended_at_s is None and not summary.condition else None
        shown.append(summary_data(summary) | _progress_of(row) | {"left_s": row_left_s})
    return shown


def _joined_row(youngest_first: Sequence[JobRow]) -> JobRow:
    """Show the job that has run for longest, with the tasks of all running ones; else the youngest."""
    running = [row for row in youngest_first if not row.state.is_final]
    if not running:
        return youngest_first[0]
    planned = [row for row in running if row.total >= 0]
    total = sum(row.total for row in planned) if planned else -1
    return replace(running[-1], done=sum(row.done for row in planned), total=total)


def _progress_of(row: JobRow) -> dict[str, Any]:
    return {"done": row.done, "total": row.total, "leader": row.leader, "members": row.members}


def _inner_rows(jobs: Iterable[JobSummary], rows: Iterable[JobRow]) -> list[dict[str, Any]]:
    """Return the jobs of a launched script, newest first."""
    progress = {row.job: _progress_of(row) for row in rows}
    newest_first = sorted(jobs, key=lambda job: -job.started_at_s)
    return [summary_data(job) | progress.get(job.job_id, {"total": -1}) for job in newest_first]


def _status_of(view: JobView) -> dict[str, Any]:
    began = [event.at_s for event in view.events if event.kind == "leader" and event.node == view.leader]
    return {
        "state": view.state,
        "leader": {"peer": view.leader, "ballot": view.ballot, "began_at_s": began[-1]} if began else None,
        "waiting_for": named(view.waiting_for),
        "warnings": list(map(named, job_warnings(view))),
        "risk": view.risk,
        "traceback": view.failure.shown_details if view.failure is not None else "",
    }


@lru_cache(maxsize=1)
def _member_rows(members: tuple[Member, ...]) -> list[dict[str, Any]]:
    """Describe the members. `arcs` are turns of the circle, sampled so that large rings stay drawable."""
    ring = Ring.of(View.of(members).ring_members)
    sectors: defaultdict[str, list[list[int]]] = defaultdict(list)
    for sector in range(RING_SECTORS if len(ring) else 0):
        owned = sectors[ring.owner_at(sector * CIRCLE // RING_SECTORS)]
        if not owned or owned[-1][1] != sector:
            owned.append([sector, sector])
        owned[-1][1] += 1
    return [
        {
            "id": member.id,
            "address": member.address,
            "status": member.status,
            "marks": [mark for mark, key in MARKS.items() if key in dict(member.meta)],
            "zone": member.zone,
            "slots": member.slots,
            "version": release_of(member),
            "share": ring.share(member.id) if member.id in ring else 0.0,
            "arcs": [[round(end / RING_SECTORS, 4) for end in arc] for arc in sectors[member.id]],
        }
        for member in members
    ]
