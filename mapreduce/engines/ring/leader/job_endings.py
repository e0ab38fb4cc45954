"""Announces a job's end to all workers once; after a while its last leader steps down.

On `Dissolve` a worker drops all its data of the job except the result and kept steps. A worker that misses
the message goes on reporting, and gets it as the answer. If it is cut off until the leader has stepped down,
it sends `AskFate`, and gets the same answer from any keeper of the job's record.
"""

from __future__ import annotations

from itertools import islice
from math import inf

from msgspec.structs import replace

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import LeaderEffect, Send, StepDown
from mapreduce.engines.protocol.messages import MAX_PACES, Dissolve
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.leader.workers import PeerStates
from mapreduce.packing.specs.spec import JobPlan
from membership.view import View


def dissolve_of(plan: JobPlan, record: JobRecord) -> Dissolve:
    """Return the message by which the last leader or a record keeper announces a job's end."""
    graph = StageGraph(plan)
    return Dissolve(
        job=record.job,
        ballot=record.ballot,
        status=record.status,
        keep_stage=graph.result_stage if record.status is JobStatus.COMMITTED else -1,
        keep_s=plan.lives_s(has_result=record.status is JobStatus.COMMITTED),
        kept_stages=graph.kept_stages,
    )


class Ending:
    """The last leader of a job that has ended."""

    def __init__(
        self, plan: JobPlan, record: JobRecord, peers: PeerStates, config: JobsConfig, now: float
    ) -> None:
        paces = tuple(islice(((peer.node, peer.pace) for peer in peers if peer.pace), MAX_PACES))
        self.fate = replace(dissolve_of(plan, record), paces=paces)
        self._step_down_at = now + config.linger_s
        self.next_deadline = now  # when to be ticked again

    def tick(self, view: View, now: float) -> list[LeaderEffect]:
        """Announce the job's end to all peers, or step down."""
        if now >= self._step_down_at:
            self.next_deadline = self._step_down_at = inf
            return [StepDown(job=self.fate.job)]
        if now < self.next_deadline:
            return []
        self.next_deadline = self._step_down_at
        return [Send(to=member.id, message=self.fate) for member in view.ring_members]
