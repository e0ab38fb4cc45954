"""The parts of a job's record that users see: status, failure, totals and event log.

They have their own module because clients need nothing else of `mapreduce.engines.protocol.record`.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from mapreduce.errors import Cause, read_cause
from mapreduce.packing.specs.bounds import Index, LongText, Measures, Stage
from membership.bounds import Finite, Many, MaybeNode, Text, UInt
from membership.view import NodeId

__all__ = ["NOBODY", "EventRecord", "Failure", "FailureKind", "JobStatus", "LeftOut", "StageKind", "Totals"]

NOBODY = NodeId("")


class JobStatus(StrEnum):
    """A job's status; all but RUNNING are final."""

    RUNNING = "RUNNING"
    COMMITTED = "COMMITTED"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"

    @property
    def is_final(self) -> bool:
        """Whether the job has ended."""
        return self is not JobStatus.RUNNING


class FailureKind(StrEnum):
    """Kinds of failure that something depends on; others are names of classes in `mapreduce.errors`."""

    USER_CODE = "UserCode"
    DIED = "Died"
    ENVIRONMENT_FAILED = "EnvironmentFailed"
    INPUT_ERROR = "InputError"
    INPUT_GONE = "InputGone"
    """A part or a run was not where it should be."""
    INPUT_NOT_HERE = "InputNotHere"
    NOT_BEGUN = "NotBegun"
    """A child ended before it came to the task."""
    DISCARDED = "discarded by chaos"
    """See `p2p.chaos.repeats`. No class has such a name, so no exception of user code passes for it."""
    TASK_FAILED = "TaskFailed"


class StageKind(StrEnum):
    """What the tasks of a stage do."""

    SAMPLE = "sample"
    MAP = "map"
    REDUCE = "reduce"


class Failure(Struct, frozen=True, kw_only=True, array_like=True):
    """Why a job, or an attempt, failed: what crosses between peers instead of an exception.

    Attributes:
        kind: a `FailureKind`, or the name of another class in `mapreduce.errors`.
        message: one line that says what and where.
        details: the user's own traceback, or the last that the task printed.
        position: where in the input, or at which key.
        node: the peer on which it happened, "" where it was none.
        left_out: records that the attempt had left out before, as lines
            (`mapreduce.engines.protocol.left_out`).
        measures: describe the attempt in the job's trace.
        stated_cause: Readers use `cause` instead.
    """

    kind: Text
    message: LongText
    details: LongText = ""
    position: LongText = ""
    node: MaybeNode = NOBODY
    left_out: Many[Text] = ()
    measures: Measures = b""
    stated_cause: Cause = Cause.UNSTATED

    @property
    def cause(self) -> Cause:
        """Why it happened, where that matters beyond its kind."""
        return read_cause(self.stated_cause, self.message)


class LeftOut(Struct, frozen=True, kw_only=True, array_like=True):
    """A record that a task has left out; `line` holds its location, a tab, and the reason."""

    stage: Stage
    task: Index
    line: Text


class Totals(Struct, frozen=True, kw_only=True, array_like=True):
    """What the job did, summed over winners (and, for the attempts, over everything granted)."""

    shuffle_bytes: UInt = 0
    replica_bytes: UInt = 0
    spilled_bytes: UInt = 0
    output_bytes: UInt = 0
    output_records: UInt = 0
    map_tasks: UInt = 0
    reduce_tasks: UInt = 0
    attempts: UInt = 0
    failed_attempts: UInt = 0
    speculated: UInt = 0
    bad_records: UInt = 0
    maps_run_again: UInt = 0
    parts_run_again: UInt = 0
    leader_changes: UInt = 0
    peers_lost: UInt = 0
    cpu_ms: UInt = 0


class EventRecord(Struct, frozen=True, kw_only=True, array_like=True):
    """One line of a job's log.

    Attributes:
        at_s: wall clock of the peer that saw it.
        kind: one word: "leader", "stage", "lost", "replanned", "again", "failed", "healed", …; or, of what is
            counted by the second (`mapreduce.engines.ring.leader.activity`), one of
            `mapreduce.reports.traces.event_kinds.ROUTINE_KINDS`.
        node: the peer it is about, "" for none.
        text: describes the event in one line.
    """

    at_s: Finite
    kind: Text
    node: MaybeNode = NOBODY
    text: LongText = ""
