"""Accepts submissions: on the peer that a client talks to, and on the peers that it asks to vet the job.

`p2p.jobs.submissions` decides the next step.  This module performs it: it stores the spec, asks all peers,
has a child check the job's code and inputs, and writes the first record.

Clients may choose job ids, so two different specs can compete for one.  A peer that vets a spec reserves the
id for that submission for `RESERVED_S` and answers BUSY to others; one such answer stops a submission.  The
reservation is not renewed, so two submissions that block each other can try again.  The loser's spec may
remain on some peers: leaders and workers use only the spec whose digest is in the record (`keep_only`).
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate, islice
from typing import NamedTuple

from msgspec.structs import replace

from mapreduce.failpoints import failpoint
from mapreduce.inputs.streams import is_url
from mapreduce.protocol.outcome import FailureKind
from mapreduce.protocol.record import born
from mapreduce.protocol.report_limits import MAX_MESSAGE_CHARS, plain
from mapreduce.specs.spec import JobPlan, job_id_of
from mapreduce.tasks.orders import TaskError
from membership.consensus.register import AcceptorId, Group, Record
from membership.view import NodeId
from p2p.blocks import RING
from p2p.engine.arrivals import JobArrivals
from p2p.engine.context import Context
from p2p.engine.part import JobPart
from p2p.engine.registers import JobRegisters
from p2p.engine.table import JobTable
from p2p.errors import MalformedFrame, NewerFormat
from p2p.jobs.lifetimes import JobLifetimes
from p2p.jobs.submissions import VET_LIMIT_S, Submissions
from p2p.jobs.uploads import Uploads
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, SPEC_ATTEMPT, nodes_of
from p2p.messages.leader_worker import pack_record
from p2p.messages.specs import are_alike, spec_digest, unpack_spec
from p2p.reasons import SubmitReason
from p2p.storage.job_files import JobFiles
from p2p.storage.segments import SPEC_STAGE, DamagedSegment
from p2p.storage.store import Store
from p2p.tasks.runner import TaskRunner
from p2p.transport.interface import Connection

__all__ = ["JobVetting"]

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
UNBORN_S = 60.0
RESERVED_S = VET_LIMIT_S + 2.0
MAX_PEERS_TOLD = 32
MAX_ASKERS = 16
MAX_PATHS_BYTES = 600 << 10
_CONTESTED = "another submission with this id is in progress: try again"


class _Reservation(NamedTuple):
    digest: str
    nonce: str  # the same client may change its spec, to read inputs from the ring
    until: float


class JobVetting(JobPart):
    """Submissions to one peer, and what others ask it of theirs.

    Args:
        context: this peer.
        table: its jobs.
        registers: where a job's record begins.
        store: where specs lie.
        files: the jobs' own files.
        runner: has a child look at a job's code.
        arrivals: brings specs here.
        lifetimes: says how long a job is kept that may never be born.
        born: hears who keeps a new job.
    """

    def __init__(
        self,
        context: Context,
        table: JobTable,
        registers: JobRegisters,
        store: Store,
        files: JobFiles,
        runner: TaskRunner,
        arrivals: JobArrivals,
        lifetimes: JobLifetimes,
        born: Callable[[str, tuple[NodeId, ...]], None],
    ) -> None:
        self._context = context
        self._table = table
        self._registers = registers
        self._store = store
        self._files = files
        self._runner = runner
        self._arrivals = arrivals
        self._lifetimes = lifetimes
        self._born = born
        self.uploads = Uploads()
        self._submissions = Submissions()
        self._vets: dict[str, list[tuple[NodeId, int]]] = {}
        self._reserved: dict[str, _Reservation] = {}

    # ---- the peer that takes a submission ------------------------------------------------------------------

    def submit(self, submit: q.Submit, connection: Connection, now: float) -> None:
        """Take a job from a client; it is answered with the job's group, or why it is refused.

        With a group, which its client has fixed, it is answered when the job is born.
        """
        chosen, client = submit.group, (connection, submit.number)

        def refuse(job: str, reason: SubmitReason, text: str) -> None:
            self._tell_client(client, q.Submitted(number=0, job=job, reason=reason, text=text))

        packed = self.uploads.whole(submit.upload) if submit.upload else submit.spec
        if packed is None:
            refuse("", SubmitReason.UPLOAD, "the upload is missing: submit it again")
            return
        digest = spec_digest(packed)
        job = submit.job or job_id_of(digest, submit.nonce)
        under_way = self._submissions.get(job)
        if under_way is None and self._submissions.is_full:
            refuse(job, SubmitReason.BUSY, "this peer has too many submissions in progress: try again")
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
            refuse(job, SubmitReason.BUSY, _CONTESTED)
            return
        if under_way is not None and (under_way.is_being_born or not chosen):
            self._submissions.join(job, client)
            self._tell_client(client, q.Submitted(number=0, job=job, reason=SubmitReason.PENDING))
            return
        if self._table.is_gone(job):
            refuse(
                job,
                SubmitReason.GONE,
                f"job {job[:12]} has ended and its time to live is over: choose another id",
            )
            return
        if (members := self._keepers(job)) is not None:
            if self._is_another(job, digest, packed):
                refuse(job, SubmitReason.TAKEN, _taken(job))
                return
            self._tell_client(client, q.Submitted(number=0, job=job, members=members))
            return
        if not self._reserve(job, digest, submit.nonce, now):
            refuse(job, SubmitReason.BUSY, _CONTESTED)
            return
        try:
            self._take_spec(job, packed, digest, spec.plan, now)
        except OSError as error:
            refuse(job, SubmitReason.DISK, f"this peer cannot store the job: {error.strerror or error}")
            del self._reserved[job]
            return
        failpoint("submit.stored")
        if chosen:
            self._submissions.begin_birth(job, digest, spec.plan, client, now)
            self._give_birth(job, digest, chosen, now)
            return
        here = [member.id for member in self._context.view.ring_members]
        self._submissions.begin(job, digest, spec.plan, client, here, now)
        inline = packed if len(packed) <= q.INLINE_SPEC_BYTES else b""
        for node in here:
            vet = iq.Vet(
                number=0,
                job=job,
                spec_digest=digest,
                spec=inline if node != self._context.me else b"",
                nonce=submit.nonce,
            )
            self._context.say(node, vet)
        failpoint("submit.asked")

    def _take_spec(self, job: str, packed: bytes, digest: str, plan: JobPlan, now: float) -> None:
        self.keep_only(job, digest)
        if not self._store.holds(job, SPEC_STAGE, SPEC_ATTEMPT):
            self._store.put(job, SPEC_STAGE, 0, SPEC_ATTEMPT, packed)
        self._table.take_plan(job, plan)
        self._expect_birth(job, now)

    def keep_only(self, job: str, digest: str) -> None:
        """Remove the stored spec of a job unless it has this digest, or is not understood."""
        held = self._held(job)
        if held is not None and spec_digest(held) != digest and self._table.plan(job) is not None:
            self._runner.drop_job(job)
            self._table.forget_plan(job)
            self._store.drop(job, (SPEC_STAGE,))

    def _reserve(self, job: str, digest: str, nonce: str, now: float) -> bool:
        """Reserve a job id for a submission; return False if another submission has it."""
        under_way = self._submissions.get(job)
        if under_way is not None and under_way.digest != digest:
            return False
        held = self._reserved.get(job)
        if held is None or held.until <= now or (held.nonce == nonce and held.digest != digest):
            held = self._reserved[job] = _Reservation(digest, nonce, now + RESERVED_S)
        return held.digest == digest

    def _keepers(self, job: str) -> tuple[NodeId, ...] | None:
        """Return the record keepers of a job, None if this peer does not know that it exists."""
        group, heard = self._registers.job_group(job), self._table.heard.get(job)
        if group is not None:
            return nodes_of(group.members)
        return None if heard is None else heard.members

    def _held(self, job: str) -> bytes | None:
        """Return a job's spec as it lies here, None if it does not."""
        located = self._store.find(job, SPEC_STAGE, SPEC_ATTEMPT)
        try:
            return None if located is None else self._store.read(located)
        except (DamagedSegment, OSError):
            return None

    def _is_another(self, job: str, digest: str, packed: bytes) -> bool:
        """Whether the job that exists under an id is another one than is submitted now."""
        held = self._held(job)
        if held is None or spec_digest(held) == digest:
            return False
        try:
            return not packed or not are_alike(unpack_spec(held), unpack_spec(packed))
        except (MalformedFrame, NewerFormat, ValueError):
            return True

    def _expect_birth(self, job: str, now: float) -> None:
        """Keep what lies here of a job that may never be born no longer than that may take."""
        if job not in self._table.heard and self._registers.group(JOB_KEY + job) is None:
            self._lifetimes.expires(job, now + UNBORN_S)

    def _give_birth(self, job: str, digest: str, members: tuple[AcceptorId, ...], now: float) -> None:
        failpoint("birth.begin")
        record = born(job, digest, self._context.clock.at(now))
        first = Record(generation=0, epoch=0, members=members, payload=pack_record(record))
        self._registers.found(JOB_KEY + job, first, now)

    def founded(self, group: Group) -> None:
        """A majority holds a job's first record."""
        failpoint("birth.done")
        job = group.key.removeprefix(JOB_KEY)
        self._lifetimes.goes_on(job)
        for step in self._submissions.founded(job, group.members):
            for client in step.clients:
                self._tell_client(client, step.answer)
        self._born(job, nodes_of(group.members))

    def _tell_client(self, client: tuple[Connection, int], answer: q.Submitted) -> None:
        here = (member.address for member in self._context.view.alive if member.id != self._context.me)
        peers = tuple(islice(here, MAX_PEERS_TOLD))
        self._context.answer(client[0], replace(answer, number=client[1], peers=peers))

    def on_vetted(self, message: iq.Vetted, sender: NodeId, now: float) -> None:
        """A peer has looked at a job."""
        self._submissions.on_vetted(message, sender)
        self.tick(now)

    def forget_job(self, job: str) -> None:
        """Nobody waits to hear any more whether it can run."""
        self._vets.pop(job, None)
        self._reserved.pop(job, None)

    def peer_is_gone(self, node: NodeId, _now: float, /) -> None:
        """Do not wait for it."""
        self._submissions.peer_is_gone(node)

    def tick(self, now: float) -> None:
        """Answer what is decided, and drop stalled uploads."""
        self.uploads.tick(now)
        for step in self._submissions.due(self._context.view, now):
            for client in step.clients:
                self._tell_client(client, step.answer)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._submissions.next_deadline()

    # ---- the peers that are asked --------------------------------------------------------------------------

    def vet(self, message: iq.Vet, sender: NodeId, now: float) -> None:
        """A peer asks whether a job could run here."""
        job = message.job
        reason, text = SubmitReason.NONE, ""
        if (members := self._keepers(job)) is not None:
            reason, text = SubmitReason.KNOWN, " ".join(members)
            if self._is_another(job, message.spec_digest, message.spec):
                reason, text = SubmitReason.TAKEN, _taken(job)
        elif not self._reserve(job, message.spec_digest, message.nonce, now):
            reason, text = SubmitReason.BUSY, _CONTESTED
        if reason:
            self._context.say(sender, iq.Vetted(number=message.number, job=job, reason=reason, text=text))
            return
        self._vets.setdefault(job, []).append((sender, message.number))
        del self._vets[job][:-MAX_ASKERS]
        if message.spec:
            try:
                if spec_digest(message.spec) != message.spec_digest:
                    raise MalformedFrame("its digest does not match")
                self._take_spec(job, message.spec, message.spec_digest, unpack_spec(message.spec).plan, now)
            except (MalformedFrame, ValueError) as error:
                self.answer(job, SubmitReason.SPEC, f"the spec cannot be read: {error}")
                return
            except OSError as error:
                self.answer(job, SubmitReason.UNABLE, f"the spec cannot be stored: {error.strerror or error}")
                return
        else:
            self.keep_only(job, message.spec_digest)
        if self._table.plan(job) is None:
            self._arrivals.want_spec(job, [sender], partial(self._spec_sought, job), now)
            return
        self.look_at(job, now)

    def _spec_sought(self, job: str, reason: str, now: float) -> None:
        """A job's spec has come, or has not (`reason`)."""
        if reason:
            self.answer(job, SubmitReason.UNABLE, f"the job's spec did not arrive: {reason}")
        else:
            self.look_at(job, now)

    def look_at(self, job: str, now: float) -> None:
        """Have a child look whether a job can run here, whose spec has come."""
        self._expect_birth(job, now)
        plan = self._table.plan(job)
        if plan is None:
            self.answer(job, SubmitReason.UNABLE, "the spec cannot be read")
            return
        if plan.python != PYTHON:
            text = f"the job was packed by Python {plan.python}, and this peer runs {PYTHON}"
            self.answer(job, SubmitReason.PYTHON, text)
            return
        failure = self._arrivals.open_files(job)
        if failure is not None:
            self.answer(
                job,
                SubmitReason.UNABLE if failure.kind == FailureKind.ENVIRONMENT_FAILED else SubmitReason.CODE,
                failure.message,
            )
            return
        opened = self._files.get(job)
        assert opened is not None
        failpoint("vet.begin")
        self._runner.check(opened, job, _local_inputs(plan))

    def checked(self, job: str, error: TaskError | None) -> None:
        """A child has looked whether a job can run here."""
        if error is None:
            self.answer(job)
        elif error.kind == FailureKind.INPUT_NOT_HERE:
            self.answer(job, SubmitReason.INPUTS, error.message, _sendable(error.traceback.split("\n")))
        else:
            self.answer(job, SubmitReason.CODE, error.message)

    def answer(
        self, job: str, reason: SubmitReason = SubmitReason.NONE, text: str = "", paths: tuple[str, ...] = ()
    ) -> None:
        """Tell whoever has asked whether the job can run here; `reason` is why not."""
        failpoint("vet.answer")
        if reason not in (SubmitReason.NONE, SubmitReason.INPUTS):
            self._reserved.pop(job, None)  # a corrected job need not wait
        text = plain(text, MAX_MESSAGE_CHARS)  # the job's own code may have chosen it
        for sender, number in self._vets.pop(job, ()):
            self._context.say(
                sender, iq.Vetted(number=number, job=job, reason=reason, text=text, paths=paths)
            )


def _taken(job: str) -> str:
    return f"another job has the id {job}: 'ringreduce attach' follows it; a new job needs a new id"


def _sendable(paths: Sequence[str]) -> tuple[str, ...]:
    """Return as many paths as fit one message; an answer that cannot be sent would be waited for in vain."""
    ends = accumulate(len(os.fsencode(path)) + 5 for path in paths)
    return tuple([path for path, end in zip(paths, ends, strict=True) if end <= MAX_PATHS_BYTES])


def _local_inputs(plan: JobPlan) -> tuple[tuple[str, int], ...]:
    """The files that a job reads in place, and how long each must be; of URLs, one for each place.

    To ask a server for each of thousands of names would take longer than the vetting may.
    """
    sizes: dict[str, int] = {}
    places: set[str] = set()
    for step in plan.steps:
        for split in step.splits:
            for file in split.each:
                path = file.path
                if path.startswith(RING):
                    continue
                if path[:1] == "/" or not is_url(path):
                    end = file.end if file.end >= 0 else file.size_bytes
                    if sizes.get(path, -1) < end:
                        sizes[path] = end
                    continue
                place = "/".join(path.split("/")[:3])
                if place not in places:
                    sizes[path] = 0
                    places.add(place)
    return tuple(sizes.items())
