"""A spec without its variables lacks the digest that its record names."""

from __future__ import annotations

from pathlib import Path

from p2p.messages.keys import SPEC_ATTEMPT
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.jobs.results.test_result_replicator import JOB, Ended


def test_a_peer_with_the_final_record_keeps_a_spec_of_another_digest(tmp_path: Path) -> None:
    swarm = Ended(tmp_path)  # its record names a made-up digest
    parts = swarm.nodes["a"].engine.parts
    assert swarm.run(12, lambda: parts.finals.records.stored_number(JOB) > 0)
    parts._keep_only(JOB, swarm.record().spec_digest)
    assert parts.store.holds(JOB, SPEC_STAGE, SPEC_ATTEMPT)
    swarm.close()
