"""A name of --join that resolves only later is used then."""

from __future__ import annotations

import random
from math import inf

import pytest

from membership.bounds import NodeId
from membership.swim.config import LAN
from membership.swim.effects import Send
from membership.swim.swim import Swim
from membership.view import Member
from p2p.errors import NameNotResolved
from p2p.process import runner
from p2p.transport.addresses import HostPort


def test_a_peer_asks_a_seed_once_its_name_resolves(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = iter([None, HostPort("10.0.0.2", 7700)])

    def resolve(_address: HostPort) -> HostPort:
        if (found := next(answers)) is None:
            raise NameNotResolved("m2")
        return found

    monkeypatch.setattr(runner, "resolve", resolve)
    me = Member(id=NodeId("a"), address="10.0.0.1:7700", incarnation=1)
    swim = Swim(me=me, config=LAN, rng=random.Random(0))
    service = runner.LateSeeds(["m2:7700"], swim.add_seed, lambda _line: None)
    swim.start(0.0)
    service.start(0.0)
    while (now := service.next_deadline()) < inf:
        service.tick(now)
        service._thread.join()
    sent = [effect for effect in swim.tick(swim.next_deadline()) if isinstance(effect, Send)]
    assert [effect.to_address for effect in sent] == ["10.0.0.2:7700"]
