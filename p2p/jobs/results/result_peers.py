"""Which peers own, hold and vote on an ended job's result, as this peer sees the ring.

See `p2p.jobs.results.result_replicator` for the protocol.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from mapreduce.engines.ring.replicas.broken_disks import broken_disks
from mapreduce.engines.ring.replicas.placement import can_work
from membership.bounds import NodeId
from membership.consensus.register import majority
from p2p.core.context import Context
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.files.block_replicator import BlockReplicator
from p2p.jobs.results.result_state import Process, ResultState
from p2p.messages.keys import JOB_KEY

STAGGER_S = 1.0
MAX_GUESSED_HOLDERS = 12


def part_key(job: str, part: int) -> str:
    """Return a part's key on the ring, whose owners get copies that are made later."""
    return f"{JOB_KEY}{job}/{part}"


@dataclass(eq=False, repr=False)
class ResultPeers:
    """Answers from the current view and registers. It has no state of its own, and sends nothing."""

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _blocks: BlockReplicator

    def staying(self) -> frozenset[Process]:
        """Return the current processes of the peers whose copies count: not draining or silent."""
        view = self._context.view
        return frozenset((one.id, one.session) for one in view if can_work(one) and one.id not in view.silent)

    def record_owners(self, job: str) -> tuple[NodeId, ...]:
        """Return the first 2R-1 owners of the job's key; none if its plan is unknown."""
        plan = self._table.plan(job)
        return () if plan is None else self._owners(JOB_KEY + job, 2 * plan.replicas - 1)

    def stagger_s(self, job: str) -> float:
        """How much later than the job's first owner this peer acts."""
        owners = self.record_owners(job)
        me = self._context.me
        return STAGGER_S * (owners.index(me) if me in owners else len(owners))

    def holders(
        self, job: str, part: int, recorded: Collection[NodeId], result: ResultState | None
    ) -> list[NodeId]:
        """Return a part's holders at our last check and at its commit, then guesses if those may not do."""
        here = self._context.member_ids().difference(broken_disks(self._context.view))
        plan = self._table.plan(job)
        known: list[NodeId] = []
        if result is not None:
            wanted = {attempt for attempt, of in result.attempts.items() if of.number == part}
            known = sorted(node for node, attempts in result.held.items() if wanted & attempts)
        found = [node for node in dict.fromkeys((*known, *recorded)) if node in here]
        # The first of the recorded holders never drops its copy. Any other holder may have, since our check.
        if plan is not None and (len(found) < plan.replicas or here.isdisjoint(recorded)):
            # Another peer may have ordered copies, for the first owners of what may have been a smaller ring.
            found += self._owners(part_key(job, part), max(2 * plan.replicas, MAX_GUESSED_HOLDERS))
            found += [node for node in sorted(here) if node not in self._blocks.ring][:MAX_GUESSED_HOLDERS]
        return list(dict.fromkeys(found))

    def is_member(self, job: str) -> bool:
        """Whether this peer votes on the job's register."""
        vote = self._registers.acceptor.get(JOB_KEY + job)
        return vote is not None and self._registers.me in vote.record.members

    def has_quorum(self, job: str) -> bool:
        """Whether a read of the job's register can succeed. Otherwise it would retransmit until expiry."""
        group = self._registers.job_group(job)
        here = self._context.member_ids()
        if group is None or not self.is_member(job):
            return False
        return sum(member.node in here for member in group.members) >= majority(group.members)

    def _owners(self, key: str, count: int) -> tuple[NodeId, ...]:
        ring = self._blocks.ring
        return ring.owners(key, count) if len(ring) else ()
