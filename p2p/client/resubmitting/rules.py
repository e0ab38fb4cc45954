"""When a client gives a job up and submits its work again, and why that is safe.

Theory
------
A client that follows a job still has its code and its inputs. So when the ring loses the job, the client
submits what has not arrived to the peers that exist, as a *successor* with a new id. No peer has to agree
that the old job is over.

==========  ===========================================================  ==================================
state       event                                                        next
==========  ===========================================================  ==================================
submitting  the ring accepts the job                                     following
submitting  peers are lost meanwhile, or are still too few               submitting, after a pause
following   the result has arrived; the job fails, or is cancelled       ended
following   no peer answers                                              following (`p2p.client.contact`)
following   no peer knows the job                                        lost
following   only the followed peer lacks a quorum                        following, at another peer
following   all have lacked one for the grace period (`LossWatch`)       lost
following   it is idle or has failed, and an uploaded input has no copy  lost
following   a kept part, or a part of its result, has no copy            lost
lost        there is an *obstacle*                                       following, or the error
lost        there is none: the job is *abandoned*                        submitting
==========  ===========================================================  ==================================

Why it is safe
--------------
The client may be wrong: the old job may run on behind a network partition, or return with its peers.

1. *An abandoned job publishes nothing.* Only the client publishes a result, and it never reads from an
   abandoned job. Peers publish a `ring:` output by themselves, so that is an obstacle. Cancelling the old job
   only saves work, and nothing depends on its success.
2. *Tasks may run twice,* as they may within one job. `max_attempts=1`, a chosen id, `--when-alone wait` and
   `--no-resubmit` ask for less, so each is an obstacle.
3. *A lock never has two holders.* Locks belong to one job, so using one is an obstacle. But the old job may
   take its first lock after the client's last news. So while it is not known to have ended, it is a *rival*,
   and peers grant the successor no lock (`JobPlan.has_rival`).
4. *Parts fit together.* A successor has the code, the values and the list of files of the first job. If
   something has changed that it must read from disk again, it runs whole, or fails if parts are in use.
   It leaves tasks out only if the job is one map step, whose tasks are independent. Any other job runs whole,
   so the parts of a shuffle come from one run of its maps. `p2p.client.receiving.fetched_parts` deals with
   parts that the program has already read.
5. *No input is missed.* The client has no copy of `ring:` and `peers:` inputs, so they are obstacles.

Why it ends
-----------
A new id gets its keepers from the living peers. Uploads, packages and the indexes of kept steps are stored
below `.inputs/`, whose names need no voters (`p2p.files.questions`). So a successor needs no lost peer.
Because a job may itself be what kills the peers, the number of successors without a new part is bounded.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum
from math import inf

from mapreduce.packing.specs.one_run import wish_for_one_run
from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.names import is_ring
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.messages.jobs import JobView
from p2p.reasons import Condition

GRACE_S = 10.0
"""Peers that are merely restarted are back within this time. It also outlasts the lease of a lock."""
GRACE_SHARE = 0.1  # of a job's age: hours of work are worth the wait for a reboot
LONGEST_GRACE_S = 600.0
TAKEOVER_S = 3.0  # for one of two peers to continue alone, once it has declared the other dead
IDLE_S = 5.0


class Loss(Enum):
    """What the ring has lost. Messages show the value."""

    QUORUM = "most of the peers that keep a job"
    JOB = "a job with all its keepers"
    INPUT = "every copy of an uploaded input"
    PART = "every copy of a part of a result"
    KEPT_PART = "every copy of a kept part"

    @property
    def max_successors(self) -> int:
        """How often in a row it is made good. Data that keeps vanishing from a living job is no bad luck."""
        return 10 if self in (Loss.QUORUM, Loss.JOB) else 3


def obstacle_of_job(job: PlannedJob, options: SubmitOptions, remote_inputs: Sequence[str]) -> str:
    """Say why a job must not be submitted again, or return "". Only peers have the `remote_inputs`."""
    if reason := why_only_once(job, options):
        return reason
    if remote_inputs:
        return f"only peers have its input {remote_inputs[0]}"
    return ""


def why_only_once(job: PlannedJob, options: SubmitOptions) -> str:
    """Say why a job must not run twice, or return ""."""
    if wish := wish_for_one_run(job, options):
        return wish
    if options["job_id"]:
        return "its id was chosen"
    if is_ring(options["output"]):
        return "peers publish its ring: output"
    return ""


def obstacle_of_ring(members: Iterable[Member]) -> str:
    """Say why no job may be submitted again to these peers, or return ""."""
    from p2p.jobs.recovery.pair_rules import waits_when_alone  # slow to import, and needed only after a loss

    for member in members:
        if waits_when_alone(member):
            return f"peer {member.address} runs with --when-alone wait"
    return ""


class LossWatch:
    """Tells from the news of one job when to stop waiting for it. Times are monotonic seconds.

    Attributes:
        view: It is the latest status of the job.
        members: It holds every peer that was in the ring while the job was watched.
        uses_locks: A task has asked for a lock.
    """

    def __init__(self) -> None:
        self.view: JobView | None = None
        self.members: dict[NodeId, Member] = {}
        self.uses_locks = False
        self._has_newcomers = False
        self._no_quorum_since = inf
        self._suspected_at = -inf
        self._idle_since = inf

    def see(self, view: JobView, members: Sequence[Member], now: float) -> None:
        """Take the job's state and the ring's members."""
        present = {member.id: member for member in members if member.status.in_ring}
        if self.members and present.keys() - self.members.keys():
            self._has_newcomers = True
        self.members.update(present)
        suspects = {member.id for member in members if member.status is Status.SUSPECT}
        if len(view.members) == 2 and suspects.intersection(view.members):
            self._suspected_at = now
        if view.condition is Condition.QUORUM_LOST:
            self._no_quorum_since = min(self._no_quorum_since, now)
        else:
            self._no_quorum_since = inf
        has_advanced = self.view is not None and view.stages != self.view.stages
        is_at_work = (has_advanced or view.running) and view.condition is not Condition.STALLED
        if self.view is None or is_at_work or view.condition is Condition.QUORUM_LOST:
            self._idle_since = now
        self.uses_locks |= view.uses_locks
        self.view = view

    def has_lost_quorum(self, now: float) -> bool:
        """Whether the job has lacked its quorum for its whole grace period."""
        return now - self._no_quorum_since >= self._grace_s() and now - self._suspected_at >= TAKEOVER_S

    def is_idle(self, now: float) -> bool:
        """Whether no task has run for a while, or some cannot, as when they wait for an input."""
        return now - self._idle_since >= IDLE_S

    def _grace_s(self) -> float:
        if self.view is None or self._has_newcomers:  # machines that are replaced do not come back
            return GRACE_S
        return min(max(GRACE_S, GRACE_SHARE * self.view.age_s), LONGEST_GRACE_S)
