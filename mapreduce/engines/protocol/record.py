"""The record of a job: the one value that its group agrees on.

It lives, encoded, as the payload of the job's register (`membership.consensus.register`), and changes only in
the ways that `mapreduce.engines.protocol.changes` knows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import (
    NOBODY,
    EventRecord,
    Failure,
    JobStatus,
    LeftOut,
    StageKind,
    Totals,
)
from mapreduce.engines.protocol.tallies import Tally, summed
from mapreduce.packing.specs.bounds import (
    MAX_STEPS,
    MAX_TASKS,
    Count,
    Counters,
    Hex,
    Index,
    Int64,
    JobId,
    MaybeStage,
    OutputDigest,
    Stage,
)
from mapreduce.packing.specs.spec import PackedColumn
from membership.bounds import Few, Finite, Many, MaybeNode, Most, Text, UInt
from membership.consensus.register import AcceptorId
from membership.view import NodeId

__all__ = [
    "MAX_USES_BYTES",
    "NOBODY",
    "EventRecord",
    "Failure",
    "JobRecord",
    "JobStatus",
    "PackedUses",
    "PeerDeath",
    "RecordHead",
    "StageKind",
    "StageRecord",
    "StageTallies",
    "StageUses",
    "Totals",
    "Winner",
    "born",
    "with_lock_members",
]

MAX_EVENTS = 512
MAX_EVENT_CHARS = 1_024
MAX_USES_BYTES = 64 << 10
PackedUses = Annotated[bytes, Meta(max_length=MAX_USES_BYTES)]


class Winner(Struct, frozen=True, kw_only=True, array_like=True):
    """The one attempt of a task that counts.

    Attributes:
        attempt: is a number that is unique within the job, or 0 if a kept part stands for the task.
        worker: the peer that ran it, as an index into `JobRecord.nodes`.
        digest: covers a part's bytes. It is empty for map outputs, whose runs carry their own.
        size_bytes: is the size of the output.
        records: pairs in the output.
        bad_records: records that were left out.
        is_empty: the ring has nothing to hold: there is no output, or it is in the plan's task folder.
        cuts: are the byte offsets at which a part's splits begin and end, if a later step reads it.
        places: lists a part's holders at commit, as indexes into `JobRecord.nodes`.
    """

    attempt: UInt
    worker: Index
    digest: OutputDigest = b""
    size_bytes: UInt = 0
    records: UInt = 0
    bad_records: UInt = 0
    is_empty: bool = False
    cuts: Most[UInt] = ()
    places: Few[Index] = ()


class StageTallies(Struct, frozen=True, kw_only=True, array_like=True):
    """What the winners of a stage have counted, in a job that keeps steps; see `protocol.tallies`.

    Attributes:
        names: each once, so that thousands of tasks fit into the record.
        counts: holds the totals of all tasks, in the order of the names.
        by_task: holds the counts of each task, in a kept stage; None for a name that a task does not have.
    """

    names: Most[Text] = ()
    counts: Most[Int64] = ()
    by_task: Most[Most[Int64 | None]] = ()

    @property
    def total(self) -> dict[str, int]:
        """The tally of the stage."""
        return dict(zip(self.names, self.counts, strict=False))

    def of_task(self, task: int) -> dict[str, int]:
        """Return the tally of a kept stage's task."""
        counts = zip(self.names, self.by_task[task], strict=False)
        return {name: count for name, count in counts if count is not None}

    def added(self, tallies: Mapping[int, Tally]) -> StageTallies:
        """Return these with the tallies of some more tasks."""
        total = summed((self.total, *tallies.values()))
        by_task = list(self.by_task)
        if by_task:
            for task, tally in tallies.items():
                by_task[task] = tuple(map(tally.get, total))
        return StageTallies(names=tuple(total), counts=tuple(total.values()), by_task=tuple(by_task))


class StageUses(Struct, frozen=True, kw_only=True, array_like=True):
    """What the winners of a stage have used, in a job with a named keep; see `mapreduce.engines.kept.uses`.

    Attributes:
        lists: each once, with its peer as an index into `JobRecord.nodes`.
        by_task: indexes into them; None for a task whose record is unknown, or has not fitted.
    """

    lists: Most[tuple[Index, PackedUses]] = ()
    by_task: Most[Few[Index] | None] = ()

    @property
    def size_bytes(self) -> int:
        """At most so much of the record."""
        return sum(len(packed) + 16 for _, packed in self.lists)

    def added(self, records: Mapping[int, tuple[int, Sequence[bytes] | None]], room_bytes: int) -> StageUses:
        """Return these with the peer and the record of some more tasks."""
        positions = {one: position for position, one in enumerate(self.lists)}
        by_task = list(self.by_task)
        for task, (peer, record) in records.items():
            lists = [(peer, packed) for packed in record or ()]
            new = [one for one in lists if one not in positions]
            needed_bytes = sum(len(packed) + 16 for _, packed in new)
            has_room = needed_bytes <= room_bytes and len(positions) + len(new) <= MAX_TASKS
            by_task[task] = None
            if record is not None and (not new or has_room):
                room_bytes -= needed_bytes
                by_task[task] = tuple([positions.setdefault(one, len(positions)) for one in lists])
        return StageUses(lists=tuple(positions), by_task=tuple(by_task))


class StageRecord(Struct, frozen=True, kw_only=True, array_like=True):
    """A stage that was opened.

    Attributes:
        kind: what its tasks do.
        tasks: The stage has this many tasks.
        partitions: reduce tasks of the step.
        places: rows of the outputs' intended holders, as indexes into `JobRecord.nodes`; see
            `mapreduce.engines.ring.replicas.placement` for which row an output belongs to.
        winners: is indexed by task. It is empty once `is_dropped`.
        again: tasks, ascending, whose counters were merged by an earlier winner that is lost.
        borders: between the partitions of a `TotalOrder`; None for every other partitioner.
        is_dropped: complete, and its outputs no longer needed.
        tallies: None unless the job keeps steps.
        uses: None until a winner has brought a record.
    """

    kind: StageKind
    tasks: Count
    partitions: Count
    places: Most[Most[Index]] = ()
    winners: Most[Winner | None] = ()
    again: Most[Index] = ()
    borders: PackedColumn | None = None
    is_dropped: bool = False
    tallies: StageTallies | None = None
    uses: StageUses | None = None

    @property
    def is_complete(self) -> bool:
        """Whether every task has had its winner and none was taken back."""
        return self.is_dropped or None not in self.winners

    @property
    def done(self) -> int:
        """How many tasks have their winner."""
        return self.tasks if self.is_dropped else self.tasks - self.winners.count(None)


class PeerDeath(Struct, frozen=True, kw_only=True, array_like=True):
    """A peer's process and the tasks that it held when it crashed; see `leader.peer_deaths`.

    Attributes:
        tasks: lists the stage's tasks that were queued or running on the peer.
        running: lists those of them that were known to be running while the job was isolated.
    """

    node: MaybeNode
    session: UInt
    stage: Stage
    tasks: Many[Index]
    running: Many[Index] = ()


class JobRecord(Struct, frozen=True, kw_only=True, array_like=True):
    """Everything that is agreed about a job.

    Attributes:
        spec_digest: covers the encoded `mapreduce.packing.specs.spec.JobSpec`.
        leader, token, ballot: the last leader; the name of its leadership; its number, from 1.
        applied: number of the last proposal of that leadership.
        stage: index of the current stage in `mapreduce.engines.protocol.stages.stages_of(plan)`.
        stages: holds the stages opened so far, by index.
        nodes: every node the record names; others refer to it by index.
        born_at_s, ended_at_s: wall clock; 0.0 while it has not ended.
        began_at_s: when its first stage was opened; 0.0 before.
        lock_epoch, lock_members: the epoch and group of the job's lock register; -1 until a lock is
            requested.
        left_out: the first of the records that winners have left out, by stage and task.
        absent: peers that may run the job separately, since a ring of two was cut; see
            `p2p.jobs.recovery.pair_rules`.
        deaths: the crashes of peers that held tasks which have not succeeded since.
        on_leader: what to add to `deaths` if the leader's own peer crashes.
        notices: are collected from all winners, see `mapreduce.tasks.noticing.notices`.
    """

    job: JobId
    spec_digest: Hex
    status: JobStatus = JobStatus.RUNNING
    leader: MaybeNode = NOBODY
    token: Text = ""
    ballot: UInt = 0
    applied: UInt = 0
    stage: MaybeStage = -1
    stages: Annotated[tuple[StageRecord, ...], Meta(max_length=3 * MAX_STEPS)] = ()
    nodes: Most[MaybeNode] = ()
    counters: Counters = field(default_factory=dict)
    totals: Totals = field(default_factory=Totals)
    failure: Failure | None = None
    events: Annotated[tuple[EventRecord, ...], Meta(max_length=MAX_EVENTS)] = ()
    born_at_s: Finite = 0.0
    ended_at_s: Finite = 0.0
    lock_epoch: Annotated[int, Meta(ge=-1)] = -1
    lock_members: Few[AcceptorId] = ()
    left_out: Many[LeftOut] = ()
    began_at_s: Finite = 0.0
    absent: Few[MaybeNode] = ()
    deaths: Few[PeerDeath] = ()
    on_leader: PeerDeath | None = None
    notices: Many[Text] = ()

    def targets(self, stage: int) -> list[tuple[NodeId, ...]]:
        """A stage's targets by name."""
        names = self.nodes
        return [tuple([names[index] for index in row]) for row in self.stages[stage].places]


class RecordHead(Struct, frozen=True, kw_only=True, array_like=True):
    """The first fields of a `JobRecord`, to find the leader without decoding thousands of winners."""

    job: JobId
    spec_digest: Hex
    status: JobStatus = JobStatus.RUNNING
    leader: MaybeNode = NOBODY
    token: Text = ""
    ballot: UInt = 0


def born(job: str, spec_digest: str, at_s: float) -> JobRecord:
    """Return the record that a submission writes first."""
    return JobRecord(job=job, spec_digest=spec_digest, born_at_s=at_s)


def with_lock_members(record: JobRecord, epoch: int, members: tuple[AcceptorId, ...]) -> JobRecord:
    """Return the record that names the group of the job's lock register, unless it names a later one.

    This is not part of a proposal, since it is independent of the leadership. A founder of the lock register
    writes the group here first, so that all founders use the same one (see "Not guaranteed" in
    `membership.consensus.register`). It is updated for each new epoch, so that the next leader finds the
    register.
    """
    if record.status.is_final or epoch <= record.lock_epoch:
        return record
    return replace(record, lock_epoch=epoch, lock_members=members)
