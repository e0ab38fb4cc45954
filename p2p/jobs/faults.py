"""Keeps a peer running when its work for a job raises an unexpected exception: only the job fails.

Theory
------
User code supplies arbitrary values. A value that breaks one peer's loop would also break the peer that takes
the job over. So an unexpected exception ends its job, not the peer:

=============================  =======================================================================
where it came up               what happens
=============================  =======================================================================
at a peer that knows the       it proposes the failure to the job's register, once a second until the
job's group (its leader, too)  job has ended, and tells all peers; a leader here steps down
elsewhere (a worker)           it asks the job's leader, which does the same
in a change to the register    the record stays as it is; then as above
=============================  =======================================================================

A job's *group* is its keepers, which agree on its record through a *register*. The failure is as durable as
any other record, so no later leader resumes the job, and a restarted peer finds it ended. Half-finished local
state is left alone and dropped with the job. Until then it may raise again, which is not logged a second
time.

*A client request* that raises ends nothing. It is logged, and a submission is refused.

*Some errors stop the peer,* because they need an operator: host errors (disk full, out of memory), errors in
the peer's own files, and exceptions outside the work for one job. So does an exception inside
`membership.consensus.registers`, which may have cast a vote that will now never be saved to disk. A job whose
record this release cannot read is left to the peers that can.
"""

from __future__ import annotations

import errno
import re
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from types import TracebackType
from typing import Any, Final

from mapreduce.engines.protocol.change_kinds import Fail
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.engines.protocol.report_limits import plain
from membership.bounds import NodeId
from membership.consensus.register import Record
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.errors import MalformedFrame, NewerFormat, PeerError
from p2p.jobs.leading import JobLeading
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.reasons import SubmitReason
from p2p.transport.interface import Connection

AGAIN_S: Final = 1.0
PAUSE_S: Final = 0.05
MAX_TRIES: Final = 600
MAX_LOGGED_LINES: Final = 60
MAX_REASON_CHARS: Final = 1_000

REGISTERS: Final = "membership.consensus.registers"
# OS errors caused by a job's names or numbers. All others are host errors.
_OF_VALUES = (errno.ENAMETOOLONG, errno.EINVAL, errno.EILSEQ)
# Peers that can read the data continue the job.
_NOT_UNDERSTOOD = (MalformedFrame, NewerFormat)
_JOB = re.compile(r"[0-9a-f]{32}")
# The attributes of effects, messages and state machines that lead to a job's id.
_NAMING = ("job", "key", "_job", "_key", "message", "event", "setup", "task", "group", "record")


@dataclass(slots=True)
class _Failing:
    """A job that must fail, with the reason and the reporting peer. `again_at` is in seconds."""

    reason: str
    node: NodeId
    again_at: float
    tries: int = 0


@dataclass(eq=False, repr=False)
class JobFaults(JobPart):
    """What one peer does about such exceptions.

    Args:
        registers: Failures are written there.
        lifetimes: It knows which jobs are over.
        tell_fate: It tells a peer what became of a job.

    Attributes:
        count: This many jobs and client requests have failed with such an exception.
        paused_until: A state machine that has raised waits until this time. It would otherwise be due in
            every turn of the loop.
    """

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _leading: JobLeading
    _lifetimes: JobLifetimes
    tell_fate: Callable[[str, NodeId, float], None]

    def __post_init__(self) -> None:
        self.count = 0
        self.paused_until = -inf
        self._failing: dict[str, _Failing] = {}

    def caught(self, error: Exception, subject: object, now: float) -> None:
        """Take an exception that came up in the work for a job.

        Args:
            subject: It is the job's id, or one of its messages, effects or events. With None, the traceback
                is used.

        Raises:
            Exception: `error` itself, if no job caused it.
        """
        job = job_of(subject) or _job_at(error.__traceback__)
        if not job or _is_the_machines(error):
            raise error
        self.paused_until = now + PAUSE_S
        if job in self._failing:
            return
        reason = _told(error)
        if isinstance(error, _NOT_UNDERSTOOD):
            self._failing[job] = _Failing(reason, self._context.me, inf)
            self._context.warn(f"job {job[:12]}: this peer takes no part in it: {reason}")
            return
        self._failing[job] = _Failing(reason, self._context.me, now)
        self._log(f"job {job[:12]} fails, as this peer cannot work for it: {reason}", error)

    def end(self, job: str, reason: str, node: NodeId, now: float) -> None:
        """Fail a job that this peer leads, because its work has raised an exception on the peer `node`."""
        self._failing.setdefault(job, _Failing(reason, node, now))

    def question_failed(self, error: Exception, question: object, client: Connection) -> None:
        """Take an exception that came up while a client was answered.

        Raises:
            Exception: `error` itself, if it is a host error.
        """
        if _is_the_machines(error):
            raise error
        self._log(f"cannot answer {type(question).__name__}: {_told(error)}", error)
        if isinstance(question, q.Submit):
            text = f"the peer cannot take the job, which is a bug in ringreduce: {_told(error)}"
            self._context.answer(
                client, q.Submitted(number=question.number, job="", reason=SubmitReason.CODE, text=text)
            )

    def _log(self, summary: str, error: Exception) -> None:
        self.count += 1
        self._context.warn(summary)
        for line in "".join(traceback.format_exception(error)).splitlines()[-MAX_LOGGED_LINES:]:
            self._context.warn(line)

    def forget_job(self, job: str) -> None:
        """Cancel the job's pending failure."""
        self._failing.pop(job, None)

    def tick(self, now: float) -> None:
        """Propose the pending failures."""
        for job, failing in list(self._failing.items()):
            if self._lifetimes.is_over(job) or self._table.is_gone(job):
                del self._failing[job]
                self._tell(job, now)
            elif failing.again_at <= now:
                failing.again_at = now + AGAIN_S if failing.tries < MAX_TRIES else inf
                failing.tries += 1
                self._end(job, failing, now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min(failing.again_at for failing in self._failing.values()) if self._failing else inf

    def _end(self, job: str, failing: _Failing, now: float) -> None:
        node = failing.node
        reason = failing.reason
        message = f"peer {node} cannot work for this job, which is a bug in ringreduce: {reason}"
        failure = Failure(kind="JobError", message=message, node=node)
        # The full record may be too large or not encodable, so retries omit its stages, counters and log.
        fail = Fail(failure=failure, at_s=self._context.clock.at(now), is_bare=failing.tries > 1)

        def change(record: Record) -> bytes:
            try:
                return self._table.packed(changed(self._table.record_in(record), [fail]))
            except (*_NOT_UNDERSTOOD, ValueError):
                return record.payload

        if self._registers.job_group(job) is not None:
            self._leading.give_up(job)
            if self._registers.propose(job, change, now) is not None:
                return
        heard = self._table.heard.get(job)
        if heard is not None:
            self._context.send(heard.leader, iq.EndJob(number=0, job=job, by=f"peer {node}", reason=reason))

    def _tell(self, job: str, now: float) -> None:
        """Announce the job's end to all peers, since it has no leader to do so."""
        self._leading.give_up(job)
        self._registers.resign(JOB_KEY + job, now)
        for node in sorted(self._context.member_ids()):
            self.tell_fate(job, node, now)


def _told(error: Exception) -> str:
    """Return an exception in one line."""
    return plain(f"{type(error).__name__}: {error}", MAX_REASON_CHARS).replace("\n", " ")


def job_of(subject: object) -> str:
    """Return the job that an effect, a message, an event or a state machine is for, or ""."""
    for _ in range(len(_NAMING)):  # the nesting is shallower than this bound
        if isinstance(subject, str):
            name = subject.removeprefix(JOB_KEY).removeprefix(LOCK_KEY)
            return name if _JOB.fullmatch(name) else ""
        subject = next((held for name in _NAMING if (held := getattr(subject, name, None)) is not None), None)
    return ""


def _job_at(frames: TracebackType | None) -> str:
    """Return the job whose state machine, or whose turn in a loop over all jobs, an exception comes from."""
    found = ""
    for frame, _ in traceback.walk_tb(frames):
        here: dict[str, Any] = frame.f_locals
        found = next(
            (job for name in ("self", "job", "known", "key", "run") if (job := job_of(here.get(name)))), found
        )
    return found


def _is_the_machines(error: Exception) -> bool:
    """Whether the peer has to stop: going on would not be safe, or would fail with every job."""
    if isinstance(error, OSError):
        return error.errno not in _OF_VALUES
    if isinstance(error, PeerError | MemoryError):
        return True
    frames = traceback.walk_tb(error.__traceback__)
    return any(frame.f_globals.get("__name__") == REGISTERS for frame, _ in frames)
