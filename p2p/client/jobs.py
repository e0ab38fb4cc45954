"""Follows and manages submitted jobs: `JobHandle` for one job, and the requests behind it in `JobClient`.

Theory
------
A handle has a connection of its own, so that several can be followed at once; it ends with the handle and its
result, or earlier by `close` or at the end of a `with` block.  Nothing of the job depends on it: a handle
that is closed, or dies, leaves the job running.

A client talks to one peer at a time and keeps others as fallbacks: those it was given and those it
learns while it follows. It repeats its `Follow`, which renews a lease. Every reply thus shows that the peer
is alive, and after `SILENCE_S` without one the client switches to the next peer. It reports the switch in one
line. Nothing else changes, because any peer can answer for any job. If no peer answers, a handle that
follows its job waits for one until Ctrl-C or its timeout, also while it fetches the result
(`p2p.client.contact`).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict, replace

from mapreduce.engines.protocol.outcome import NOBODY, EventRecord, JobStatus
from mapreduce.errors import JobError, error_named
from mapreduce.packing.specs.spec import MIN_ID_CHARS, RingOutput, TaskFolder, unique_prefix
from mapreduce.records.columns.layouts import without_layouts
from mapreduce.reports.report.job_report import job_report
from mapreduce.system.peer_names import named
from mapreduce.system.warning_lines import warn
from mapreduce.tasks.noticing import differences
from membership.view import NodeId
from p2p.client.connection import MAX_PEERS, PATIENCE_S, RENEW_S, RETRY_S, SILENCE_S, Moved, Timeout
from p2p.client.following import DOUBT_LIMIT_S, Following
from p2p.client.logs import LogClient
from p2p.client.progress import running_progress, running_stage
from p2p.client.results import ResultGone, SwarmResult
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import jobs as q
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.shortfall import Shortfall
from p2p.reasons import Condition

if TYPE_CHECKING:
    from mapreduce.reports.report.progress import Progress
    from mapreduce.reports.traces.trace import JobTrace
    from p2p.client.receiving.download import Download
    from p2p.messages.restarts import JobRestarted

__all__ = [
    "QUORUM_LOST",
    "JobClient",
    "JobEvent",
    "JobHandle",
    "JobTimeout",
    "JobUnknown",
    "QuorumMissing",
    "close_task_folder",
    "progress_line",
]

QUORUM_LOST = Condition.QUORUM_LOST.value
MAX_TOLD = 4_096
CANCEL_WAIT_S = 10.0
FULL_ID_CHARS = 32
ASKED_IN_DOUBT = 3
PARTS_LIMIT_S = 60.0
MEMBERS_EVERY_S = 2.0
ID_CHARS = 12
"""How much of a job's id is shown to people."""
_WHY_UNKNOWN = (
    "its --ttl may have expired, its peers lost, or its result dropped after a script received it "
    "(RINGREDUCE_KEEP_RESULTS=1 prevents that); 'ringreduce history' says if it was deleted for lack of room"
)


class JobUnknown(PeerError):
    """No peer knows a job of that id."""


class JobTimeout(PeerError):
    """The job did not finish within the time that you waited. It is still running."""

    exit_code = 4


class _TimeoutInOutage(JobTimeout, NoPeerReached):
    """The time is over while no peer answers."""


class QuorumMissing(PeerError):
    """The wait timed out while most of the job's keepers were absent. It continues when they return."""

    exit_code = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class JobEvent:
    """Something that happened to a job.

    Attributes:
        kind: It is "progress", "moved" (the client follows through another peer), "waiting", "ended", or the
            kind of an entry in the job's log: "leader", "stage", "lost", "again", "healed", …
        text: It describes the event in one line.
        node: The event is about this peer. It is "" if there is none.
        at_s: The event happened at this time, in seconds since the Unix epoch.
        view: The job had this status then. It is None if `kind` is "moved".
    """

    kind: str
    text: str
    node: NodeId = NOBODY
    at_s: float = 0.0
    view: q.JobView | None = None

    @property
    def progress(self) -> Progress | None:
        """How far the running stage was, as `Job.run` tells `on_progress`; None if no stage was running."""
        return running_progress(self.view)

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}" if self.kind != "progress" else self.text


class _ViewDiffer:
    """Turns a job's successive views into events for what is new in each."""

    def __init__(self) -> None:
        self.waiting_for = ""
        self._ballot_at_wait = 0
        self._done_at_wait = 0
        self._is_stalled = False
        self._line = ""
        self._shortfall: Shortfall | None = None
        self._told: set[EventRecord] = set()

    def events_of(self, view: q.JobView) -> Iterator[JobEvent]:
        """Yield the new entries of its log, then a change of what the job waits for, then its progress."""
        # A view may be older than the one before, and the log drops what is old.
        events = [replace(event, subject="") for event in view.events]  # a peer of 0.10.0 shows them so
        fresh = [event for event in events if event not in self._told]
        self._told = self._told.union(fresh) if len(self._told) < MAX_TOLD else set(events)
        for event in fresh:
            yield JobEvent(kind=event.kind, text=event.text, node=event.node, at_s=event.at_s, view=view)
        done = sum(stage.done for stage in view.stages)
        if not self.waiting_for:
            self._ballot_at_wait = view.ballot
            self._done_at_wait = done
        if view.waiting_for != self.waiting_for and (text := view.waiting_for or self._wait_end(view, done)):
            self._is_stalled = view.condition is Condition.STALLED
            self.waiting_for = view.waiting_for
            yield JobEvent(kind="waiting", text=text, view=view)
        line = progress_line(view)
        has_changed = line != self._line or view.shortfall != self._shortfall
        if has_changed or view.task_status or view.running or view.divided:  # displays skip early events
            self._shortfall = view.shortfall
            self._line = line
            yield JobEvent(kind="progress", text=line, at_s=time.time(), view=view)

    def _wait_end(self, view: q.JobView, done: int) -> str:
        """Say how a wait has ended; "" if it may go on. Only the leader that saw a stall knows of it."""
        if done <= self._done_at_wait and not view.state.is_final:
            if view.ballot > self._ballot_at_wait > 0:
                return "its leader has changed; no task has finished meanwhile"
            if self._is_stalled and not view.is_fresh:
                return ""
        return "it makes progress again"


class JobHandle(AbstractContextManager["JobHandle"]):
    """Follows and controls a job on a ring. `Swarm.submit` and `Swarm.job` return one.

    Args:
        client: Only this handle uses the client, and closes it.
        job: It is the job's id.
        warnings: The ring gave these warnings about the submission.
        began_at: The job was submitted at this time, in monotonic seconds. It is None for an earlier job.
        brought: The inputs with these names were put on the ring for the job. The handle removes them when it
            sees that the job has ended.
        left_out: It counts, by kind, the inputs that are not read or are read twice.
        promised: The submitter has named this ring output in the spec.

    Attributes:
        id: Pass this id to `Swarm.job`, or to commands such as `ringreduce status`.
    """

    def __init__(
        self,
        client: JobClient,
        job: str,
        *,
        warnings: Sequence[str] = (),
        began_at: float | None = None,
        brought: Sequence[str] = (),
        left_out: Mapping[str, int] | None = None,
        promised: RingOutput | None = None,
    ) -> None:
        self.id = job
        self.warnings = tuple(warnings)
        self.client = client
        self._began_at = began_at
        self._view: q.JobView | None = None
        self._took_s: float | None = None
        self._brought = list(brought)
        self._left_out = dict(left_out or {})
        self.promised = promised
        # Set by `p2p.client.sending.reuse`.
        self.reuse_reasons: list[str] = []
        self._never_reused: set[int] = set()  # stages
        self.at_end: Callable[[q.JobView], None] | None = None
        # Is called with the time, several times a second, while `events` follows the running job.
        self.on_tick: Callable[[float], None] | None = None
        self.download: Download | None = None  # of the output that `SwarmResult.deliver` writes
        self.finishing_options: Mapping[str, Any] = {}  # of the jobs that rewrite its uploaded parts
        self.task_folder: TaskFolder | None = None  # is removed if the job ends without a result in it

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        """Return what is known of the job without asking."""
        if self._view is None:
            return f"<JobHandle {self.id[:ID_CHARS]}>"
        state = self._view.state.value
        doing = "" if self._view.state.is_final else f", {progress_line(self._view)}"
        return f"<JobHandle {self.id[:ID_CHARS]} of {self._view.name}: {state}{doing}>"

    def close(self) -> None:
        """Close the connection. The job continues on the ring."""
        self.client.close()

    def status(self) -> q.JobView:
        """Return the job's current status, without waiting for it to finish.

        Returns:
            An object whose `state` is "RUNNING", "COMMITTED" (it has succeeded), "FAILED" or "CANCELLED". It
            also has the job's `leader`, `stages`, `counters` and `failure`. If the job cannot proceed,
            `waiting_for` says why.

        Raises:
            JobUnknown: no peer knows it any more.
        """
        if self._view is None or not self._view.state.is_final:
            self._take(self.client.view(self.id))
        assert self._view is not None
        return self._view

    def events(self, timeout_s: float | None = None) -> Iterator[JobEvent]:
        """Yield a `JobEvent` for each change, until the job finishes, fails or is cancelled.

        Args:
            timeout_s: Follow the job for at most this many seconds. None means no limit.

        Raises:
            JobTimeout, QuorumMissing: the time is up. The job is not cancelled.
            NoPeerReached: no peer has ever answered. If one has, the handle waits for the connection to
                return.
        """
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        differ = _ViewDiffer()
        lacks_quorum = False
        if self._view is not None and self._view.state.is_final:
            return
        self.client.contact.until = inf if deadline is None else deadline
        for news in self._follow():
            if isinstance(news, Moved):
                yield JobEvent(kind="moved", text=str(news), at_s=time.time())
            elif news is not None:
                self._take(news)
                if news.notices and not news.state.is_final:
                    differences.tell(news.notices)
                if news.why_idle:
                    warn(news.why_idle, kind=f"idle slots of {self.id} in stage {running_stage(news)}")
                lacks_quorum = news.condition is Condition.QUORUM_LOST
                yield from differ.events_of(news)
                if news.state.is_final:
                    text = f"job {self.id[:12]} has ended: {news.state}"
                    yield JobEvent(kind="ended", text=text, at_s=news.ended_at_s, view=news)
                    return
            if self.on_tick is not None:
                self.on_tick(time.monotonic())
            if deadline is not None and time.monotonic() >= deadline:
                raise self._overdue(timeout_s, differ.waiting_for, lacks_quorum=lacks_quorum)

    def _overdue(self, timeout_s: float | None, waiting_for: str, *, lacks_quorum: bool) -> Exception:
        """Return the error for a job that has not ended in time."""
        job = self.id[:12]
        if lacks_quorum:
            return QuorumMissing(f"{QUORUM_LOST}: job {job} continues when its peers are back: {waiting_for}")
        return JobTimeout(f"job {job} did not finish within {timeout_s:g} s; it continues")

    def _follow(self) -> Iterator[q.JobView | Moved | None]:
        try:
            yield from self.client.follow(self.id)
        except NoPeerReached as error:
            contact = self.client.contact
            is_late = contact.answered and -inf < contact.until <= time.monotonic()
            kind = _TimeoutInOutage if is_late else NoPeerReached
            raise kind(f"{error}; job {self.id} may still be running") from None

    def wait(self, timeout_s: float | None = None) -> q.JobView:
        """Wait until the job is over, and return its final `status`.

        A job that has failed raises no error here: check the `state`, or call `result` instead.

        Args:
            timeout_s: Wait for at most this many seconds. None means no limit.

        Raises:
            JobTimeout, QuorumMissing, NoPeerReached: as in `events`.
        """
        for _ in self.events(timeout_s):
            pass
        return self.status()

    def result(self, timeout_s: float | None = None) -> SwarmResult:
        """Wait until the job has finished, and return its output as a `SwarmResult`.

        Args:
            timeout_s: Wait for at most this many seconds. None means no limit.

        Raises:
            JobError: the job has failed, or was cancelled.
            ResultGone: the ring no longer has the result.
            JobTimeout, QuorumMissing, NoPeerReached: as in `events`.
        """
        view = self.wait(timeout_s)
        differences.tell(view.notices, view.born_at_s)
        if view.state is not JobStatus.COMMITTED:
            raise _failure_of(view)
        return SwarmResult(self, view)

    def cancel(self) -> q.JobView | None:
        """Cancel the job and return its state; None if no leader was reached."""
        view = self.client.cancel(self.id)
        if view is not None:
            self._take(view)
        return view

    def restart(self) -> JobRestarted:
        """Continue the job after most peers that store its state are lost for good.

        A job that waits for a quorum continues by itself when those peers come back with their data. Restart
        it only if they never will: if they are still running the job elsewhere, it may finish twice.

        Raises:
            NotRestarted: it needs no restart, or nothing is left to restart it from.
            NoPeerReached: no peer answers, or one on the ring does not; try again later.
        """
        from p2p.client.restart import restart  # seldom wanted

        return restart(self.client.keys, self.client.addresses, self.id)

    def logs(self) -> list[q.LogsAre]:
        """Return what the job's functions have printed, with an entry for each peer. Long output is cut."""
        return self.client.logs(self.id)

    def trace(self) -> JobTrace:
        """Return a record of each attempt so far, quantiles of each stage, and the heaviest keys."""
        from p2p.client.traces import TraceClient

        with TraceClient(self.client) as client:
            return client.trace(self.id)

    def report(self) -> dict[str, Any]:
        """Return the job's times, sizes and counters so far: the dict that `--report` writes as JSON."""
        view = self.status()
        totals = view.totals
        report = job_report(
            job_id=view.job,
            name=view.name,
            state=view.state.value,
            wall_s=view.ended_at_s - view.born_at_s if self._took_s is None else self._took_s,
            cpu_s=totals.cpu_ms / 1000,
            input_bytes=view.input_bytes,
            totals=asdict(totals),
            counters=without_layouts(view.counters),
        )
        report |= {
            "speculated": totals.speculated,
            "parts_run_again": totals.parts_run_again,
            "leader": view.leader,
            "epoch": view.epoch,
            "members": list(view.members),
            "events": [
                {"time": event.at_s, "kind": event.kind, "node": event.node, "text": event.text}
                for event in view.events
            ],
        }
        if view.reused_tasks >= 0:
            tasks = view.reused_tasks + totals.map_tasks + totals.reduce_tasks
            always = (one.done for at, one in enumerate(view.stages) if at in self._never_reused)
            report["reuse"] = {
                "tasks": tasks,
                "reusable_tasks": tasks - sum(always),
                "reused_tasks": view.reused_tasks,
                "reasons": self.reuse_reasons,
            }
        return {**report, "inputs_left_out": self._left_out} if self._left_out else report

    def _take(self, view: q.JobView) -> None:
        self._view = view
        if not view.state.is_final:
            return
        if self._began_at is not None and self._took_s is None:
            self._took_s = time.monotonic() - self._began_at
            differences.tell(view.notices, time.time() - self._took_s)
        if self._brought:
            from p2p.client.sending.inputs import remove_all

            names, self._brought = self._brought, []
            remove_all(self.client, names)
        folder, self.task_folder = self.task_folder, None
        # A job with a chosen id may have existed, with another folder. A view without a plan names none.
        is_unused = bool(view.name) and view.task_folder != folder
        if is_unused or view.state is not JobStatus.COMMITTED:
            close_task_folder(folder)
        if self.at_end is not None:
            at_end, self.at_end = self.at_end, None
            at_end(view)


class JobClient(LogClient):
    """A client that asks about jobs; see `Client` for its arguments."""

    topics = frozenset({"jobs"})
    _followed = -1  # the number of the running `follow`
    _missed: Sequence[q.JobIs] = ()

    def _arrived(self, timeout_s: float) -> list[Any]:
        """Set aside the last news for `follow`, whose caller may be asking something else."""
        messages = super()._arrived(timeout_s)
        news = [one for one in messages if isinstance(one, q.JobIs) and one.number == self._followed]
        self._missed = news[-1:] or self._missed
        return messages

    def jobs(self, prefix: str = "") -> q.JobsAre:
        """Return the jobs that the ring knows, youngest first."""
        return self.ask(q.AskJobs(number=0, prefix=prefix), q.JobsAre)

    def find(self, prefix: str) -> str:
        """Return the full id of a job.

        Raises:
            JobUnknown: the prefix fits no job, or several, or is too short.
        """
        if not is_id_prefix(prefix):
            raise JobUnknown(f"{prefix!r} is not a job id: 'ringreduce jobs' lists them")
        if len(prefix) == FULL_ID_CHARS:
            return prefix  # whether it is known shows when it is asked for
        for _ in range(self._asked_in_doubt()):
            found = [row.job for row in self.jobs(prefix).jobs]
            if found:
                break
            self._go_round()
        if not found and len(prefix) >= MIN_ID_CHARS:
            raise JobUnknown(f"no job {prefix!r} is known; {_WHY_UNKNOWN}")
        return matching_id(prefix, found)

    def view(self, job: str) -> q.JobView:
        """Return a job's state.

        Raises:
            JobUnknown: nobody knows it.
        """
        deadline = time.monotonic() + DOUBT_LIMIT_S
        is_sure = False
        while not is_sure and time.monotonic() < deadline:
            is_sure = True
            for _ in range(self._asked_in_doubt()):
                answer = self.ask(q.Follow(number=0, job=job), q.JobIs)
                if answer.view is not None:
                    return answer.view
                is_sure &= answer.is_sure
                self._go_round()
        raise JobUnknown(f"no job {job!r} is known; {_WHY_UNKNOWN}")

    def follow(self, job: str) -> Iterator[q.JobView | Moved | None]:
        """Yield each new state of a job until it ends, `Moved` on a change of peer, and `None` when idle.

        Raises:
            JobUnknown: nobody knows it.
            NoPeerReached: no peer answers any more.
        """
        question = self._numbered(q.Follow(number=0, job=job, lease_s=4 * RENEW_S))
        self._followed = question.number
        self._missed = ()
        self._failed = {}
        following = Following(question, self._asked_in_doubt(), time.monotonic())
        if len(self._addresses) > 1:  # with a fallback at hand, the members can wait for the first renewal
            following.asked_members_at = time.monotonic() + RENEW_S - MEMBERS_EVERY_S
        while True:
            address = self._addresses[0]
            self._renew_lease(following, address)
            has_news = False
            for view in self._received_views(following):
                yield view
                if view.state.is_final:
                    return
                has_news = True
                following.silent_since = time.monotonic()  # the caller may have taken long
            is_disconnected = address in self._failed
            if not is_disconnected and address != self._addresses[0]:
                continue  # we have already turned to another peer
            if is_disconnected or time.monotonic() - following.silent_since >= SILENCE_S:
                yield from self._fail_over(following, address)
            elif not has_news:
                yield None

    def _renew_lease(self, following: Following, address: str) -> None:
        """Repeat the request if that is due."""
        now = time.monotonic()
        if now - following.renewed_at < RENEW_S:
            return
        self._send(address, following.question)
        following.renewed_at = now
        # Peers come and go during a long job, and all that we know may be replaced.
        if now - following.asked_members_at >= MEMBERS_EVERY_S:
            following.asked_members_at = now
            self._send(address, AskMembers(number=following.question.number))

    def _received_views(self, following: Following) -> Iterator[q.JobView]:
        """Wait briefly and yield the states that arrive. Leave a peer that does not know the job."""
        messages = self._missed or self._arrived(RENEW_S / 4)
        self._missed = ()
        for message in messages:
            if getattr(message, "number", None) != following.question.number:
                continue
            following.answered(time.monotonic())
            if isinstance(message, MembersAre):
                self._learn_all(message)
            elif isinstance(message, q.JobIs):
                self._failed = {}
                if message.view is None:
                    following.denied(time.monotonic(), is_sure=message.is_sure)
                    if following.denials_left <= 0:
                        raise JobUnknown(f"no job {following.question.job!r} is known; {_WHY_UNKNOWN}")
                    self._go_round()
                    following.renew_at_once()
                    return
                yield message.view

    def _fail_over(self, following: Following, address: str) -> Iterator[Moved]:
        """Leave a silent or disconnected peer, and yield the move. If all have failed, pause or give up."""
        is_down = address in self._failed and not isinstance(self._failed[address], Timeout)
        patience_s = SILENCE_S if is_down else PATIENCE_S
        try:
            moved = self._moved(address)
        except NoPeerReached:
            now = time.monotonic()
            has_timed_out = -inf < self.contact.until <= now
            if has_timed_out or now - following.answered_at >= patience_s:
                raise
            # All failed at once: give a restarting ring as much time as a silent peer.
            self._failed = {}
            self._let_pass(RETRY_S)
        else:
            yield moved
            if not self._failed:  # after an outage, in which the peers may have restarted
                following.reset_denials(self._asked_in_doubt(), time.monotonic())
        following.silent_since = time.monotonic()
        following.renew_at_once()

    def cancel(self, job: str) -> q.JobView | None:
        """Cancel a job; return its state afterwards, or None if no leader was reached."""
        view = self.view(job)
        if view.state.is_final:
            return view
        more_s = CANCEL_WAIT_S - self._timeout_s
        return self.ask(q.CancelJob(number=0, job=job), q.Cancelled, more_s=more_s).view

    def release(
        self,
        job: str,
        *,
        is_spare: bool = False,
        is_forced: bool = False,
        gives_up_output: bool = False,
        stays: bool = False,
    ) -> None:
        """Let the peers forget an ended job: now, or if `is_spare`, when they need the room.

        A job with kept steps stays, unless `is_forced`. So does one whose ring output is not written, unless
        `gives_up_output`. With `is_spare` and `stays`, the result is merely marked as fetched.
        """
        request = q.CancelJob(
            number=0,
            job=job,
            releases=True,
            is_spare=is_spare,
            is_forced=is_forced,
            gives_up_output=gives_up_output,
            stays=stays,
        )
        self._ask_one(self._addresses[0], request, q.Cancelled)  # once: no result should wait for this

    def parts(self, job: str) -> list[q.PartRow]:
        """Return the parts of a job's result, in order.

        Raises:
            ResultGone: the job has no result.
            JobUnknown: its time to live has ended meanwhile.
            NoPeerReached: it is there, and no peer says where.
        """
        rows: list[q.PartRow] = []
        deadline = time.monotonic() + PARTS_LIMIT_S
        pause_s = RETRY_S
        while True:
            answer = self.ask(q.AskParts(number=0, job=job, first=len(rows)), q.PartsAre)
            if answer.total < 0:
                view = self.view(job)
                if view.state.is_final and view.state is not JobStatus.COMMITTED:
                    raise ResultGone(f"job {job[:12]} has no result: its state is {view.state}")
                # The result exists, but the peer that knows its holders is busy, dead or being elected.
                if time.monotonic() >= deadline:
                    raise NoPeerReached(
                        f"no peer knows where the parts of job {job[:12]} are; "
                        f"'ringreduce result {job}' asks again"
                    )
                self._let_pass(pause_s)
                pause_s = min(1.0, 2 * pause_s)
                continue
            rows += answer.rows
            if len(rows) >= answer.total:
                return rows
            if not answer.rows:
                raise ResultGone(f"job {job[:12]}: some of its parts are lost")

    def _asked_in_doubt(self) -> int:
        """How many peers to ask before a job counts as unknown; a newly started peer knows no jobs."""
        return max(1, min(len(self._addresses), ASKED_IN_DOUBT))

    def _learn_all(self, answer: MembersAre) -> None:
        self._members = time.monotonic(), answer.members
        present = [member.address for member in answer.members if member.status.in_ring]
        if len({*self._addresses, *present}) > MAX_PEERS:  # make room: drop those that have left the ring
            self._addresses[1:] = [address for address in self._addresses[1:] if address in present]
        for address in present:
            self._learn(address)


def close_task_folder(folder: TaskFolder | None) -> None:
    """Remove the parts that a job has uploaded and nobody has published, if this machine may."""
    if folder is not None:
        from mapreduce.records.outputs.staging import Staging
        from mapreduce.records.outputs.task_folders import close

        close(Staging.of(folder.url, folder.token))


def is_id_prefix(text: str) -> bool:
    """Return whether a job's id can begin so."""
    return len(text) <= FULL_ID_CHARS and set(text) <= set("0123456789abcdef")


def matching_id(prefix: str, jobs: Sequence[str]) -> str:
    """Return the one id that begins with a prefix, or raise `JobUnknown`."""
    try:
        return unique_prefix(prefix, jobs)
    except ValueError as error:
        raise JobUnknown(str(error)) from None


def progress_line(view: q.JobView) -> str:
    """Return a job's progress as one line: the stage that runs, and how many there are."""
    if view.state.is_final:
        return f"{view.state}"
    if (number := running_stage(view)) is None:
        return "finishing"
    stage = view.stages[number]
    total = "?" if stage.total < 0 else f"{stage.total}"
    status = f" [{view.task_status}]" if view.task_status else ""
    return f"{stage.name}: {stage.done}/{total} tasks (stage {number + 1} of {len(view.stages)}){status}"


def _failure_of(view: q.JobView) -> JobError:
    """Return the exception that the embedded engine would raise for a job that ended without a result."""
    assert view.failure is not None, "a job that failed says why"
    if view.state is JobStatus.CANCELLED:
        return JobError(f"job {view.job[:12]} was {view.failure.message}")
    from mapreduce.reports.report.tracebacks import with_source_lines

    details = with_source_lines(view.failure.details)
    return error_named(view.failure.kind, named(view.failure.message), details).because(view.failure.cause)
