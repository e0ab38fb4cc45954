"""What a leadership counts: its ballot, its attempts, and what the record does not know yet.

Attempts are numbered under the leader's ballot, so no two leaderships ever give out the same number, and none
needs to know how far an earlier one came.  Counts go into the record with the next proposal
(`mapreduce.engines.protocol.change_kinds.CommitTasks`); unsaved counts are lost with their leader.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from mapreduce.engines.protocol.change_kinds import CommitTasks, Proposal
from mapreduce.engines.protocol.messages import ATTEMPTS_PER_BALLOT
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.activity import Activity
from mapreduce.engines.ring.leader.carried_calls import CarriedCalls
from mapreduce.packing.specs.spec import JobPlan
from mapreduce.reports.traces.journal import Journal


@dataclass(slots=True)
class LeaderCounts:
    """The counts of one leadership.

    `moves` grows with each task that is granted for the first time, with each winner that is written, and
    with each report of an attempt that has advanced.
    """

    job: str
    ballot: int
    attempts: int = 0
    moves: int = 0
    unsaved: Counter[str] = field(default_factory=Counter)  # by the names of `CommitTasks`
    activity: Activity = field(default_factory=Activity)
    journal: Journal = field(default_factory=Journal)
    calls: CarriedCalls = field(init=False)

    def __post_init__(self) -> None:
        self.calls = CarriedCalls(self.journal)

    def given_back(self, attempt: int) -> None:
        """Uncount an attempt that never began, if this leadership granted it."""
        if attempt // ATTEMPTS_PER_BALLOT == self.ballot:
            self.unsaved["attempts"] -= 1

    def next_attempt(self) -> int:
        """Return an attempt number that is unique within the job."""
        self.attempts += 1
        self.unsaved["attempts"] += 1
        assert self.attempts < ATTEMPTS_PER_BALLOT
        return self.ballot * ATTEMPTS_PER_BALLOT + self.attempts


def note_chosen(journal: Journal, proposal: Proposal, plan: JobPlan, record: JobRecord) -> None:
    """Write into a leadership's journal that a proposal was chosen; `record` is the one right after it."""
    if proposal.number == 1:  # the takeover
        reads = {step.name: [plan.steps[before].name for before in step.after] for step in plan.steps}
        journal.began(proposal.leader, reads, record.totals.leader_changes)
        # The leader before may have died between a commit and its row.
        journal.committed(
            [one.attempt for stage in record.stages for one in stage.winners if one and one.attempt]
        )
    for change in proposal.changes:
        if isinstance(change, CommitTasks):
            journal.committed([commit.attempt for commit in change.commits])
