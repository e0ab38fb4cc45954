"""A peer that has missed the release of a result learns of it when it returns."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.messages.results import AskResultCopies, Released
from tests.p2p.files.test_reboots import start
from tests.p2p.jobs.results.test_result_replicator import JOB, STAGE, TTL_S, Ended


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[Ended]:
    ended = Ended(tmp_path)
    ended.run(5.0)
    yield ended
    ended.close()


def holding(swarm: Ended) -> set[str]:
    return {name for name, node in swarm.nodes.items() if JOB in node.engine.parts.store.jobs}


@pytest.mark.slow
@pytest.mark.parametrize("is_spare", [False, True])
def test_a_returning_peer_deletes_a_result_only_if_the_others_have(swarm: Ended, is_spare: bool) -> None:
    swarm.crash("d")
    swarm.nodes["a"].engine.parts.releases.announce(JOB, is_spare=is_spare)
    swarm.run(5.0)
    start(swarm, "d")
    swarm.run(12.0)
    assert holding(swarm) == (set("abcde") if is_spare else set())


def test_a_release_is_not_repeated_for_a_later_job_with_the_same_id(swarm: Ended) -> None:
    releases = swarm.nodes["a"].engine.parts.releases
    releases.hear(Released(job=JOB), swarm.now)
    ask = AskResultCopies(number=1, job=JOB, stage=STAGE, left_s=2 * TTL_S)
    releases.repeat(ask, swarm.nodes["d"].id, swarm.now)
    swarm.run(4.0)
    assert "d" in holding(swarm)
