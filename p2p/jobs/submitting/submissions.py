"""Accepts a client's job: has all peers vet it, chooses its record keepers, and writes its first record.

Theory
------
A submission takes three steps, for which the client sends `Submit` twice. `JobSubmissions` handles the
messages; `OpenSubmissions` collects the peers' replies, and decides the answer from them.

1. *Vetting.*  Every peer that is here gets the spec, loads the code in a child process and looks for the
   inputs.  A peer that cannot (a missing module, another Python, an input that is not there) is named and the
   job refused; a peer that does not answer within `VET_LIMIT_S` is left out with a warning, and so is one
   with a local problem (a full disk, a spec that does not arrive).  Vetting also prepares the
   run: afterwards every peer has the spec, and its code loaded in a warm child.
   A silent peer is asked once more meanwhile, since a broken connection loses messages.
   If only some peers cannot load the code, the refusal lists them, and the client offers a plan that leaves
   them out. So every leader of the job knows of them.
   A peer that gets answers from less than a majority of its view was probably paused or is cut off, so its
   view is stale: it begins nothing.
2. *The group.*  With R replicas, the keepers are the first 2R-1 owners of the job's key among the peers that
   have the spec.  The answer to the first `Submit` names them; nothing has begun yet.
3. *Birth.*  The client submits again and names the keepers.  The first record goes to them; when a majority
   has it the job exists, whatever becomes of this peer, and the client is told.  Each keeper's saved vote
   puts the job into its queue (`p2p.jobs.submitting.admission`), from which it gets a leader.

Everything here may be repeated: a client that has heard nothing submits the same spec with the same nonce to
another peer, which finds the same id.  Two births of one job are births of one register only if they name the
same group (`membership.consensus.register`, what is not promised).  Peers cannot ensure that, since their
views may differ after a pause or a partition.  So the client does: it keeps the first group that it gets, and
names that one to every peer.
Two clients that choose the same id on two sides of a cut are the subject of `p2p.jobs.submitting.chosen_ids`.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from math import inf
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.protocol.record import born
from mapreduce.engines.protocol.report_limits import MAX_MESSAGE_CHARS
from mapreduce.engines.ring.leader.openings import too_few_peers
from mapreduce.engines.ring.replicas.disks import full_disks, full_warning
from mapreduce.engines.ring.replicas.eligibility import left_out, refusal
from mapreduce.engines.ring.replicas.environment_rules import NO_SPACE
from mapreduce.engines.ring.replicas.placement import holders_ring, why_no_holder
from mapreduce.errors import Cause
from mapreduce.packing.specs.spec import JobPlan, job_id_of
from mapreduce.system.failpoints import failpoint
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, Record
from membership.view import View
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.errors import MalformedFrame
from p2p.jobs.groups import first_group, shortfall
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.submitting import chosen_ids
from p2p.jobs.submitting.vetting import CONTESTED, VET_LIMIT_S, JobVetting, extra_time_s, sendable
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.inquiries import Vetted
from p2p.messages.jobs import Submitted
from p2p.messages.keys import JOB_KEY
from p2p.messages.leader_worker import pack_record
from p2p.messages.specs import MAX_SPEC_BYTES, spec_digest, unpack_spec
from p2p.reasons import SubmitReason
from p2p.transfers.chunk_codec import decompress
from p2p.transport.interface import Connection

MAX_PEERS_TOLD = 32
MAX_WARNING_CHARS = 1_024
MAX_LOAD_ERROR_CHARS = 400
BIRTH_LIMIT_S = 10.0
ASK_AGAIN_S = VET_LIMIT_S / 2  # even a peer that is still loading the code has answered by then
MAX_SUBMISSIONS = 16
"""So many a peer has in hand; further clients try again (`p2p.client.sending.submit_client`)."""
# Reasons that do not count if the peer runs no task of the job anyway.
_OF_WORKERS = (SubmitReason.PYTHON, SubmitReason.CODE, SubmitReason.INPUTS, SubmitReason.UNABLE)
# Answers of a peer that has loaded the job, or may still do so.
_HOPEFUL = (SubmitReason.NONE, SubmitReason.INPUTS, SubmitReason.BUSY)


@dataclass(eq=False, repr=False)
class JobSubmissions(JobPart):
    """Takes submissions from clients and answers them.

    Args:
        registers: A job's first record is written there.
        lifetimes: It is told that a job has begun.
        vetting: It reserves ids and stores specs.
        submissions: It counts the peers' replies.
        known: It returns the peers that this one remembers.
    """

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _lifetimes: JobLifetimes
    _vetting: JobVetting
    _submissions: OpenSubmissions
    _known: Callable[[], chosen_ids.Known]

    def __post_init__(self) -> None:
        self.uploads = Uploads()

    def submit(self, submit: q.Submit, connection: Connection, now: float) -> None:
        """Take a job from a client; it is answered with the job's group, or why it is refused.

        With a group, which its client has fixed, it is answered when the job is born.
        """
        chosen = submit.group
        client = (connection, submit.number)

        def refuse(job: str, reason: SubmitReason, text: str) -> None:
            self._tell_client(client, Submitted(number=0, job=job, reason=reason, text=text))

        packed = self.uploads.whole(submit.upload, now) if submit.upload else submit.spec
        if packed is None:
            refuse("", SubmitReason.UPLOAD, "the upload is missing: submit it again")
            return
        digest = self.uploads.digest(submit.upload) if submit.upload else spec_digest(packed)
        job = submit.job or job_id_of(digest, submit.nonce)
        under_way = self._submissions.get(job)
        if under_way is None and self._submissions.is_full:
            refuse(job, SubmitReason.BUSY, "this peer has too many submissions in progress: try again")
            return
        # A client repeats its request every second, so this comes before the spec is decoded.
        if under_way is not None and _is_repeated(submit, digest, under_way):
            self._submissions.join(job, client)
            self._tell_client(client, Submitted(number=0, job=job, reason=SubmitReason.PENDING))
            return
        try:
            spec = unpack_spec(packed)
        except (MalformedFrame, ValueError) as error:
            refuse("", SubmitReason.SPEC, f"the submission is malformed: {error}")
            return
        if len({acceptor.node for acceptor in chosen}) != len(chosen):
            refuse("", SubmitReason.SPEC, "the submission is malformed: its group names a peer twice")
            return
        if under_way is not None and under_way.digest != digest:
            refuse(job, SubmitReason.BUSY, CONTESTED)
            return
        if self._table.is_gone(job):
            text = f"job {job[:12]} has ended and its time to live has expired: choose another id"
            refuse(job, SubmitReason.GONE, text)
            return
        if (answer := self._answer_if_known(job, digest, packed)) is not None:
            self._tell_client(client, answer)
            return
        if (answer := self._refusal_by_ring(submit, job, spec.plan)) is not None:
            self._tell_client(client, answer)
            return
        if not self._vetting.reserve(job, digest, submit.nonce, now):
            refuse(job, SubmitReason.BUSY, CONTESTED)
            return
        self._accept(submit, client, job, digest, packed, spec.plan, now)

    def _answer_if_known(self, job: str, digest: str, packed: bytes) -> Submitted | None:
        """Return the group of a job that exists already, or a refusal if another job has its id."""
        members = self._vetting.keepers(job)
        if members is None:
            return None
        if text := self._vetting.why_taken(job, digest, packed):
            return Submitted(number=0, job=job, reason=SubmitReason.TAKEN, text=text)
        return Submitted(number=0, job=job, members=members)

    def _refusal_by_ring(self, submit: q.Submit, job: str, plan: JobPlan) -> Submitted | None:
        """Return a refusal if the job's chosen id cannot be checked."""
        view = self._context.view
        me = self._context.swim.me
        if submit.job and (text := chosen_ids.refusal(me, view, self._known(), runs_once=plan.runs_once)):
            return Submitted(number=0, job=job, reason=SubmitReason.QUORUM, text=text)
        return None

    def _accept(
        self,
        submit: q.Submit,
        client: tuple[Connection, int],
        job: str,
        digest: str,
        packed: bytes,
        plan: JobPlan,
        now: float,
    ) -> None:
        """Store the spec. Then have all peers vet the job, or give birth to it if its group is fixed."""
        # Others store a small spec while we do; if we fail, their copies and reservations expire.
        # A large one they fetch from our store.
        vet = iq.Vet(number=0, job=job, spec_digest=digest, spec=b"", nonce=submit.nonce)
        here = [member.id for member in self._context.view.ring_members]
        sends_spec = len(packed) <= q.INLINE_SPEC_BYTES and not submit.group
        early = [node for node in here if node != self._context.me] if sends_spec else []
        for node in early:
            self._context.send(node, replace(vet, spec=packed))
        self._context.flush(now)
        try:
            self._vetting.take_spec(job, packed, digest, plan, now)
        except OSError as error:
            text = f"peer {self._context.me} cannot store the job: {error.strerror or error}"
            self._tell_client(client, Submitted(number=0, job=job, reason=SubmitReason.DISK, text=text))
            self._vetting.release(job)
            return
        failpoint("submit.stored")
        if submit.group:
            self._submissions.begin_birth(job, digest, plan, client, now)
            self._give_birth(job, digest, submit.group, now, has_chosen_id=bool(submit.job))
            return
        self._submissions.begin(job, digest, plan, client, here, now, extra_time_s(plan, len(packed)))
        self._submissions.repeat_later(vet, now)
        for node in here:
            if node not in early:
                self._context.send(node, vet)
        failpoint("submit.asked")

    def _give_birth(
        self, job: str, digest: str, members: tuple[AcceptorId, ...], now: float, *, has_chosen_id: bool
    ) -> None:
        failpoint("birth.begin")
        generation, absent = chosen_ids.Beginning()
        if has_chosen_id:
            generation, absent = chosen_ids.beginning(job, members, self._context.view, self._known())
        record = replace(born(job, digest, self._context.clock.at(now)), ballot=generation, absent=absent)
        first = Record(generation=generation, epoch=0, members=members, payload=pack_record(record))
        self._registers.found(JOB_KEY + job, first, now)

    def founded(self, group: Group) -> None:
        """A majority holds a job's first record."""
        failpoint("birth.done")
        job = group.key.removeprefix(JOB_KEY)
        self._lifetimes.goes_on(job)
        self._tell_all(self._submissions.founded(job, group.members))

    def _tell_all(self, answers: Sequence[Answered]) -> None:
        for step in answers:
            for client in step.clients:
                self._tell_client(client, step.answer)

    def _tell_client(self, client: tuple[Connection, int], answer: Submitted) -> None:
        here = (member.address for member in self._context.view.alive if member.id != self._context.me)
        peers = tuple(islice(here, MAX_PEERS_TOLD))
        self._context.answer(client[0], replace(answer, number=client[1], peers=peers))

    def on_vetted(self, message: Vetted, sender: NodeId, now: float) -> None:
        """A peer has looked at a job."""
        submission = self._submissions.get(message.job)
        if submission and message.reason in _OF_WORKERS:
            view = self._context.view
            out = left_out(submission.plan, view)
            # If every peer is left out, their reason is the answer.
            if sender in out and any(member.id not in out for member in view.ring_members):
                submission.waiting.discard(sender)
        self._submissions.on_vetted(message, sender)
        self.tick(now)

    def peer_is_gone(self, node: NodeId, _now: float, /) -> None:
        """Do not wait for it."""
        self._submissions.peer_is_gone(node)

    def tick(self, now: float) -> None:
        """Answer what is decided, and drop stalled uploads."""
        self.uploads.tick(now)
        self._tell_all(self._submissions.due(self._context.view, now, self._context.absent_voters))
        for node, vet in self._submissions.repeats(now):
            self._context.send(node, vet)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._submissions.next_deadline()


def _is_repeated(submit: q.Submit, digest: str, under_way: Submission) -> bool:
    """Return whether a request only repeats one in progress."""
    asks_for_birth = bool(submit.group) and not under_way.is_being_born
    return under_way.digest == digest and not asks_for_birth


@dataclass(slots=True)
class Submission:
    """One job on its way in."""

    job: str
    digest: str
    plan: JobPlan
    clients: list[tuple[Connection, int]]
    waiting: set[NodeId]
    # How many were asked; those that died meanwhile are not counted any more.
    asked: int
    until: float
    willing: list[NodeId] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    warned_of: set[NodeId] = field(default_factory=set)
    refusal: Submitted | None = None
    # The job's keepers, if a peer reported that it exists.
    known: tuple[NodeId, ...] = ()
    is_being_born: bool = False
    # Of the warnings, those about peers that have answered that they cannot take part.
    excuses: dict[NodeId, str] = field(default_factory=dict)
    load_errors: dict[NodeId, str] = field(default_factory=dict)
    write_errors: dict[NodeId, str] = field(default_factory=dict)
    may_load_somewhere: bool = False
    # The question for the peers that are still silent at `ask_again_at`.
    vet: iq.Vet | None = None
    ask_again_at: float = inf

    def note_loading(self, message: Vetted, sender: NodeId) -> None:
        """Note what an answer says of the job's code."""
        if sender in dict(self.plan.unfit):
            return
        wants_packages = message.reason == SubmitReason.PACKAGES and message.paths
        if message.reason == SubmitReason.CODE:
            self.load_errors[sender] = message.text[:MAX_LOAD_ERROR_CHARS]
        elif message.reason in _HOPEFUL or wants_packages:
            self.may_load_somewhere = True

    def leave_out(self, node: NodeId, why: str) -> None:
        """Warn that a peer cannot take part."""
        self.warn_of(node, why)
        self.excuses[node] = self.warnings[-1]

    def warn_of(self, node: NodeId, what: str) -> None:
        """Add a warning about one peer."""
        self.warnings.append(f"peer {node} {what}"[:MAX_WARNING_CHARS])
        self.warned_of.add(node)


@dataclass(frozen=True, slots=True)
class Answered:
    """Tell the clients; their question is answered."""

    clients: tuple[tuple[Connection, int], ...]
    answer: Submitted


class OpenSubmissions:
    """All submissions that this peer has taken and not answered yet."""

    def __init__(self) -> None:
        self._open: dict[str, Submission] = {}

    def get(self, job: str) -> Submission | None:
        """Return a submission under way."""
        return self._open.get(job)

    def digest_of(self, job: str) -> str:
        """Return the spec digest of a submission under way, "" if there is none."""
        return self._open[job].digest if job in self._open else ""

    @property
    def is_full(self) -> bool:
        """Whether no further one is taken."""
        return len(self._open) >= MAX_SUBMISSIONS

    def begin(
        self,
        job: str,
        digest: str,
        plan: JobPlan,
        client: tuple[Connection, int],
        peers: Sequence[NodeId],
        now: float,
        extra_s: float = 0.0,
    ) -> None:
        """Take a submission and wait for the peers to vet it. The caller has checked `is_full`."""
        until = now + VET_LIMIT_S + extra_s
        self._open[job] = Submission(job, digest, plan, [client], set(peers), len(peers), until)

    def repeat_later(self, vet: iq.Vet, now: float) -> None:
        """Remember the question of a submission that has just begun, for `repeats`."""
        self._open[vet.job].vet = vet
        self._open[vet.job].ask_again_at = now + ASK_AGAIN_S

    def repeats(self, now: float) -> list[tuple[NodeId, iq.Vet]]:
        """Return the peers that are to be asked again now, each with its question."""
        questions: list[tuple[NodeId, iq.Vet]] = []
        for submission in self._open.values():
            if submission.vet is not None and now >= submission.ask_again_at:
                submission.ask_again_at = inf
                questions += [(node, submission.vet) for node in sorted(submission.waiting)]
        return questions

    def begin_birth(
        self, job: str, digest: str, plan: JobPlan, client: tuple[Connection, int], now: float
    ) -> None:
        """Take a submission whose client has fixed the group, and wait for its first record."""
        # A client that only asked for the group is told that the job exists.
        before = self._open.pop(job, None)
        clients = [*before.clients, client] if before is not None else [client]
        self._open[job] = Submission(
            job, digest, plan, clients, set(), 0, now + BIRTH_LIMIT_S, is_being_born=True
        )

    def join(self, job: str, client: tuple[Connection, int]) -> None:
        """Another client, or the same again, waits for the same job."""
        self._open[job].clients.append(client)
        del self._open[job].clients[:-16]

    def on_vetted(self, message: Vetted, sender: NodeId) -> None:
        """A peer has looked at the job."""
        submission = self._open.get(message.job)
        if submission is None or sender not in submission.waiting:
            return
        submission.waiting.discard(sender)
        submission.note_loading(message, sender)
        refused = Submitted(
            number=0, job=message.job, reason=message.reason, text=message.text, cause=message.cause
        )
        is_only_answer = not (submission.waiting or submission.willing or submission.refusal)
        if message.reason == SubmitReason.KNOWN:
            submission.known = tuple(NodeId(name) for name in message.text.split())
        elif not message.reason:
            submission.willing.append(sender)
            if message.write_error:
                submission.write_errors[sender] = message.write_error
            if message.text:
                submission.warn_of(sender, message.text)
        elif message.reason == SubmitReason.PACKAGES and not message.paths:
            submission.leave_out(sender, f"is left out of the job: {message.text}")
            if is_only_answer:
                submission.refusal = replace(refused, text=f"no peer can run the job: {message.text}")
        elif message.reason == SubmitReason.BUSY and message.cause is Cause.STILL_LOADING:
            submission.warn_of(sender, "is slow to load the job, and takes tasks when it has")
            if is_only_answer:
                submission.refusal = refused
        elif message.reason == SubmitReason.UNABLE:
            submission.leave_out(sender, f"is left out of the job's start: {message.text}")
        elif (
            submission.refusal is None
            or message.reason == SubmitReason.TAKEN
            or (message.reason == submission.refusal.reason and bool(message.paths))
        ):
            # The client needs every input that any peer lacks.
            before = submission.refusal.paths if submission.refusal is not None else ()
            paths = sendable(list(dict.fromkeys((*before, *message.paths))))
            submission.refusal = replace(refused, text=f"{message.text} (on peer {sender})", paths=paths)

    def peer_is_gone(self, node: NodeId) -> None:
        """Do not wait for it."""
        for submission in self._open.values():
            if node in submission.waiting:
                submission.asked -= 1
            submission.waiting.discard(node)
            submission.willing = [peer for peer in submission.willing if peer != node]

    def due(self, view: View, now: float, voters: Callable[[], Sequence[NodeId]] = tuple) -> list[Answered]:
        """Return what can be answered: all have been heard, or enough time has passed."""
        waiting = list(self._open.values())
        due = (one for one in waiting if now >= one.until or not (one.is_being_born or one.waiting))
        return [self._decided(submission, view, voters()) for submission in due]

    def _decided(self, submission: Submission, view: View, voters: Sequence[NodeId]) -> Answered:
        refused = submission.refusal
        if submission.is_being_born:
            text = "no majority of the job's group answers; submit it again to find it or begin it"
            return self._answer(submission, reason=SubmitReason.QUORUM, text=text)
        # A keeper without the spec cannot see that the id belongs to another job.
        if submission.known and not (refused is not None and refused.reason == SubmitReason.TAKEN):
            return self._answer(submission, members=submission.known)
        if 2 * len(submission.waiting) >= submission.asked:
            told = submission.asked - len(submission.waiting)
            text = f"only {told} of {submission.asked} peers answered: submit it again, or to another peer"
            return self._answer(submission, reason=SubmitReason.QUORUM, text=text)
        for silent in sorted(submission.waiting):
            submission.warn_of(silent, "did not say whether it can run the job")
        if refused is not None:
            unfit = tuple(submission.load_errors.items()) if submission.may_load_somewhere else ()
            return self._answer(
                submission,
                reason=refused.reason,
                text=refused.text,
                paths=refused.paths,
                cause=refused.cause,
                unfit=unfit,
            )
        if submission.plan.unfit and not submission.may_load_somewhere:
            return self._answer(submission, reason=SubmitReason.CODE, text="no peer can load the job")
        return self._with_group(submission, view, voters)

    def founded(self, job: str, members: Sequence[AcceptorId]) -> list[Answered]:
        """A majority holds the job's first record."""
        submission = self._open.get(job)
        if submission is None:
            return []
        return [self._answer(submission, members=tuple(member.node for member in members))]

    def next_deadline(self) -> float:
        """When `due` and `repeats` are to be asked at the latest."""
        return min((min(one.until, one.ask_again_at) for one in self._open.values()), default=inf)

    def _with_group(self, submission: Submission, view: View, voters: Sequence[NodeId]) -> Answered:
        plan = submission.plan
        willing = set(submission.willing)
        holders = willing.difference(dict(plan.unfit))
        if len(holders) < plan.replicas:
            text = too_few_peers(plan, len(holders))
            if plan.strict_replicas:
                return self._answer(submission, reason=SubmitReason.REPLICAS, text=text)
            until = (
                "more join"
                if len(view.ring_members) - len(plan.unfit) < plan.replicas
                else "the others are ready"
            )
            if not plan.is_carrier:  # the script holds its calls, and needs no copies
                submission.warnings.append(f"{text}: copies are missing until {until}")
        members = first_group(submission.job, plan.replicas, view, willing, voters)
        if not members:
            why = "those that are here do not answer" if len(holders_ring(view)) else why_no_holder(view)
            text = f"no peer can keep the job's record: {why}"
            return self._answer(submission, reason=SubmitReason.QUORUM, text=text)
        if text := refusal(plan, view):
            return self._answer(submission, reason=SubmitReason.SPEC, text=text[:MAX_MESSAGE_CHARS])
        full = full_disks(view)
        for node, reason in left_out(plan, view).items():
            if not (node in full and reason == NO_SPACE):
                submission.warn_of(node, f"{reason}, so it is left out of the job")
        for node in full:  # one line with the cause replaces that with its effect
            excuse = submission.excuses.get(node)
            submission.warnings = [line for line in submission.warnings if line != excuse]
            submission.warn_of(node, full_warning(view, plan.replicas))
        # A script submits its carrier again, so its calls do not wait for a lost record.
        may_warn = len(willing) >= plan.replicas and not plan.is_carrier
        warning = shortfall(members, plan.replicas, view, voters) if may_warn else ""
        if warning:
            submission.warnings.append(warning)
        absence = warning if len(members) == 1 and len(view.ring_members) == 2 else ""
        return self._answer(
            submission,
            reason=SubmitReason.GROUP,
            group=members,
            absence=absence,
            unwritable=tuple(submission.write_errors.items()),
        )

    def _answer(self, submission: Submission, **fields: Any) -> Answered:
        del self._open[submission.job]
        answer = Submitted(
            number=0,
            job=submission.job,
            warnings=tuple(submission.warnings),
            warned_of=tuple(sorted(submission.warned_of)),
            **fields,
        )
        return Answered(tuple(submission.clients), answer)


# -- uploads --------------------------------------------------------------------------------------------
#
# Reassembles specs that clients upload in chunks because they exceed one message. Pure.
#
# Chunks are accepted in order, and the acknowledged offset shows the client if one was lost. Uploads are
# bounded in number and size. The one idle longest is evicted first, and abandoned ones are dropped.

MAX_UPLOADS = 16
MAX_UPLOAD_BYTES = MAX_SPEC_BYTES
UPLOAD_IDLE_S = 60.0


@dataclass(slots=True)
class _Upload:
    data: bytearray | bytes  # bytes once it is complete
    size_bytes: int
    heard_at: float
    digest: str = ""


class Uploads:
    """The specs that clients are uploading to one peer."""

    def __init__(self) -> None:
        self._uploads: OrderedDict[str, _Upload] = OrderedDict()

    def take(self, chunk: q.Upload, now: float) -> q.Uploaded:
        """Take a chunk; returns how far it is."""
        upload = self._uploads.get(chunk.upload)
        if upload is None and chunk.offset == 0 and chunk.size_bytes <= MAX_UPLOAD_BYTES:
            if len(self._uploads) >= MAX_UPLOADS:
                self._uploads.popitem(last=False)
            upload = self._uploads[chunk.upload] = _Upload(bytearray(), chunk.size_bytes, now)
        received = 0
        if upload is not None:
            upload.heard_at = now
            self._uploads.move_to_end(chunk.upload)
            data = self._bytes_of(chunk)
            fits = len(upload.data) + len(data) <= upload.size_bytes
            if chunk.offset == len(upload.data) and fits:
                upload.data += data
            received = len(upload.data)
        return q.Uploaded(number=chunk.number, upload=chunk.upload, received=received)

    def _bytes_of(self, chunk: q.Upload) -> bytes:
        if chunk.same_as is None:
            return decompress(chunk.compressed, q.CHUNK_BYTES) if chunk.compressed else chunk.data
        name, offset, length = chunk.same_as
        if name not in self._uploads:
            return b""
        return bytes(self._uploads[name].data[offset : offset + min(length, q.CHUNK_BYTES)])

    def whole(self, name: str, now: float) -> bytes | None:
        """Return a complete upload, or None. A client that waits for its job asks again, which keeps it."""
        upload = self._uploads.get(name)
        if upload is None or len(upload.data) != upload.size_bytes:
            return None
        upload.heard_at = now
        upload.data = bytes(upload.data)
        return upload.data

    def digest(self, name: str) -> str:
        """Return the digest of an upload that `whole` has returned."""
        upload = self._uploads[name]
        upload.digest = upload.digest or spec_digest(bytes(upload.data))
        return upload.digest

    def tick(self, now: float) -> None:
        """Drop abandoned uploads."""
        for name, upload in list(self._uploads.items()):
            if now - upload.heard_at > UPLOAD_IDLE_S:
                del self._uploads[name]
