"""The copies for one peer go in order, a few at a time, and none goes twice."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from membership.bounds import NodeId
from p2p.blocks import attempt_of
from p2p.files.copies import OFFER_S, BlockCopies
from p2p.messages.file_upkeep import CopyEqual
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.bulk import SendFailed, Sent

FILE = "a" * 40
PEER = NodeId("b")


class Sender:
    """A peer with five blocks, of which two fit on the link."""

    def __init__(self, folder: Path) -> None:
        store = Store(str(folder), syncs=None)
        for block in range(5):
            store.put(FILE, FILE_STAGE, block, attempt_of(block), bytes(10))
        self.context = Mock()
        self.transfers = Mock(is_under_way=Mock(return_value=False))
        self.ended: list[tuple[int, bool]] = []
        self.copies = BlockCopies(self.context, store, self.transfers, self._end)

    def _end(self, _file: str, block: int, _node: NodeId, is_stored: bool, _now: float) -> None:
        self.ended.append((block, is_stored))

    def send_all(self, **more: Any) -> None:
        for block in range(5):
            self.copies.send(FILE, block, PEER, 0.0, is_repair=False, **more)

    @property
    def started(self) -> list[int]:
        return [call.args[2][0].entry.task for call in self.transfers.send.call_args_list]

    def finish(self, number: int, event: object) -> None:
        self.transfers.send.call_args_list[number].args[5](event, 1.0)


@pytest.fixture
def sender(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Sender:
    monkeypatch.setattr("p2p.files.copies.BYTES_AT_A_TIME", 20)
    return Sender(tmp_path)


def test_a_copy_waits_for_the_earlier_ones_and_not_if_the_peer_has_got_the_block(sender: Sender) -> None:
    sender.send_all()
    sender.send_all()
    assert sender.started == [0, 1]
    sender.copies.on_holds(PEER, FILE, 0b100, 1.0)
    sender.finish(0, Sent(tag=None, size_bytes=10))
    assert sender.started == [0, 1, 3]
    assert sender.ended == [(2, True), (0, True)]


def test_the_copies_behind_a_failed_one_fail_too(sender: Sender) -> None:
    sender.send_all()
    sender.finish(0, SendFailed(tag=None, reason="no answer"))
    assert sender.ended == [(block, False) for block in (0, 2, 3, 4)]
    assert sender.copies.count(without=()) == 1


def test_a_block_that_the_peer_is_fetching_is_not_sent_besides(sender: Sender) -> None:
    sender.transfers.is_under_way.return_value = True
    sender.send_all()
    sender.copies.tick(OFFER_S)
    sender.copies.on_holds(PEER, FILE, 0b11111, OFFER_S)
    assert sender.started == []
    assert sorted(sender.ended) == [(block, True) for block in range(5)]


def test_offers_that_are_not_taken_are_followed_by_the_bytes_in_order(sender: Sender) -> None:
    sender.send_all(offer=CopyEqual(header=b"header"))
    assert (sender.context.send.call_count, sender.copies.next_deadline()) == (2, OFFER_S)
    sender.copies.tick(OFFER_S)
    sender.finish(0, Sent(tag=None, size_bytes=10))
    assert (sender.context.send.call_count, sender.started) == (2, [0, 1, 2])


def test_offers_fail_with_their_peer(sender: Sender) -> None:
    sender.send_all(offer=CopyEqual(header=b"header"))
    sender.copies.peer_is_gone(NodeId("other"), 1.0)
    assert sender.ended == []
    sender.copies.peer_is_gone(PEER, 1.0)
    sender.copies.tick(OFFER_S)
    assert sorted(sender.ended) == [(block, False) for block in range(5)]
    assert (sender.started, sender.copies.count(without=())) == ([], 0)


def test_the_copy_of_a_block_that_is_gone_fails(sender: Sender) -> None:
    sender.copies.send(FILE, 5, PEER, 0.0, is_repair=True)
    assert sender.ended == [(5, False)]


def test_needless_repairs_stop_unless_a_put_waits_for_them(sender: Sender) -> None:
    for block in range(5):
        sender.copies.send(FILE, block, PEER, 0.0, is_repair=True)
    sender.copies.send(FILE, 1, PEER, 0.0, is_repair=False)
    sender.copies.cancel_repairs(lambda _file, block: block < 4, 1.0)
    sender.transfers.cancel.assert_called_once_with(("block", FILE, 0, PEER))
    assert (sender.started, sender.ended, sender.copies.count_to(PEER)) == ([0, 1, 4], [], 2)
