"""Whom a client asks about kept parts."""

from types import SimpleNamespace

import pytest

from membership.bounds import NodeId
from membership.view import Member
from p2p.client.sending import kept_client
from p2p.client.sending.kept_client import KeptClient

RING = [Member(NodeId(name), f"{name}:1") for name in "abc"]


class Played(KeptClient):
    def __init__(self, alone_for_s):
        self.now = 0.0
        self.alone_for_s = alone_for_s
        self.peers = {member.id: member.address for member in RING}

    def ask_members(self):
        return SimpleNamespace(members=RING[:1] if self.now < self.alone_for_s else RING)

    def _learn_all(self, answer):
        pass

    def sleep(self, seconds):
        self.now += seconds


@pytest.mark.parametrize(("alone_for_s", "peers"), [(0.5, 3), (3600, 1)])
def test_a_peer_that_has_just_restarted_does_not_pass_for_the_whole_ring(monkeypatch, alone_for_s, peers):
    client = Played(alone_for_s)
    monkeypatch.setattr(
        kept_client, "time", SimpleNamespace(monotonic=lambda: client.now, sleep=client.sleep)
    )
    client.look_around()
    client.look_around()
    assert len(client.peers) == peers
    assert client.now < 11
