"""A client opens channels only to peers of its release."""

from __future__ import annotations

import pytest

from membership.view import Member, NodeId
from p2p.extensions.calls.client.connection import CallConnection
from p2p.extensions.calls.client.links import Links
from p2p.messages.questions import MembersAre
from p2p.transport.keys import generate
from p2p.transport.zmq_transport import new_key_pair


def test_an_older_peer_gets_no_packet_to_refuse(monkeypatch: pytest.MonkeyPatch) -> None:
    older = Member(NodeId("a"), "127.0.0.1:29000")
    answer = MembersAre(
        number=1, cluster="ring", me="a", health=0, ring_digest=b"", members=(older,), refused={}, counters={}
    )
    monkeypatch.setattr(CallConnection, "ask_members", lambda _: answer)
    links = Links(1, [], 0.0)
    with CallConnection(generate("ring", new_key_pair), [older.address], links) as connection:
        connection.join()
    assert links.frames(0.0) == []
