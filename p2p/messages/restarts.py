"""The client messages for restarting a job whose record has lost its quorum.

=============  ===================================================  =====================================
question       answer                                               who may ask
=============  ===================================================  =====================================
RestartJob     JobRestarted, when the job goes on or cannot         submit
AskVote        VoteIs                                               peers
=============  ===================================================  =====================================

What peers say among themselves is in `p2p.jobs.recovery.restart_votes`, which a client need not import.
"""

from __future__ import annotations

from msgspec import Struct

from mapreduce.packing.specs.bounds import JobId, LongText
from membership.bounds import Few, MaybeNode, Text, UInt
from p2p.messages.roles import Role
from p2p.messages.wire import exchange


class RestartJob(Struct, frozen=True, kw_only=True, array_like=True):
    """Declare the job's silent record keepers permanently lost, and continue without them."""

    number: UInt
    job: JobId


class JobRestarted(Struct, frozen=True, kw_only=True, array_like=True):
    """The job goes on, or not.

    Attributes:
        reason: It is "" if the job goes on. Otherwise it is "unknown", "ended", "quorum" (the job has one),
            "spec" (no peer has it), "busy" (another restart is under way) or "silent" (a peer does not
            answer).
        text: This line tells the user what the job goes on from, or why it does not.
        lost: These keepers of the job's record were given up.
        members: These peers keep the record from now on.
    """

    number: UInt
    reason: Text = ""
    text: LongText = ""
    lost: Few[MaybeNode] = ()
    members: Few[MaybeNode] = ()


RESTART_KINDS = exchange(56, RestartJob, JobRestarted, Role.SUBMIT)
