"""Both ends of a channel against each other, over a link that loses, doubles and delays packets."""

import random

import pytest
from msgspec.structs import replace

from p2p.errors import WireError
from p2p.extensions.calls.peer import channel
from p2p.extensions.calls.peer.channel import Channel, client_end, peer_end
from p2p.messages.calls import BatchReport, Packet, RecallBatch, RunBatch, ToClient, ToPeer


def opened() -> tuple[Channel[ToPeer, ToClient], Channel[ToClient, ToPeer]]:
    client = client_end(1, 0.0)
    peer = peer_end(2, 0.0)
    peer.receive(client.packets(0.0)[0], 0.0)
    client.receive(peer.packets(0.0)[0], 0.0)
    return client, peer


@pytest.mark.parametrize("seed", range(20))
def test_messages_arrive_once_and_in_order_on_a_faulty_link(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(channel, "PACKET_BYTES", 50)
    monkeypatch.setattr(channel, "WINDOW_BYTES", 400)
    rng = random.Random(seed)
    client = client_end(1, 0.0)
    peer = peer_end(2, 0.0)
    batches = [RunBatch(number, "ab", rng.randbytes(rng.choice((0, 9, 700))), 0.1) for number in range(30)]
    for batch in batches:
        client.send(batch)
    answers: list[ToClient] = []
    arrivals: dict[int, list[Packet]] = {}
    for step in range(5_000):
        now = step / 10
        for packet in client.packets(now) + peer.packets(now):
            for _ in range(rng.choice((0, 1, 1, 1, 2))):
                arrivals.setdefault(step + rng.choice((0, 0, 0, 1, 30)), []).append(packet)
        for packet in arrivals.pop(step, ()):
            if packet.sender == peer.own_id:
                answers += client.receive(packet, now)
                continue
            for message in peer.receive(packet, now):
                assert isinstance(message, RunBatch)
                peer.send(BatchReport(message.batch, message.calls))
        if not client.backlog_bytes and not peer.backlog_bytes:
            break
    assert answers == [BatchReport(batch.batch, batch.calls) for batch in batches]
    assert client.backlog_bytes == peer.backlog_bytes == 0


def test_a_silent_end_is_sent_one_window_and_no_copies() -> None:
    _, peer = opened()
    peer.send(BatchReport(1, bytes(2 * channel.WINDOW_BYTES)))
    sent_bytes = sum(len(packet.data) for now in range(120) for packet in peer.packets(now))
    assert sent_bytes == channel.WINDOW_BYTES


def test_a_restarted_peer_takes_nothing_of_an_old_stream() -> None:
    client, _ = opened()
    client.send(RecallBatch(1))
    assert peer_end(3, 0.0).receive(client.packets(0.0)[0], 0.0) == []


@pytest.mark.parametrize("fields", [{"received": 9}, {"data": b"\xff" * 4}, {"data": b"\1\0\0\0\xc1"}])
def test_a_packet_that_breaks_the_protocol_is_an_error(fields: dict[str, object]) -> None:
    client, peer = opened()
    with pytest.raises(WireError):
        peer.receive(replace(client.packets(9.0)[0], **fields), 9.0)


def test_both_ends_probe_until_all_bytes_are_acknowledged() -> None:
    client, peer = opened()
    assert client.next_deadline() == channel.KEEP_ALIVE_S
    client.send(RecallBatch(1))
    peer.receive(client.packets(0.0)[0], 0.0)
    assert client.next_deadline() == peer.next_deadline() == channel.PROBE_S


def test_an_end_sends_no_bytes_before_it_is_bound() -> None:
    client = client_end(1, 0.0)
    client.send(RecallBatch(1))
    assert [packet.data for packet in client.packets(0.0)] == [b""]
