"""A client's questions about jobs: list, follow, cancel, and locate the parts of a result.

Theory
------
A client talks to one peer at a time and keeps others as fallbacks: those it was given and those it has
learnt. It repeats its requests, which is safe: one nonce means one job, and a `Follow` renews its lease.
Every reply thus shows that the peer is alive, and after `SILENCE_S` without one the client switches to the
next peer. It reports the switch in one line. Nothing else changes, because any peer can answer for any job.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

from mapreduce.protocol.outcome import JobStatus
from mapreduce.specs.spec import unique_prefix
from p2p.client.connection import PATIENCE_S, RENEW_S, RETRY_S, SILENCE_S, Moved, Timeout
from p2p.client.results import PartClient, ResultGone
from p2p.client.submit_protocol import (
    InputsNotThere,
    PerhapsSubmitted,
    SubmissionRefused,
    SubmittingClient,
)
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import jobs as q
from p2p.messages.questions import AskMembers, MembersAre

__all__ = [
    "InputsNotThere",
    "JobClient",
    "JobUnknown",
    "Moved",
    "PerhapsSubmitted",
    "ResultGone",
    "SubmissionRefused",
]

CANCEL_WAIT_S = 10.0
ID_CHARS = 32
ASKED_IN_DOUBT = 3
PARTS_LIMIT_S = 60.0
DOUBT_LIMIT_S = 10.0


class JobUnknown(PeerError):
    """No peer knows a job of that id."""


class JobClient(SubmittingClient, PartClient):
    """A client that knows about jobs; see `Client` for its arguments."""

    topics = frozenset({"jobs"})

    # ---- asking --------------------------------------------------------------------------------------------

    def jobs(self, prefix: str = "") -> q.JobsAre:
        """Return the jobs that the swarm knows, youngest first."""
        return self.ask(q.AskJobs(number=0, prefix=prefix), q.JobsAre)

    def find(self, prefix: str) -> str:
        """Return the full id of a job.

        Raises:
            JobUnknown: the prefix fits no job, or several, or is too short.
        """
        if not all(character in "0123456789abcdef" for character in prefix) or len(prefix) > ID_CHARS:
            raise JobUnknown(f"{prefix!r} is not a job id: 'ringreduce jobs' lists them")
        if len(prefix) == ID_CHARS:
            return prefix  # whether it is known shows when it is asked for
        found: list[str] = []
        for _ in range(self._asked_in_doubt()):
            found = [row.job for row in self.jobs(prefix).jobs]
            if found:
                break
            self._go_round()
        try:
            return unique_prefix(prefix, found)
        except ValueError as error:
            raise JobUnknown(str(error)) from None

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
        raise JobUnknown(f"no job {job!r} is known")

    def follow(self, job: str) -> Iterator[q.JobView | Moved | None]:
        """Yield a job's state on each change until it ends, and `None` after a while without a change.

        Raises:
            JobUnknown: nobody knows it.
            NoPeerReached: no peer answers any more.
        """
        question = self._numbered(q.Follow(number=0, job=job, lease_s=4 * RENEW_S))
        self._failed = {}
        began_at = heard_at = answered_at = time.monotonic()
        said_at = 0.0
        knows_others = len(self._addresses) > 1
        doubts_left = self._asked_in_doubt()
        while True:
            address = self._addresses[0]
            now = time.monotonic()
            if now - said_at >= RENEW_S:
                self._send(address, question)
                said_at = now
                if not knows_others:
                    self._send(address, AskMembers(number=question.number))
            seen = False
            for message in self._arrived(RENEW_S / 4):
                if getattr(message, "number", None) != question.number:
                    continue
                heard_at = answered_at = time.monotonic()
                if isinstance(message, MembersAre):
                    knows_others = True
                    self._learn_all(message)
                elif isinstance(message, q.JobIs):
                    self._failed = {}
                    if message.view is None:
                        doubts_left -= message.is_sure or time.monotonic() - began_at >= DOUBT_LIMIT_S
                        if doubts_left <= 0:
                            raise JobUnknown(f"no job {job!r} is known")
                        self._go_round()
                        said_at = 0.0
                        break
                    yield message.view
                    seen = True
                    if message.view.state.is_final:
                        return
            is_left = address in self._failed  # its connection closed or was never established
            if not is_left and address != self._addresses[0]:
                continue
            if is_left or time.monotonic() - heard_at >= SILENCE_S:
                is_gone = is_left and not isinstance(self._failed[address], Timeout)
                patience_s = SILENCE_S if is_gone else PATIENCE_S
                try:
                    moved = self._moved(address)
                except NoPeerReached:
                    if time.monotonic() - answered_at >= patience_s:
                        raise
                    # All failed at once: give a restarting swarm as much time as a silent peer.
                    self._failed = {}
                    self._let_pass(RETRY_S)
                else:
                    yield moved
                heard_at, said_at = time.monotonic(), 0.0
            elif not seen:
                yield None

    def cancel(self, job: str) -> q.JobView | None:
        """Cancel a job; return its state afterwards, or None if no leader was reached."""
        view = self.view(job)
        if view.state.is_final:
            return view
        timeout_s, self._timeout_s = self._timeout_s, CANCEL_WAIT_S
        try:
            return self.ask(q.CancelJob(number=0, job=job), q.Cancelled).view
        finally:
            self._timeout_s = timeout_s

    def logs(self, job: str) -> list[q.LogsAre]:
        """Return what user code of a job has printed, peer by peer."""
        members = self.ask(AskMembers(number=0), MembersAre).members
        question = self._numbered(q.AskLogs(number=0, job=job))
        waiting = {member.id for member in members if member.status.in_ring}
        for member in members:
            if member.id in waiting:
                self._send(member.address, question)
        found: dict[str, q.LogsAre] = {}
        deadline = time.monotonic() + self._timeout_s
        while waiting and (left_s := deadline - time.monotonic()) > 0:
            for message in self._arrived(left_s):
                if isinstance(message, q.LogsAre) and message.number == question.number:
                    found[message.node] = message
                    waiting.discard(message.node)
        return [found[node] for node in sorted(found)]

    # ---- results -------------------------------------------------------------------------------------------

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
                    raise ResultGone(f"job {job[:12]} has no result: it has ended as {view.state}")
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

    # ---- peers ---------------------------------------------------------------------------------------------

    def _asked_in_doubt(self) -> int:
        """How many peers to ask before a job counts as unknown; a newly started peer knows no jobs."""
        return max(1, min(len(self._addresses), ASKED_IN_DOUBT))

    def _learn_all(self, answer: MembersAre) -> None:
        for member in answer.members:
            if member.status.in_ring:
                self._learn(member.address)
