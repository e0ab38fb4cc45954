"""Fetches what a job's workers print and log from the peers, and passes each entry on once.

A peer numbers a job's entries (`p2p.tasks.job_logs`), and the client asks for those after the last that it
has. So a lost, late or repeated answer does no harm. `poll` waits for no answer, so that a slow or silent
peer delays nothing else.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from mapreduce.system.excerpts import LEFT_OUT
from mapreduce.system.warning_lines import warn
from membership.view import Member
from p2p.client.job_client import JobClient
from p2p.messages.jobs import AskLogs, LogEntry, LogsAre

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
