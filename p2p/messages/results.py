"""The peer messages about the result parts of ended jobs; see `p2p.jobs.result_keeper`.

=============  ==========================================================================================
AskKept        a record keeper asks all peers which parts of the result they hold; `KeptHere` answers
SendKept       it asks a holder to send a part to another peer; `KeptSent` says what became of that
KeptHurt       a holder reports to all peers that it has lost parts of a result
TimeIsOver     a former record keeper replies to a message about a job that has expired
=============  ==========================================================================================
"""

from __future__ import annotations

from msgspec import Struct

from mapreduce.specs.bounds import JobId, LongText, Stage
from membership.bounds import Finite, MaybeNode, Most, UInt
from p2p.messages.roles import Role
from p2p.messages.wire import Kind

__all__ = ["RESULT_KINDS", "AskKept", "KeptHere", "KeptHurt", "KeptSent", "SendKept", "TimeIsOver"]


class AskKept(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask which parts of a result a peer holds, and say how long to keep these and any it will receive.

    Attributes:
        number: the answer repeats it.
        stage: whose outputs are the result.
        left_s: of the job's time to live.
    """

    number: UInt
    job: JobId
    stage: Stage
    left_s: Finite


class KeptHere(Struct, frozen=True, kw_only=True, array_like=True):
    """The sender holds the whole outputs of these attempts."""

    number: UInt
    job: JobId
    attempts: Most[UInt]


class SendKept(Struct, frozen=True, kw_only=True, array_like=True):
    """Send this part to that peer, in the background."""

    number: UInt
    job: JobId
    stage: Stage
    attempt: UInt
    to: MaybeNode


class KeptSent(Struct, frozen=True, kw_only=True, array_like=True):
    """The outcome of a `SendKept`."""

    number: UInt
    job: JobId
    attempt: UInt
    to: MaybeNode
    reason: LongText = ""


class KeptHurt(Struct, frozen=True, kw_only=True, array_like=True):
    """Something of this result was damaged here, and is gone."""

    job: JobId


class TimeIsOver(Struct, frozen=True, kw_only=True, array_like=True):
    """The job has ended and expired. The sender kept its record and has since deleted it."""

    job: JobId


RESULT_KINDS: tuple[Kind, ...] = tuple(
    Kind(tag=tag, message=message, role=Role.PEER)
    for tag, message in (
        (150, AskKept),
        (151, KeptHere),
        (152, SendKept),
        (153, KeptSent),
        (154, KeptHurt),
        (155, TimeIsOver),
    )
)
