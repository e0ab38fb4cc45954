"""A client that follows a job outlives the peers that it began with, or says how to come back."""

from __future__ import annotations

from typing import Any

import pytest

from mapreduce.engines.protocol.record import born
from membership.bounds import NodeId
from membership.view import Member
from p2p.client.connection import Moved
from p2p.client.job_client import MEMBERS_EVERY_S
from p2p.client.jobs import JobHandle
from p2p.errors import NoPeerReached
from p2p.jobs.views import view_of
from p2p.messages import jobs as q
from p2p.messages.questions import AskMembers, MembersAre
from tests.p2p.client.test_job_client import JOB, A, B, C, ScriptedClient

VIEW = view_of(born(JOB, "00", 0.0), None, members=(), epoch=0)


class Clock:
    """Passes a little with each reading."""

    now = 100.0

    def monotonic(self) -> float:
        self.now += 0.1
        return self.now

    time = monotonic


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock()
    monkeypatch.setattr("p2p.client.job_client.time", made)
    monkeypatch.setattr("p2p.client.jobs.time", made)
    return made


@pytest.mark.parametrize("first", [(A,), (A, B)], ids=["one", "two"])
def test_a_follower_moves_to_a_peer_that_joined_after_it_began(clock: Clock, first: tuple[str, ...]) -> None:
    ring = list(first)

    def peer(message: Any) -> list[Any]:
        if not isinstance(message, AskMembers):
            return [q.JobIs(number=message.number, view=VIEW)]
        members = tuple(Member(NodeId(address), address) for address in ring)
        rest: Any = {"cluster": "", "me": "", "health": 0, "ring_digest": b"", "refused": {}, "counters": {}}
        return [MembersAre(number=message.number, members=members, **rest)]

    client = ScriptedClient(dict.fromkeys(first, peer))
    followed = client.follow(JOB)
    next(followed)
    ring.append(C)
    until = clock.now + 2 * MEMBERS_EVERY_S
    while clock.now < until:
        next(followed)
    client._peers = {A: None, B: None, C: peer}
    assert next(news for news in followed if isinstance(news, Moved) and news.to == C)


def test_the_error_without_any_peer_names_the_job() -> None:
    with pytest.raises(NoPeerReached, match=JOB):
        JobHandle(ScriptedClient({A: None}), JOB).wait()
