"""The repair of a job's input runs only while the other holder does not answer."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from membership.view import Member, View
from p2p.files.block_repair import BlockRepair
from p2p.files.holdings import Holdings
from p2p.files.replication import Peers

FILE = "a" * 40
ME, ABSENT, EMPTY = map(NodeId, "abc")


def look(
    *, is_silent: bool = False, is_awaited: bool = True, is_leaving: bool = False, replicas: int = 2
) -> Mock:
    """Look at a block whose other holder has not reported since its absence; return the `BlockCopies`."""
    members = [
        Member(node, f"{node}:1", meta=((DRAINING, "1"),) if is_leaving and node == ME else ())
        for node in (ME, ABSENT, EMPTY)
    ]
    view = View.of(members, 1, frozenset([ABSENT] if is_silent else []))
    replicator = Mock(
        peers=Peers.of(view, [ME, EMPTY], [ABSENT] if is_awaited else []),
        holdings=Holdings(),
        mine={FILE: 1},
        room_bytes={},
        mapped=Mock(of=lambda _file: 0),
        wanted=lambda _file: Mock(file=FILE, blocks=1, replicas=replicas),
        targets=lambda *_: [(ME, ABSENT)],
        stored_bytes=lambda *_: 10,
    )
    replicator.copies.count.return_value = replicator.copies.count_to.return_value = 0
    replicator.copies.is_sending.return_value = False
    for node in (ME, ABSENT):
        replicator.holdings.add(node, FILE, 0)
    BlockRepair(Mock(me=ME, view=view), Mock(), Mock(is_read=lambda _file: True), Mock(), replicator).tick(
        0.0
    )
    return replicator.copies


def cancels(copies: Mock) -> bool:
    is_needless, _now = copies.cancel_repairs.call_args.args
    return is_needless(FILE, 0)


def test_a_repair_stops_when_the_holder_answers_even_before_it_reports() -> None:
    copies = look()
    assert cancels(copies)
    assert not copies.send.called


@pytest.mark.parametrize(("is_silent", "is_awaited"), [(True, True), (False, False)])
def test_a_repair_goes_on_if_the_holder_is_silent_or_overdue(is_silent: bool, is_awaited: bool) -> None:
    copies = look(is_silent=is_silent, is_awaited=is_awaited)
    assert not cancels(copies)
    assert copies.send.called


def test_a_leaving_peer_does_not_rely_on_an_old_report() -> None:
    copies = look(is_leaving=True, replicas=1)
    assert not cancels(copies)
    assert copies.send.called
