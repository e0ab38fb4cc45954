"""Tells a user what a job does while a script or a command waits for it: its troubles, and its tasks' output.

The jobs of one session meet the same trouble at once, such as a lost peer. Only the first of them tells it.
"""

from __future__ import annotations

import re
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from weakref import WeakKeyDictionary

from mapreduce.reports.report.progress import Progress
from mapreduce.system.excerpts import LEFT_OUT
from mapreduce.system.peer_names import named
from mapreduce.system.warning_lines import PREFIX, warn
from membership.view import Member
from p2p.client.contact import Contact
from p2p.client.host_names import hear_of_absent
from p2p.client.job_client import JobClient
from p2p.client.jobs import JobEvent, JobHandle
from p2p.client.shortfall import job_warnings
from p2p.errors import PeerError
from p2p.messages.jobs import AskLogs, JobView, LogEntry, LogsAre
from p2p.reasons import Condition

TROUBLES = frozenset(
    {"again", "healed", "leader", "lost", "moved", "quorum", "restarted", "slots", "waiting", "warning"}
)
REPEAT_AFTER_S = 60.0
QUEUED_FOR_S = 5.0  # an executor's jobs queue briefly behind each other all the time
MAX_REMEMBERED = 1_024

# For each line, the job that has told it last, and when.
_told: WeakKeyDictionary[Contact, dict[str, tuple[str, float]]] = WeakKeyDictionary()
_told_lock = threading.Lock()


class Follower:
    """Shows one job.

    Args:
        tell: It takes a line for each event of the `kinds`.
    """

    def __init__(
        self,
        handle: JobHandle,
        tell: Callable[[str], object],
        *,
        on_progress: Callable[[Progress], object] | None = None,
        kinds: Collection[str] = TROUBLES,
    ) -> None:
        self._job = handle.id
        self._client = handle.client
        self._known_warnings = handle.warnings
        self._tell = tell
        self._on_progress = on_progress
        self._kinds = kinds
        self._had_leader = False
        self._has_told_of_wait = False
        self._last_move = ""
        self._shortfall_lines: list[str] = []
        self._queued_line = ""
        self._queued_at = inf
        self._logs: WorkerLogs | None = None
        handle.on_tick = self._tick

    def follow_output(self, on_output: Callable[[LogEntry], object]) -> None:
        """Pass on what tasks print and log, from its beginning. A second call does nothing."""
        if self._logs is None:
            self._logs = WorkerLogs(self._client, self._job, on_output, time.monotonic())

    def show(self, event: JobEvent) -> None:
        """Show one of the handle's events, if it is worth it."""
        view = event.view
        if view is not None and view.shortfall is not None:
            hear_of_absent(view.shortfall.absent, self._client.contact.members)
        if event.kind in self._kinds:
            self._tell_of(event)
        if view is not None and event.kind == "progress" and "waiting" in self._kinds:
            self._tell_of_shortfall(view)
        if self._on_progress is not None and event.kind in ("progress", "waiting"):
            progress = event.progress
            if progress is not None:
                self._on_progress(progress)

    def catch_up(self) -> None:
        """Show the output so far."""
        if self._logs is not None:
            with suppress(PeerError):
                self._logs.catch_up()

    def finish(self) -> None:
        """Show the remaining output of a job that has ended."""
        if self._logs is not None:
            with suppress(PeerError):  # the result matters more than the logs
                self._logs.finish()
            self._logs = None

    def _tick(self, now: float) -> None:
        if now - self._queued_at >= QUEUED_FOR_S:
            self._queued_at = inf
            self._has_told_of_wait |= self._tell_once(self._queued_line, within_s=inf)
        if self._logs is not None:
            self._logs.poll(now)

    def _tell_of(self, event: JobEvent) -> None:
        if event.kind == "failed" and not event.node:  # of the whole job, whose error has the same text
            return
        line = f"{event.node} {event.text}".strip()
        if event.kind == "leader" and not self._had_leader:
            self._had_leader = True  # only a change of leader is news
        elif event.kind == "moved":
            if line != self._last_move:  # a search for the job passes the silent peer again
                self._tell_once(line)
            self._last_move = line
        elif event.kind == "warning":
            if event.text not in self._known_warnings:
                self._tell_once(PREFIX + line)
        elif event.kind == "waiting" and event.view is not None:
            self._tell_of_wait(line, event.view)
        else:
            self._tell_once(line)

    def _tell_of_wait(self, line: str, view: JobView) -> None:
        self._queued_at = inf
        if view.waiting_for and view.condition is Condition.QUEUED:
            self._queued_line = line
            self._queued_at = time.monotonic()
        elif view.waiting_for:
            self._has_told_of_wait |= self._tell_once(line)
        elif self._has_told_of_wait and view.failure is None:
            self._has_told_of_wait = False
            self._tell(line)

    def _tell_of_shortfall(self, view: JobView) -> None:
        lines = [] if view.state.is_final else job_warnings(view)
        for line in lines:
            if line not in self._shortfall_lines:
                self._tell_once(line)
        self._shortfall_lines = lines or self._shortfall_lines  # a job may stall often in one absence

    def _tell_once(self, line: str, within_s: float = REPEAT_AFTER_S) -> bool:
        """Tell a line unless another job has just done so. Return whether it was told."""
        now = time.monotonic()
        subject = re.sub(f"{self._job[:8]}[0-9a-f]*", "", line)
        with _told_lock:
            told = _told.setdefault(self._client.contact, {})
            teller, told_at = told.get(subject, (self._job, now))
            if teller != self._job and now - told_at < within_s:
                return False
            if len(told) >= MAX_REMEMBERED:
                told.clear()
            told[subject] = self._job, now
        self._tell(named(line))
        return True


# -- worker logs ----------------------------------------------------------------------------------------
#
# Fetches what a job's workers print and log from the peers, and passes each entry on once.
#
# A peer numbers a job's entries (`p2p.tasks.job_logs`), and the client asks for those after the last that it
# has. So a lost, late or repeated answer does no harm. `poll` waits for no answer, so that a slow or silent
# peer delays nothing else.

POLL_EVERY_S = 0.75
ASK_AGAIN_S = 5.0
# While the job runs, neither a silent peer nor a flood of entries may hold its results back.
PATIENCE_S = 0.1
PAGES_WHILE_RUNNING = 16
PAGES_AT_THE_END = 1_024  # more than a peer keeps


@dataclass(slots=True)
class _Cursor:
    """How far one peer's log has been read."""

    log_id: int = 0
    serial: int = 0
    awaited: int = -1  # the number of the last question that `poll` sent
    due_at: float = -inf


class WorkerLogs:
    """What one client has read of one job's logs.

    Args:
        show: It is called with each entry. A gap is an entry whose text begins with `LEFT_OUT`.
    """

    def __init__(self, client: JobClient, job: str, show: Callable[[LogEntry], object], now: float) -> None:
        self._client = client
        self._job = job
        self._show = show
        self._first_poll_at = now + POLL_EVERY_S  # a short job is asked only at its end
        self._cursors: defaultdict[tuple[str, int], _Cursor] = defaultdict(_Cursor)

    def poll(self, now: float) -> None:
        """Show what has arrived, and ask the peers that are due."""
        if now < self._first_poll_at:
            return
        answers = self._client.arrived_logs()
        for member in self._client.known_members():
            cursor = self._cursor(member)
            answer = answers.get(cursor.awaited)
            if answer is not None:
                has_more = self._take(member, answer)
                cursor.due_at = now if has_more else now + POLL_EVERY_S
            if member.status.in_ring and now >= cursor.due_at:
                cursor.awaited = self._client.request_logs(member.address, self._question(member))
                cursor.due_at = now + ASK_AGAIN_S

    def catch_up(self) -> None:
        """Wait briefly for what the peers have by now."""
        self._fetch(PAGES_WHILE_RUNNING, lambda _answer: PATIENCE_S)

    def finish(self) -> None:
        """Show the rest, when the job has ended."""
        self._fetch(PAGES_AT_THE_END, None)

    def _fetch(self, max_pages: int, patience_s: Callable[[LogsAre], float] | None) -> None:
        members = [member for member in self._client.members() if member.status.in_ring]
        for _ in range(max_pages):
            questions = [(member.address, self._question(member)) for member in members]
            answers = self._client.gather(questions, LogsAre, patience_s)
            unfinished = []
            for member, answer in zip(members, answers, strict=True):
                if answer is not None and self._take(member, answer):
                    unfinished.append(member)
            members = unfinished
            if not members:
                break

    def _cursor(self, member: Member) -> _Cursor:
        return self._cursors[member.id, member.session]  # a restarted peer counts from 1 again

    def _question(self, member: Member) -> AskLogs:
        cursor = self._cursor(member)
        return AskLogs(number=0, job=self._job, after=cursor.serial, log_id=cursor.log_id)

    def _take(self, member: Member, answer: LogsAre) -> bool:
        """Show an answer's new entries, and return whether the peer has more."""
        cursor = self._cursor(member)
        is_stranger = answer.node != member.id  # a new peer may have a dead one's address
        if is_stranger or answer.log_id < cursor.log_id:
            return False
        if answer.log_id > cursor.log_id:
            cursor.log_id = answer.log_id
            cursor.serial = 0
        missed = answer.first_serial - cursor.serial - 1
        if missed > 0:
            cursor.serial += missed
            warn(f"peer {member.id} had no room for all that tasks printed and logged", kind="full log")
            self._show(LogEntry(text=f"{LEFT_OUT}{missed:,} texts or log records are left out here)"))
        for serial, entry in enumerate(answer.entries, answer.first_serial):
            if serial > cursor.serial:
                cursor.serial = serial
                self._show(entry)
        return answer.has_more
