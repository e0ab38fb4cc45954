"""Large control frames take the data connection, so that pings do not wait behind them."""

from __future__ import annotations

import random
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.closed_ports import CLOSED, SLOW
from membership.bounds import NodeId
from membership.features import said_of_us
from membership.view import BULK_PORT_META, Member
from p2p.messages.roles import Role
from p2p.peer.loop import LARGE_BYTES, LargeFrames, frame_in
from p2p.transport.interface import BulkArrival

META = ((BULK_PORT_META, "2"), *said_of_us())
ME, FAR = (Member(NodeId(name), f"{name}:1", meta=META) for name in "ab")
SLOW_PEER = replace(FAR, meta=(*META, (SLOW, "1")))


@pytest.mark.parametrize("frame", [bytes(LARGE_BYTES), random.Random(1).randbytes(LARGE_BYTES)], ids=len)
def test_a_large_frame_arrives_as_it_was(frame: bytes) -> None:
    transport = Mock()
    assert LargeFrames(transport).take(ME, FAR, frame, 0.0)
    address, parts = transport.send_bulk.call_args.args
    arrival = frame_in(BulkArrival(tuple(map(memoryview, parts)), Role.PEER, ""))
    assert arrival is not None
    assert (address, arrival.frame) == ("b:2", frame)


@pytest.mark.parametrize("changed", [{"address": "a:3"}, {"meta": (*META, (CLOSED, "a"))}], ids=str)
def test_one_machine_and_a_closed_port_keep_the_control_connection(changed: Any) -> None:
    assert not LargeFrames(Mock()).take(ME, replace(FAR, **changed), bytes(LARGE_BYTES), 0.0)


def test_a_full_data_connection_burdens_the_control_connection_only_on_a_fast_link() -> None:
    frames = LargeFrames(Mock(send_bulk=lambda *_: False))
    assert [frames.take(ME, to, bytes(LARGE_BYTES), 0.0) for to in (FAR, SLOW_PEER)] == [False, True]


def test_a_repeat_to_a_slow_peer_waits_until_the_frame_should_have_arrived() -> None:
    transport, frame = Mock(), random.Random(1).randbytes(2 * LARGE_BYTES)
    frames = LargeFrames(transport)
    for now, sent in ((0.0, 1), (1.0, 1), (3.0, 2)):
        assert frames.take(ME, SLOW_PEER, frame, now)
        assert transport.send_bulk.call_count == sent
