"""The peer messages about the results of ended jobs; see `p2p.jobs.results.result_replicator`.

===============  ===========================================================================================
AskResultCopies  a peer asks all peers which parts and final record they hold; `ResultCopiesAre` answers
CopyPart         it asks a holder to send a part to another peer; `CopyOutcome` answers
KeepRecord       it asks a peer to fetch the job's spec and final record; `CopyOutcome` answers
CheckResult      asks for a check: a holder tells all that it has lost parts, or is told of surplus ones
TimeIsOver       a former record keeper replies to a message about a job that has expired
KeepParts        a peer tells all peers that an unfetched result has parts of these other jobs
Released         a peer tells all peers that a job is released
===============  ===========================================================================================
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex, JobId, LongText, Stage
from mapreduce.plan import MAX_STEPS, MAX_TASKS
from membership.bounds import Finite, Many, MaybeNode, UInt
from p2p.messages.wire import among_peers

RECORD_ATTEMPT: Final = 0
"""Stands for the record in `CopyOutcome`. No part has this attempt."""


class AskResultCopies(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask which parts of a result a peer holds, and say how long to keep these and any it will receive.

    Attributes:
        number: The answer repeats it.
        stage: The outputs of this stage are the result.
        left_s: The result expires after this time.
        record: The sender's final record has this number (`p2p.jobs.results.result_records`). It is 0 if
            there is none.
        kept_stages: The outputs of these stages are kept like the result.
    """

    number: UInt
    job: JobId
    stage: Stage
    left_s: Finite
    record: UInt = 0
    kept_stages: Many[Stage] = ()


class ResultCopiesAre(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender holds the whole outputs of these attempts, and this final record with its spec (0: none).

    Attributes:
        room_bytes: Repairs may add this much to the sender's store.
        is_leaving: The sender is leaving the ring, which gossip may not have spread yet.
    """

    number: UInt
    job: JobId
    attempts: Annotated[tuple[UInt, ...], Meta(max_length=MAX_STEPS * MAX_TASKS)]  # any step may be kept
    record: Annotated[int, Meta(ge=-1)] = 0
    room_bytes: UInt = 0
    is_leaving: bool = False


class CopyPart(Struct, frozen=True, kw_only=True, array_like=True):
    """Send this part to that peer, in the background. A part of a kept step is stored in another `stage`."""

    number: UInt
    job: JobId
    stage: Stage
    attempt: UInt
    to: MaybeNode
    is_calm: bool = False  # it waits for its turn; see `p2p.transfers.repair_share`


class KeepRecord(Struct, frozen=True, kw_only=True, array_like=True):
    """Fetch the final record with this number, and the spec with this digest, from `source`."""

    number: UInt
    job: JobId
    record: UInt
    spec_digest: Hex
    source: MaybeNode


class CopyOutcome(Struct, frozen=True, kw_only=True, array_like=True):
    """The outcome of a `CopyPart` or a `KeepRecord`; `reason` is "" for success."""

    number: UInt
    job: JobId
    attempt: UInt
    to: MaybeNode
    reason: LongText = ""


class CheckResult(Struct, frozen=True, kw_only=True, array_like=True):
    """Check this result: the sender has lost a part or the record, or the receiver has a surplus part."""

    job: JobId


class TimeIsOver(Struct, frozen=True, kw_only=True, array_like=True):
    """The job has ended and expired. The sender kept its record and has since deleted it."""

    job: JobId


class KeepParts(Struct, frozen=True, kw_only=True, array_like=True):
    """An unfetched result has parts of these jobs' kept steps; see `p2p.answers.unfetched`."""

    jobs: Annotated[tuple[JobId, ...], Meta(max_length=MAX_TASKS)]


class Released(Struct, frozen=True, kw_only=True, array_like=True):
    """The job's only reader needs nothing more of it; see `p2p.answers.releases`.

    `CancelJob` describes the flags.

    Attributes:
        ended_at_s: Unless it is 0, only the job that has ended at this ring time is meant.
    """

    job: JobId
    is_spare: bool = False
    is_forced: bool = False
    gives_up_output: bool = False
    stays: bool = False
    ended_at_s: Finite = 0.0


RESULT_KINDS = among_peers(
    (150, AskResultCopies),
    (151, ResultCopiesAre),
    (152, CopyPart),
    (153, CopyOutcome),
    (154, CheckResult),
    (155, TimeIsOver),
    (190, KeepRecord),
    (218, KeepParts),
    (230, Released),
)
