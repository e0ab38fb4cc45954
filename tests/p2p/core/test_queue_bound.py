"""A peer whose work queue is full takes on no new work, and loses none that it has queued."""

from __future__ import annotations

from pathlib import Path

import pytest

from p2p.core import queue
from p2p.messages import jobs as q
from tests.p2p.peer.test_peer_engine import Alone


def test_messages_are_discarded_and_counted_while_the_queue_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queue, "MAX_WAITING", 3)
    monkeypatch.setattr(queue, "MAX_PER_TURN", 1)
    peer, done = Alone(tmp_path), list[float]()
    peer.advance(1.0)
    for _ in range(3):
        peer.engine.parts.queue.add(None, done.append)
    for number in (1, 2):
        peer.hear(q.AskLogs(number=number, job="0" * 32), "client")
    peer.advance(1.0)
    assert [answer.number for answer in peer.answers] == [2]
    assert (len(done), peer.engine.counters()["messages_shed"]) == (3, 1)
    peer.engine.close()
