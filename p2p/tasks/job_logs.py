"""Holds in memory the beginning and the end of what each job has printed on this peer.

It is stored twice: as an excerpt that fits into one answer, and as rows that name their attempts, for clients
that filter.  Beyond `MAX_LOGS` jobs, the log that has been idle longest is evicted.
A log outlives its job, so that it can be read when the job has failed.

Log records count as printed text there, since the script may be gone. A client that waits for the job reads
*entries* instead: texts and whole records, in their order. Beyond `MAX_ENTRIES_BYTES` for all jobs, the
oldest go, and the client sees the gap in their serials. A job whose log was evicted gets one with a new id.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, count, islice

from msgspec.structs import replace

from mapreduce.engines.protocol.effects import RunTask
from mapreduce.packing.user_code.inherited.log_records import as_text
from mapreduce.plan import task_name
from mapreduce.system.excerpts import Excerpt
from mapreduce.tasks.parent.child_output import Logged, Printed
from membership.bounds import NodeId
from p2p.messages.jobs import MAX_LOG_BYTES, MAX_LOG_RECORD_BYTES, AskLogs, LogEntry, LogsAre
from p2p.messages.traces import OutputRow

MAX_LOGS = 64
MAX_ENTRIES_BYTES = 32 << 20
# Rows and entries weigh their bytes and `ROW_BYTES`.
FIRST_ROWS_BYTES = 128 << 10
LAST_ROWS_BYTES = 896 << 10
ANSWER_BYTES = 256 << 10
ROW_BYTES = 200
MAX_ROW_CHARS = 16 << 10


@dataclass(slots=True)
class _Text:
    head: list[bytes] = field(default_factory=list)
    # A quarter is left for notices.
    excerpt: Excerpt = field(default_factory=lambda: Excerpt(MAX_LOG_BYTES // 4, MAX_LOG_BYTES // 2))

    def add(self, text: str) -> None:
        lines = self.excerpt.add(text.encode() + b"\n")
        if lines is not None:
            self.head.append(lines)

    def shown(self) -> str:
        rest = self.excerpt.rest()
        pieces = self.head if rest is None else [*self.head, rest]
        return b"\n".join(pieces).decode(errors="replace")


@dataclass(slots=True)
class _Log:
    id: int
    everything: _Text = field(default_factory=_Text)
    entries: deque[LogEntry] = field(default_factory=deque)
    dropped_entries: int = 0
    first_rows: list[OutputRow] = field(default_factory=list)
    last_rows: deque[OutputRow] = field(default_factory=deque)
    rows_bytes: int = 0
    serial: int = 0

    def add_text(self, text: str, run: RunTask | None) -> None:
        self.everything.add(text)
        for piece in _pieces(text, MAX_ROW_CHARS):
            self._add_row(piece, run)

    def _add_row(self, text: str, run: RunTask | None) -> None:
        self.serial += 1
        row = OutputRow(serial=self.serial, text=text)
        if run is not None:
            step = run.setup.step_name
            task = task_name(run.setup.kind, run.task)
            row = replace(row, step=step, task=task, attempt=run.number, attempt_id=run.attempt)
        (self.first_rows if self.rows_bytes < FIRST_ROWS_BYTES else self.last_rows).append(row)
        self.rows_bytes += _weight(row)
        while self.rows_bytes > FIRST_ROWS_BYTES + LAST_ROWS_BYTES:
            self.rows_bytes -= _weight(self.last_rows.popleft())


class JobLogs:
    """The logs of all jobs here."""

    def __init__(self) -> None:
        self._logs: OrderedDict[str, _Log] = OrderedDict()
        self._log_ids = count(1)
        self._entries_bytes = 0

    def take(self, job: str, event: Printed | Logged, run: RunTask | None = None) -> None:
        """Append what an attempt printed or logged."""
        if isinstance(event, Printed):
            self.add(job, event.text, run)
        elif len(event.record) <= MAX_LOG_RECORD_BYTES:
            self._add_record(job, event.record, run)

    def add(self, job: str, text: str, run: RunTask | None = None) -> None:
        """Append what an attempt printed: whole lines, without the last line's break."""
        log = self._recent_log(job)
        log.add_text(text, run)
        for piece in _pieces(text, MAX_LOG_BYTES):
            self._add_entry(log, LogEntry(text=piece, attempt_id=0 if run is None else run.attempt))

    def _add_record(self, job: str, record: bytes, run: RunTask | None) -> None:
        text = as_text(record)
        if not text:
            return
        log = self._recent_log(job)
        log.add_text(text, run)
        self._add_entry(log, LogEntry(record=record, attempt_id=0 if run is None else run.attempt))

    def _add_entry(self, log: _Log, entry: LogEntry) -> None:
        log.entries.append(entry)
        self._entries_bytes += _entry_weight(entry)
        while self._entries_bytes > MAX_ENTRIES_BYTES:
            oldest = next(other for other in self._logs.values() if other.entries)
            self._entries_bytes -= _entry_weight(oldest.entries.popleft())
            oldest.dropped_entries += 1

    def _recent_log(self, job: str) -> _Log:
        if job not in self._logs:
            self._logs[job] = _Log(id=next(self._log_ids))
        self._logs.move_to_end(job)
        if len(self._logs) > MAX_LOGS:
            _, evicted = self._logs.popitem(last=False)
            self._entries_bytes -= sum(map(_entry_weight, evicted.entries))
        return self._logs[job]

    def text(self, job: str) -> str:
        """Return what was printed and logged for a job."""
        log = self._logs.get(job)
        return "" if log is None else log.everything.shown()

    def answer(self, question: AskLogs, node: NodeId) -> LogsAre:
        """Return a job's text, or as many of the requested entries as fit into an answer."""
        log = self._logs.get(question.job)
        if log is None or question.after is None:
            return LogsAre(number=question.number, node=node, text=self.text(question.job))
        after = question.after if question.log_id == log.id else 0
        start = min(max(0, after - log.dropped_entries), len(log.entries))
        entries: list[LogEntry] = []
        size_bytes = 0
        for entry in islice(log.entries, start, None):
            size_bytes += _entry_weight(entry)
            if entries and size_bytes > ANSWER_BYTES:
                break
            entries.append(entry)
        return LogsAre(
            number=question.number,
            node=node,
            text="",
            entries=tuple(entries),
            log_id=log.id,
            first_serial=log.dropped_entries + start + 1,
            has_more=start + len(entries) < len(log.entries),
        )

    def rows(self, job: str, after: int) -> tuple[list[OutputRow], bool]:
        """Return the rows after a serial, as many as fit into an answer, and whether there are more."""
        log = self._logs.get(job)
        if log is None or log.serial <= after:
            return [], False
        found: list[OutputRow] = []
        size_bytes = 0
        for row in chain(log.first_rows, log.last_rows):
            if size_bytes >= ANSWER_BYTES:
                return found, True
            if row.serial > after:
                found.append(row)
                size_bytes += _weight(row)
        return found, False


def _weight(row: OutputRow) -> int:
    return ROW_BYTES + len(row.text.encode())


def _entry_weight(entry: LogEntry) -> int:
    return ROW_BYTES + len(entry.text.encode()) + len(entry.record)


def _pieces(text: str, max_chars: int) -> Iterator[str]:
    """Cut a text between lines; a line that is longer than a piece is wrapped."""
    start = 0
    while len(text) - start > max_chars:
        end = text.rfind("\n", start, start + max_chars + 1)
        yield text[start : end if end >= 0 else start + max_chars]
        start = end + 1 if end >= 0 else start + max_chars
    yield text[start:]
