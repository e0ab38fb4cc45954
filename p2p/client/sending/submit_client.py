"""Sends a job's spec until the ring has accepted or refused it.

Theory
------
*A job begins at most once.* The client chooses the id first, so it can repeat the request to any peer:

=======  ============================================  ====================================================
state    last message                                  if the client or its peer crashes now
=======  ============================================  ====================================================
offered  `Submit` without a group: peers check the     Nothing has begun. Peers drop the spec after a
         spec                                          minute.
chosen   `Submit` with the group from the answer: the  The job may exist. The same request to another peer
         first record is being written                 finds it or begins it.
queued   the answer: a majority of the group has the   The job continues (`p2p.jobs.submitting.admission`).
         record on disk
=======  ============================================  ====================================================

So an error says either that the job was not submitted, or gives its id and the commands that find it.

A second submission with the same id finds the job, if only the locations of its inputs differ. Another job
with that id is refused (`p2p.jobs.submitting.vetting`).

*Retries.* A busy peer is asked again, with growing pauses. After `SILENCE_S` without an answer the client
tries the next peer. Silence may be load, so it gives up only after `PATIENCE_S`. A refused connection means
that the peer is down. At most `AT_ONCE` threads of a process submit at a time; more would only compete for
the processor.
"""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from math import inf
from typing import Any

from msgspec.structs import replace

from mapreduce.errors import Cause, JobDefinitionError, UsageError
from mapreduce.interfaces.sessions.job_ownership import halt_if_terminating
from mapreduce.packing.specs.spec import job_id_of
from mapreduce.system.warning_lines import DelayLine
from membership.view import Member
from p2p.client.connection import PATIENCE_S, RENEW_S, RETRY_S, SILENCE_S, Moved, Timeout
from p2p.client.job_client import JobClient
from p2p.client.releases import other_release, require_this_release
from p2p.client.sending.environments import PackagesNotThere
from p2p.client.sending.unfit_peers import UnfitPeers
from p2p.errors import NoPeerReached, PeerError
from p2p.messages import jobs as q
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.specs import spec_digest
from p2p.reasons import BUSY_TEXTS, SubmitReason

LONGEST_PAUSE_S = 2.0
SUBMIT_LIMIT_S = 3600.0
AT_ONCE = 8
EARLY_LINK_S = 0.1
_OF_ONE_PEER = (SubmitReason.QUORUM, SubmitReason.DISK)

_turns = threading.BoundedSemaphore(AT_ONCE)


class SubmissionRefused(PeerError):
    """The ring will not run the job; the text says why and on which peer."""


class TooFewPeers(SubmissionRefused):
    """The ring is too small for `strict_replicas`."""


class PerhapsSubmitted(NoPeerReached):
    """No peer answers, and the job may have begun; `job` is its id."""

    def __init__(self, job: str, address: str, reason: str) -> None:
        super().__init__(
            f"job {job[:12]} may have been submitted: {reason}; "
            f"'ringreduce attach {job} --peer {address}' follows it, "
            f"and 'ringreduce submit --job-id {job} …' begins it if it does not exist"
        )
        self.job = job


class InputsNotThere(UsageError):
    """A peer cannot read some inputs that this machine can read. `paths` lists them."""

    def __init__(self, text: str, paths: tuple[str, ...]) -> None:
        super().__init__(text)
        self.paths = tuple(paths)


class _Request:
    """One submission, and what its retries must remember."""

    def __init__(
        self,
        question: q.Submit,
        job: str,
        on_move: Callable[[Moved], None] | None,
        tell: Callable[[str], object],
        now: float,
    ) -> None:
        self.question = question
        self.packed = question.spec  # after an upload, the question only names it
        self.job = job
        self.on_move = on_move
        self.began_at = now
        self.heard_at = now
        self.deadline = now + SUBMIT_LIMIT_S
        self.asked = ""  # the address of the peer that was asked last
        self.uploaded_to = ""
        self.unable: set[str] = set()  # peers that lack a quorum or disk space
        self._tell = tell
        self._explained: set[Cause] = set()
        self._pause_s = RETRY_S

    @property
    def may_have_begun(self) -> bool:
        """Whether the group is chosen, so that a peer may have written the job's first record."""
        return bool(self.question.group)

    def explain_wait(self, cause: Cause) -> None:
        """Tell the user that peers are installing or loading the job, once for each."""
        if cause is Cause.STILL_LOADING:
            cause = Cause.LOADING
        if cause in BUSY_TEXTS and cause not in self._explained:
            self._explained.add(cause)
            self._tell(DelayLine(f"waiting for peers: {BUSY_TEXTS[cause]}"))

    def next_pause_s(self) -> float:
        """Return how long to wait for a busy ring: exponential backoff with jitter."""
        pause_s = self._pause_s * random.uniform(0.5, 1.0)
        self._pause_s = min(LONGEST_PAUSE_S, 1.5 * self._pause_s)
        return pause_s


class SubmitClient(JobClient):
    """A client that also submits jobs; see `Client` for its arguments.

    Attributes:
        submitting: The job with this id may have begun, but the answer has not come yet. Otherwise it is "".
        submitted: It is the id of the last job that has begun, or "" if none has.
        has_found: That job existed before, under its chosen id.
        on_view: It sees each state of a followed job first, and returns the state to show. It may end the
            wait with an exception.
    """

    submitting = ""
    submitted = ""
    has_found = False
    on_view: Callable[[SubmitClient, q.JobView], q.JobView] | None = None
    _early_until = inf

    def follow(self, job: str) -> Iterator[q.JobView | Moved | None]:
        """Like `JobClient.follow`. Meanwhile, cancel the abandoned jobs in case they have returned."""
        for news in super().follow(job):
            if isinstance(news, q.JobView):
                for abandoned in self.contact.abandoned.take_due(time.monotonic()):
                    self.notify(q.CancelJob(number=0, job=abandoned))
                if self.on_view is not None:
                    yield self.on_view(self, news)
                    continue
            yield news

    def notify(self, question: object) -> None:
        """Send the followed peer a question, without waiting for its answer."""
        self._send(self._addresses[0], self._numbered(question))

    def _arrived(self, timeout_s: float) -> list[Any]:
        messages = super()._arrived(timeout_s)
        for message in messages:
            if isinstance(message, q.Cancelled) and message.view is not None and message.view.state.is_final:
                self.contact.abandoned.ended(message.view.job)
        return messages

    def connect(self) -> None:
        """Begin the handshake, to run while the job is packed, unless it is done or all turns are taken."""
        is_dialled = (
            bool(self.submitted) or self._has_old_links or self._is_heard or self.contact.lines is not None
        )
        if self._addresses and not is_dialled and _turns.acquire(blocking=False):
            _turns.release()
            self._transport.connect(self._addresses[0])
            self._early_until = time.monotonic() + EARLY_LINK_S

    def check_release(self, on_move: Callable[[Moved], None] | None = None) -> None:
        """Refuse a ring of another release, before anything is sent to it.

        A ring that was current when last seen is not asked again: the peer that takes the job checks too.

        Raises:
            UsageError: the ring runs another release.
            NoPeerReached: no peer answered.
        """
        if self.contact.members and not other_release(self.contact.members):
            return
        with _turns:
            self._end_early_link()
            members = self._members_of_any_peer(on_move)
        require_this_release(members, "not submitted")

    def _members_of_any_peer(self, on_move: Callable[[Moved], None] | None) -> Sequence[Member]:
        """Ask for the ring's members, with the patience of a submission."""
        began_at = time.monotonic()
        self._failed = {}
        while True:
            address = self._addresses[0]
            answer = self._ask_one(address, AskMembers(number=0), MembersAre)
            if answer is not None:
                return answer.members
            try:
                self._next(address, on_move, began_at, has_answered=False)
            except NoPeerReached as error:
                raise NoPeerReached(f"not submitted: {error}") from None

    def _end_early_link(self) -> None:
        if time.monotonic() > self._early_until:  # the peer may have started or died since `connect`
            self._transport.forget(self._addresses[0])
        self._early_until = inf

    def submit(
        self,
        packed: bytes,
        nonce: str | None = None,
        on_move: Callable[[Moved], None] | None = None,
        job: str = "",
        tell: Callable[[str], object] = lambda _line: None,
    ) -> q.Submitted:
        """Submit a spec. Return when the job exists and will outlive the peer that took it.

        Args:
            packed: It is the job's spec, from `p2p.messages.specs.pack_spec`.
            nonce: It distinguishes jobs with the same spec, and is random by default.
            on_move: It is called when the client switches to another peer.
            job: The id has 32 hexadecimal digits. By default it is derived from the spec and the nonce.
            tell: It takes a line when peers take long to install or load the job.

        Raises:
            NoPeerReached: no peer answered, or no majority of the job's group did.
            PerhapsSubmitted: the same, and the job may exist.
            InputsNotThere: a peer cannot read an input.
            JobDefinitionError, SubmissionRefused: a peer cannot run it, or may not.
        """
        nonce = nonce or os.urandom(16).hex()
        question = q.Submit(number=0, nonce=nonce, spec=packed, upload="", job=job)
        with _turns:
            self._end_early_link()
            return self._submitted(question, on_move, tell)

    def _submitted(
        self, question: q.Submit, on_move: Callable[[Moved], None] | None, tell: Callable[[str], object]
    ) -> q.Submitted:
        """Take a job through the states in the module's table: offer it, then submit it to its group."""
        job = question.job or job_id_of(spec_digest(question.spec), question.nonce)
        request = _Request(question, job, on_move, tell, time.monotonic())
        self._failed = {}
        answer = self._decision(request)
        warnings = list(answer.warnings)
        absence = answer.absence
        unwritable = answer.unwritable
        warned_of = answer.warned_of
        self.has_found = bool(question.job) and not answer.reason
        if answer.reason == SubmitReason.GROUP:
            # Fixed from now on: with another group, another peer would begin the job a second time.
            request.question = replace(request.question, group=answer.group)
            self.submitting = job
            halt_if_terminating()  # the signal's handler may have missed the id
            answer = self._decision(request)
            warnings += [line for line in answer.warnings if line not in warnings]
            warned_of += answer.warned_of
        elif self.has_found:
            tell(f"job {job} already exists with the same code and input: it is not run again")
        for peer in answer.peers:
            self._learn(peer)
        if answer.reason == SubmitReason.QUORUM and request.may_have_begun:
            raise PerhapsSubmitted(job, self._addresses[0], answer.text)
        try:
            _check(answer)
            self.submitted = answer.job
        finally:
            self.submitting = ""  # last: a signal's handler must find the id in one of the two
        return replace(
            answer, warnings=tuple(warnings), absence=absence, unwritable=unwritable, warned_of=warned_of
        )

    def _decision(self, request: _Request) -> q.Submitted:
        """Repeat the request until it gets an answer that neither waiting nor another peer would change."""
        while True:
            try:
                answer = self._answer_of_any_peer(request)
            except NoPeerReached as error:
                if request.may_have_begun:
                    raise PerhapsSubmitted(request.job, self._addresses[0], str(error)) from None
                raise NoPeerReached(f"not submitted: {error}") from None
            has_time = request.heard_at < request.deadline
            if answer.reason == SubmitReason.UPLOAD and has_time:
                request.uploaded_to = ""  # others' uploads have displaced ours
            elif answer.reason == SubmitReason.BUSY and has_time:
                request.explain_wait(answer.cause)
                self._go_round()
                self._let_pass(request.next_pause_s())
            elif answer.reason in _OF_ONE_PEER and request.asked not in request.unable:
                # Only this peer may be cut off, or have a full disk.
                request.unable.add(request.asked)
                if len(request.unable) >= len(self._addresses):
                    return answer
                self._go_round()
            else:
                return answer

    def _answer_of_any_peer(self, request: _Request) -> q.Submitted:
        """Ask peer after peer until one answers. A large spec is first uploaded to the peer that is asked."""
        while True:
            is_uploaded = request.uploaded_to == self._addresses[0]
            if not is_uploaded and (request.question.upload or self._needs_upload(request.packed)):
                request.question = self._uploaded(request.packed, request.question)
                request.uploaded_to = self._addresses[0]  # the upload may have switched peers
            request.asked = self._addresses[0]
            answer = self._until_submitted(request.question, request.deadline)
            if answer is not None:
                request.heard_at = time.monotonic()
                self._failed = {}
                return answer
            has_answered = request.heard_at > request.began_at
            self._next(request.asked, request.on_move, request.heard_at, has_answered=has_answered)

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
        name = self._upload(packed)
        if not name:
            raise SubmissionRefused(
                f"not submitted: peer {self._addresses[0]} does not accept the upload of {len(packed):,} "
                "bytes: try again when fewer large jobs are being submitted"
            )
        return replace(question, spec=b"", upload=name)

    def _next(
        self, address: str, on_move: Callable[[Moved], None] | None, heard_at: float, *, has_answered: bool
    ) -> None:
        """Leave a peer for the next, or for itself if there is no other and it may only be slow.

        Raises:
            NoPeerReached: all peers are down, or have been silent for too long.
        """
        is_silent = address not in self._failed or isinstance(self._failed[address], Timeout)
        try:
            moved = self._moved(address)
        except NoPeerReached:
            if is_silent:
                patience_s = PATIENCE_S
            elif has_answered:  # it may be restarting
                patience_s = SILENCE_S
            else:
                patience_s = 0.0
            if time.monotonic() - heard_at >= patience_s:
                raise
            self._failed = {}
            self._let_pass(RETRY_S)
        else:
            if on_move is not None:
                on_move(moved)


def _check(answer: q.Submitted) -> None:
    """Raise the error of a refused submission."""
    text = f"not submitted: {answer.text or answer.reason}"
    match answer.reason:
        case SubmitReason.NONE:
            return
        case SubmitReason.INPUTS:
            raise InputsNotThere(answer.text, answer.paths)
        case SubmitReason.PACKAGES:
            raise PackagesNotThere(text, answer.paths)
        case SubmitReason.CODE if answer.unfit:
            raise UnfitPeers(text, answer.unfit).because(answer.cause)
        case SubmitReason.CODE | SubmitReason.PYTHON | SubmitReason.SPEC:
            raise JobDefinitionError(text).because(answer.cause)
        case SubmitReason.QUORUM:
            raise NoPeerReached(text)
        case SubmitReason.REPLICAS:
            raise TooFewPeers(f"{text} (--strict-replicas)")
        case _:
            raise SubmissionRefused(text)
