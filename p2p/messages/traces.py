"""Questions about traces, the history and logs.  Each peer answers for itself; an observe key is enough.

=============  ==========================================================================
question       answer
=============  ==========================================================================
AskTrace       TracePiece
PullTrace      TracePiece, among peers; they also send it unasked, see `p2p.traces.replicator`
AskHistory     HistoryIs, some jobs at a time
AskOutput      OutputIs: what user code printed there, with its tasks
AskHeld        HeldIs: which outputs of a job are stored there
=============  ==========================================================================
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex, JobId, LongText
from membership.bounds import Many, Most, Text, UInt
from p2p.bounds import Chunk
from p2p.messages.jobs import AmendTrace
from p2p.messages.roles import Role
from p2p.messages.wire import Kind, exchange

MAX_HELD = 16_384

Sizes = Many[tuple[UInt, UInt]]
"""(number, bytes) of the parts of a trace, see `mapreduce.reports.traces.head`."""


class AskTrace(Struct, frozen=True, kw_only=True, array_like=True):
    """I have so much of a job's trace: send the next piece, or without `wants_data` say what you have."""

    number: UInt
    job: JobId
    sizes: Sizes = ()
    wants_data: bool = True


class TracePiece(Struct, frozen=True, kw_only=True, array_like=True):
    """What the sender has of a trace, and perhaps some bytes of one part.

    Attributes:
        number: It repeats the number of a client's question.
        is_current: The sender leads the job or knows of its end, so it most likely has the whole trace.
        is_answer: This piece answers a peer's question or piece.
    """

    number: UInt
    job: JobId
    sizes: Sizes = ()
    part: UInt = 0
    offset: UInt = 0
    data: Chunk = b""
    is_current: bool = False
    is_answer: bool = False


class PullTrace(Struct, frozen=True, kw_only=True, array_like=True):
    """As `AskTrace`, from peer to peer."""

    job: JobId
    sizes: Sizes


class PassAmendment(Struct, frozen=True, kw_only=True, array_like=True):
    """A client's request, from the peer that has got it to each other one."""

    request: AmendTrace


class AskHistory(Struct, frozen=True, kw_only=True, array_like=True):
    """Which finished jobs do you keep whose ids begin so?  `cursor` is that of the last answer."""

    number: UInt
    prefix: Hex = ""
    cursor: Text = ""


class HistoryIs(Struct, frozen=True, kw_only=True, array_like=True):
    """Some jobs, each a `JobSummary` in msgpack; `cursor` is "" if there are no more."""

    number: UInt
    jobs: Many[Annotated[bytes, Meta(max_length=64 << 10)]] = ()
    cursor: Text = ""


class OutputRow(Struct, frozen=True, kw_only=True, array_like=True):
    """Whole lines that one attempt printed; `serial` counts the rows of a job on a peer, from 1."""

    serial: UInt
    text: LongText
    step: Text = ""
    task: Text = ""
    attempt: UInt = 0
    attempt_id: UInt = 0


class AskOutput(Struct, frozen=True, kw_only=True, array_like=True):
    """What has this job printed on your machine after the row with this serial?"""

    number: UInt
    job: JobId
    after: UInt = 0


class OutputIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The next rows that are still stored."""

    number: UInt
    rows: Many[OutputRow] = ()
    has_more: bool = False


class AskHeld(Struct, frozen=True, kw_only=True, array_like=True):
    """Of which attempts of this job, with numbers above `after`, do you store the output?"""

    number: UInt
    job: JobId
    after: UInt = 0


class HeldIs(Struct, frozen=True, kw_only=True, array_like=True):
    """The next attempts, ascending; `MAX_HELD` of them if there may be more."""

    number: UInt
    attempts: Most[UInt] = ()


TRACE_KINDS: tuple[Kind, ...] = (
    *exchange(160, AskTrace, TracePiece, Role.OBSERVE),
    *exchange(162, AskHistory, HistoryIs, Role.OBSERVE),
    *exchange(164, AskOutput, OutputIs, Role.OBSERVE),
    Kind(tag=166, message=PullTrace, role=Role.PEER),
    Kind(tag=169, message=PassAmendment, role=Role.PEER),
    *exchange(167, AskHeld, HeldIs, Role.OBSERVE),
)
