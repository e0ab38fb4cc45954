"""A leader whose heartbeats stop is probed at once, however seldom its peers probe otherwise."""

from __future__ import annotations

from dataclasses import replace

import pytest

from membership.probing.roster import Roster
from membership.swim.config import LOCAL
from membership.view import Status
from tests.p2p.jobs.recovery.test_pairs import begin, swarm  # noqa: F401 - `swarm` is a fixture
from tests.p2p.memory_swarm import MemorySwarm


@pytest.mark.slow
def test_a_silent_leader_is_probed_out_of_turn(swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setattr("tests.p2p.memory_swarm.LOCAL", replace(LOCAL, suspicion_mult=100.0))
    leader, follower, other = begin(swarm, "abc")
    # The leader's turn never comes.
    monkeypatch.setattr(Roster, "next", lambda roster, _: other.id if other.id in roster else follower.id)
    swarm.run(1.0)
    del swarm.nodes[leader.id]  # it is frozen, and its connections stay
    try:
        assert swarm.run(3.0, lambda: follower.peer.swim.get(leader.id).status is Status.SUSPECT)
    finally:
        swarm.nodes[leader.id] = leader
