"""A client's requests about jobs: submit, follow, locate the result, list and cancel.

Theory
------
A client talks to one peer at a time and keeps others as fallbacks: those it was given and those it has
learnt. It repeats its requests, which is safe: one nonce means one job, and a `Follow` renews its lease.
Every reply thus shows that the peer is alive, and after `SILENCE_S` without one the client switches to the
next peer. It reports the switch in one line. Nothing else changes, because any peer can answer for any job.

*A job is submitted at most once.* The client chooses its id first, so it can repeat the request to any peer:

============  ==========================================  ===============================================
state         what has been said                          if the client, or the peer it talks to, dies now
============  ==========================================  ===============================================
offered       `Submit` without a group: peers look        nothing has begun; what lies on peers is
              whether they can run the job                forgotten after a minute
chosen        `Submit` with the group that was named:     perhaps the job exists: whoever says the same to
              its first record is being written           another peer finds it, or begins it
queued        the answer says that a majority of the      the job goes on by itself (`p2p.jobs.admission`)
              group, R peers, has it on disk
============  ==========================================  ===============================================

So an error says either that the job was not submitted, or its id and the commands to come back with.

*The same id again.*  A second submission with the same id finds the job, as far as it is the same one but for
where its inputs lie; another job with that id is refused (`p2p.jobs.vetting`).

*A busy peer* is asked again, after pauses that grow.  One that says nothing for `SILENCE_S` is left for the
next, and tried again until nobody has answered for `PATIENCE_S`: silence may be load.  A refused
connection means that it is gone.  At most `AT_ONCE` threads of a process submit at a time; more would only
compete for the processor.
"""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from mapreduce.errors import JobDefinitionError, UsageError
from mapreduce.protocol.outcome import JobStatus
from mapreduce.specs.spec import job_id_of, unique_prefix
from p2p.client.connection import PATIENCE_S, RENEW_S, RETRY_S, SILENCE_S, Moved, Timeout
from p2p.client.results import PartClient, ResultGone
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import jobs as q
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.specs import spec_digest
from p2p.reasons import SubmitReason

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
FULL_ID_CHARS = 32
ASKED_IN_DOUBT = 3
PARTS_LIMIT_S = 60.0
DOUBT_LIMIT_S = 10.0
LONGEST_PAUSE_S = 2.0
SUBMIT_LIMIT_S = 3600.0
AT_ONCE = 8
_OF_ONE_PEER = (SubmitReason.QUORUM, SubmitReason.DISK)

_turns = threading.BoundedSemaphore(AT_ONCE)


class SubmissionRefused(PeerError):
    """The swarm will not run the job; the text says why and on which peer."""


class PerhapsSubmitted(NoPeerReached):
    """Nobody answers, and the job may have begun; `job` is its id."""

    def __init__(self, job: str, address: str, reason: str) -> None:
        super().__init__(
            f"job {job[:12]} may have been submitted: {reason}; "
            f"'ringreduce attach {job} --peer {address}' follows it, "
            f"and 'ringreduce submit --job-id {job} …' begins it if it does not exist"
        )
        self.job = job


class InputsNotThere(UsageError):
    """Some peer cannot read inputs that this machine can; `paths` are they."""

    def __init__(self, text: str, paths: tuple[str, ...]) -> None:
        super().__init__(text)
        self.paths = tuple(paths)


class JobUnknown(PeerError):
    """No peer knows a job of that id."""


class JobClient(PartClient):
    """A client for jobs; see `Client` for its arguments.

    Attributes:
        submitting: the id of a job that may have begun while this client still waits for the answer; else "".
        submitted: the id of the last job that has begun; else "".
    """

    topics = frozenset({"jobs"})
    submitting = ""
    submitted = ""

    # ---- submitting ----------------------------------------------------------------------------------------

    def submit(
        self,
        packed: bytes,
        nonce: str | None = None,
        on_move: Callable[[Moved], None] | None = None,
        job: str = "",
    ) -> q.Submitted:
        """Hand in a job; returns when it exists and will outlive the peer that took it.

        Args:
            packed: its spec, see `p2p.messages.specs.pack_spec`.
            nonce: what makes it another job than one with the same spec; default: a fresh one.
            on_move: told when another peer has to be asked.
            job: its id, 32 hexadecimal digits; default: made of the spec and the nonce.

        Raises:
            NoPeerReached: nobody answered, or no majority of the job's group did.
            PerhapsSubmitted: the same, and the job may exist.
            InputsNotThere: a peer cannot read an input.
            JobDefinitionError, SubmissionRefused: a peer cannot run it, or may not.
        """
        nonce = nonce or os.urandom(16).hex()
        question = q.Submit(number=0, nonce=nonce, spec=packed, upload="", job=job)
        with _turns:
            return self._submitted(packed, question, job or job_id_of(spec_digest(packed), nonce), on_move)

    def _submitted(
        self, packed: bytes, question: q.Submit, job: str, on_move: Callable[[Moved], None] | None
    ) -> q.Submitted:
        deadline = time.monotonic() + SUBMIT_LIMIT_S
        heard_at = began_at = time.monotonic()
        pause_s = RETRY_S
        warnings: list[str] = []
        uploaded_to = ""
        unable: list[str] = []
        self._failed = {}
        while True:
            address = self._addresses[0]
            try:
                if len(packed) > q.INLINE_SPEC_BYTES and uploaded_to != address:
                    question = self._uploaded(packed, question)
                    uploaded_to = address = self._addresses[0]  # who took it, if the first did not
                answer = self._until_submitted(question, deadline)
                if answer is None:
                    self._next(address, on_move, heard_at, has_answered=heard_at > began_at)
                    continue
            except NoPeerReached as error:
                if question.group:
                    raise PerhapsSubmitted(job, self._addresses[0], str(error)) from None
                raise NoPeerReached(f"not submitted: {error}") from None
            heard_at = time.monotonic()
            self._failed = {}
            if answer.reason == SubmitReason.UPLOAD and heard_at < deadline:
                uploaded_to = ""  # others' uploads have displaced ours
                continue
            if answer.reason == SubmitReason.BUSY and heard_at < deadline:
                self._go_round()
                self._let_pass(pause_s * random.uniform(0.5, 1.0))
                pause_s = min(LONGEST_PAUSE_S, 1.5 * pause_s)
                continue
            if answer.reason in _OF_ONE_PEER and address not in unable:
                # It may be cut off, alone or with a few; its disk is its own as well.
                unable.append(address)
                if len(unable) < len(self._addresses):
                    self._go_round()
                    continue
            warnings += [line for line in answer.warnings if line not in warnings]
            if answer.reason != SubmitReason.GROUP or question.group:
                break
            if question.job and answer.job != question.job:
                raise SubmissionRefused(
                    f"not submitted: peer {address} runs an earlier release, which chooses jobs' ids itself"
                )
            # Fixed from now on: with another group, another peer would begin the job a second time.
            question = replace(question, group=answer.group)
            self.submitting = job
        if question.job and not question.group and not answer.reason:
            warnings.append(f"job {job} already exists: it is not run again, even if its inputs have changed")
        answer = replace(answer, warnings=tuple(warnings))
        for peer in answer.peers:
            self._learn(peer)
        if answer.reason == SubmitReason.QUORUM and question.group:
            raise PerhapsSubmitted(job, self._addresses[0], answer.text)
        self.submitting = ""
        _check(answer)
        self.submitted = answer.job
        return answer

    def _until_submitted(self, question: q.Submit, deadline: float) -> q.Submitted | None:
        """Repeat a submission until it is decided; None if the peer falls silent."""
        question = self._numbered(question)
        address = self._addresses[0]
        heard_at = time.monotonic()
        said_at = 0.0
        while (now := time.monotonic()) - heard_at < SILENCE_S:
            if now > deadline:
                raise NoPeerReached("it was not decided in time; the peers are too busy")
            if now - said_at >= RENEW_S:
                self._send(address, question)
                said_at = now
            for message in self._arrived(RENEW_S):
                if getattr(message, "number", None) != question.number:
                    continue
                heard_at = time.monotonic()
                if isinstance(message, q.Submitted) and message.reason != SubmitReason.PENDING:
                    return message
            if address in self._failed:
                break
        return None

    def _uploaded(self, packed: bytes, question: q.Submit) -> q.Submit:
        name = os.urandom(16).hex()
        offset = 0
        while offset < len(packed):
            chunk = packed[offset : offset + q.CHUNK_BYTES]
            upload = q.Upload(number=0, upload=name, offset=offset, size_bytes=len(packed), data=chunk)
            answer = self.ask(upload, q.Uploaded)
            # Another peer than before has nothing of it: it is sent from the beginning.
            offset = answer.received
        return replace(question, spec=b"", upload=name)

    def _next(
        self, address: str, on_move: Callable[[Moved], None] | None, heard_at: float, *, has_answered: bool
    ) -> None:
        """Leave a peer for the next, or for itself if there is no other and it may only be slow.

        Raises:
            NoPeerReached: nobody is there, or has answered for too long.
        """
        is_silent = address not in self._failed or isinstance(self._failed[address], Timeout)
        try:
            moved = self._moved(address)
        except NoPeerReached:
            patience_s = PATIENCE_S if is_silent else SILENCE_S if has_answered else 0.0
            if time.monotonic() - heard_at >= patience_s:
                raise
            self._failed = {}
            self._let_pass(RETRY_S)
        else:
            if on_move is not None:
                on_move(moved)

    # ---- asking --------------------------------------------------------------------------------------------

    def jobs(self, prefix: str = "") -> q.JobsAre:
        """Return the jobs that the swarm knows, youngest first."""
        return self.ask(q.AskJobs(number=0, prefix=prefix), q.JobsAre)

    def find(self, prefix: str) -> str:
        """Return the full id of a job.

        Raises:
            JobUnknown: the prefix fits no job, or several, or is too short.
        """
        if not all(character in "0123456789abcdef" for character in prefix) or len(prefix) > FULL_ID_CHARS:
            raise JobUnknown(f"{prefix!r} is not a job id: 'ringreduce jobs' lists them")
        if len(prefix) == FULL_ID_CHARS:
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


def _check(answer: q.Submitted) -> None:
    """Raise what a refused submission means for the one who made it."""
    text = f"not submitted: {answer.text or answer.reason}"
    match answer.reason:
        case SubmitReason.NONE:
            return
        case SubmitReason.INPUTS:
            raise InputsNotThere(answer.text, answer.paths)
        case SubmitReason.CODE | SubmitReason.PYTHON | SubmitReason.SPEC:
            raise JobDefinitionError(text)
        case SubmitReason.QUORUM:
            raise NoPeerReached(text)
        case SubmitReason.REPLICAS:
            raise SubmissionRefused(f"{text} (--strict-replicas)")
        case _:
            raise SubmissionRefused(text)
