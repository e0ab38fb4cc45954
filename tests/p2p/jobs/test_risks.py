"""A silent keeper is replaced before its verdict, and a job says when it would not survive another loss."""

from __future__ import annotations

from dataclasses import replace

import pytest

from membership.swim.config import LOCAL
from tests.p2p.jobs.recovery.test_pairs import begin, join, keepers, swarm, view  # noqa: F401 - `swarm` is a fixture
from tests.p2p.memory_swarm import MemorySwarm

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("lost", [0, 1], ids=["leader", "follower"])
def test_a_job_is_at_risk_from_the_silence_of_a_keeper_until_another_has_replaced_it(
    swarm: MemorySwarm,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
    lost: int,
) -> None:
    monkeypatch.setattr(
        "tests.p2p.memory_swarm.LOCAL", replace(LOCAL, suspicion_mult=100.0, refused_mult=400.0)
    )
    group = begin(swarm, "abc")
    assert view(swarm, group[2]).risk == ""
    swarm.crash(group.pop(lost).id)
    swarm.run(4.0)
    assert view(swarm, group[1]).risk == "only 2 of its 3 record keepers answer"
    new = join(swarm, "d", group[0])
    swarm.run(3.0)
    assert len(new.engine.parts.context.member_ids()) == 4  # nobody is dead yet
    assert (keepers(new), view(swarm, new).risk) == ({"d", *(one.id for one in group)}, "")


@pytest.mark.parametrize(
    ("peers", "with_locks", "risk"),
    [("a", False, "only one peer"), ("ab", False, ""), ("ab", True, "task.lock")],
)
def test_a_pair_is_safe_unless_its_job_uses_locks(
    swarm: MemorySwarm,  # noqa: F811
    peers: str,
    with_locks: bool,
    risk: str,
) -> None:
    said = view(swarm, begin(swarm, peers, with_locks=with_locks)[0]).risk
    assert (risk in said, bool(said)) == (True, bool(risk))


def test_a_leader_without_its_followers_does_not_claim_to_be_the_only_keeper(
    swarm: MemorySwarm,  # noqa: F811
) -> None:
    leader, *followers = begin(swarm, "abc")
    for follower in followers:
        swarm.crash(follower.id)
    swarm.run(4.0)
    assert view(swarm, leader).risk == "only 1 of its 3 record keepers answers"
