"""What a leader may propose: the kinds of change to a job's record, as plain values.

`mapreduce.engines.protocol.changes` applies them, and says why that is safe.
"""

from __future__ import annotations

from msgspec import Struct

from mapreduce.engines.protocol.messages import AttemptResult
from mapreduce.engines.protocol.outcome import EventRecord, Failure, StageKind
from mapreduce.engines.protocol.record import (
    PeerDeath,
    StageTallies,
    Tape,
)
from mapreduce.packing.specs.spec import PackedColumn
from membership.bounds import NodeId


class OpenStage(Struct, frozen=True, kw_only=True):
    """Make `stage` the current one, with its targets; for one that was opened before, go on with it.

    `at_s` is the ring's time: with its first stage a job begins to run. `reused` are the tasks that have
    won from the start, without an output, each with its number of bad records.
    """

    stage: int
    kind: StageKind
    tasks: int
    partitions: int
    places: tuple[tuple[NodeId, ...], ...] = ()
    borders: PackedColumn | None = None
    at_s: float = 0.0
    reused: tuple[tuple[int, int], ...] = ()
    tallies: StageTallies | None = None


class Commit(Struct, frozen=True, kw_only=True):
    """One attempt that is to win its task; `places` hold its part."""

    task: int
    attempt: int
    worker: NodeId
    result: AttemptResult
    places: tuple[NodeId, ...] = ()
    replica_bytes: int = 0


class CommitTasks(Struct, frozen=True, kw_only=True):
    """Write winners.

    `attempts`, `failed_attempts`, `speculated` and `peers_lost` are what the leader counted since its last
    successful proposal.
    """

    stage: int
    commits: tuple[Commit, ...]
    is_result: bool = False
    attempts: int = 0
    failed_attempts: int = 0
    speculated: int = 0
    peers_lost: int = 0


class LostTask(Struct, frozen=True, kw_only=True):
    """A winner to be taken back, by task and attempt."""

    task: int
    attempt: int


class Lost(Struct, frozen=True, kw_only=True):
    """Every copy of these winners' outputs is gone: the stage becomes the current one again."""

    stage: int
    tasks: tuple[LostTask, ...]


class Redo(Struct, frozen=True, kw_only=True):
    """All tasks of a stage run again: its dropped outputs are needed, or its inputs are made anew."""

    stage: int


class AddTapes(Struct, frozen=True, kw_only=True):
    """Note what attempts of divided tasks have left, and their processor time.

    The tapes of the `needless` attempts go, or do not enter; see `mapreduce.engines.ring.leader.tape_choice`.
    """

    stage: int
    tapes: tuple[Tape, ...]
    cpu_ms: int = 0
    needless: frozenset[int] = frozenset()


class LoseTapes(Struct, frozen=True, kw_only=True):
    """Every copy of these attempts' tapes is gone."""

    stage: int
    attempts: frozenset[int]


class MoveTargets(Struct, frozen=True, kw_only=True):
    """Move targets of a stage: (number, new targets) for each target list that changes."""

    stage: int
    lists: tuple[tuple[int, tuple[NodeId, ...]], ...]


class DropStages(Struct, frozen=True, kw_only=True):
    """The outputs of these stages are no longer needed."""

    stages: tuple[int, ...]


class NoteDeaths(Struct, frozen=True, kw_only=True):
    """Replace the record's fields of these names; see `mapreduce.engines.ring.leader.peer_deaths`."""

    deaths: tuple[PeerDeath, ...]
    on_leader: PeerDeath | None


class CountCalls(Struct, frozen=True, kw_only=True):
    """Replace the counters of a carrier, which has no task that could count."""

    counters: dict[str, int]


class AddEvents(Struct, frozen=True, kw_only=True):
    """Append to the event log; the oldest go when it is full."""

    events: tuple[EventRecord, ...]


class Finish(Struct, frozen=True, kw_only=True):
    """All stages are complete: COMMITTED. `stages` is how many the plan has."""

    stages: int
    at_s: float


class Fail(Struct, frozen=True, kw_only=True):
    """The job cannot go on: FAILED.

    `is_bare` makes room for it in a record that is near its limit: stages, counters and log are forgotten.
    """

    failure: Failure
    at_s: float
    is_bare: bool = False


class Cancel(Struct, frozen=True, kw_only=True):
    """An authorised client cancelled the job: CANCELLED. `is_bare` is as in `Fail`."""

    by: str
    at_s: float
    is_bare: bool = False


Change = (
    OpenStage
    | CommitTasks
    | Lost
    | Redo
    | AddTapes
    | LoseTapes
    | MoveTargets
    | DropStages
    | NoteDeaths
    | CountCalls
    | AddEvents
    | Finish
    | Fail
    | Cancel
)


class Proposal(Struct, frozen=True, kw_only=True):
    """Changes that happen together.

    Attributes:
        leader, token: They name the proposing peer and its leadership. A token is never used again.
        number: Each leadership numbers its proposals from 1. The first is its takeover.
    """

    leader: NodeId
    token: str
    number: int
    changes: tuple[Change, ...]
