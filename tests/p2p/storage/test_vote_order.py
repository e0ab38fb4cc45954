"""The disk ends with the latest vote, in whatever way an owner changes a register."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import born
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Record
from membership.consensus.vote_format import decode_vote
from p2p.messages.keys import JOB_KEY
from p2p.messages.leader_worker import pack_record
from tests.p2p.memory_swarm import MemorySwarm

JOB = "ab" * 16


def test_a_change_and_a_seal_in_one_turn_reach_the_disk_in_their_order(tmp_path: Path) -> None:
    swarm = MemorySwarm(tmp_path)
    node, other = swarm.start("a", "b")
    service = node.engine
    me = service.parts.registers.me
    ended = replace(born(JOB, "00" * 32, 1.0), status=JobStatus.CANCELLED, ended_at_s=1e9 + swarm.now)
    first = Record(generation=0, epoch=0, members=(me,), terminal=True, payload=pack_record(ended))
    service.parts.registers.found(JOB_KEY + JOB, first, swarm.now)
    service._performed(swarm.now)
    # A group of one finishes both rounds within this turn.
    service.parts.registers.propose(JOB, lambda record: record.payload, swarm.now)
    successor = AcceptorId(NodeId("b"), other.engine.parts.registers.me.disk)
    service.parts.registers.seal(JOB_KEY + JOB, (successor,), swarm.now)
    service._performed(swarm.now)
    on_disk = service.parts.registers._votes.load()[JOB_KEY + JOB]
    assert decode_vote(on_disk) == service.parts.registers.acceptor.get(JOB_KEY + JOB)
    swarm.close()
