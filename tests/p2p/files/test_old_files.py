"""Files and jobs that need nothing add no work to a new file."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from p2p.blocks import is_file_id, single_targets
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import content, copies, put

OLD = "a" * 40
NEW = "b" * 40


@pytest.fixture
def settled(ring: MemorySwarm) -> MemorySwarm:
    ring.start("a", "b")
    assert put(ring, "old", content(100), file=OLD).reason == ""
    ring.run(6)
    return ring


def test_a_settled_file_is_not_placed_again(settled: MemorySwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    placing = Mock(wraps=single_targets)  # by which these ids are placed
    monkeypatch.setattr("p2p.blocks.single_targets", placing)
    assert put(settled, "new", content(100), file=NEW).reason == ""
    settled.run(6)
    assert {call.args[0] for call in placing.call_args_list} == {NEW}


def test_a_settled_file_is_repaired_when_a_holder_loses_it(settled: MemorySwarm) -> None:
    settled.nodes["b"].engine.parts.store.drop_job(OLD)
    settled.run(6)
    assert copies(settled, 1, OLD) == [2]


def test_not_every_new_name_searches_the_whole_store_for_unfinished_jobs(
    settled: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    examining = Mock(wraps=is_file_id)
    monkeypatch.setattr("p2p.files.job_inputs.is_file_id", examining)
    for digit in "1234":
        assert put(settled, digit, content(100), file=digit * 40).reason == ""
        settled.run(0.3)
    examined = [call.args[0] for call in examining.call_args_list]
    assert examined.count(OLD) <= len(settled.nodes)
