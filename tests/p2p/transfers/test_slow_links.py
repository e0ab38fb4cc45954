"""Transfers over links that are slow and lose nothing."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from pathlib import Path

import msgpack
import pytest
import zstandard

from membership.bounds import NodeId
from p2p.storage.store import Store
from p2p.transfers.bulk import Bulk, BulkEvent, Sent
from p2p.transfers.chunk_codec import compress, decompress
from p2p.transfers.pace import WINDOW_BYTES, Pace
from p2p.transfers.traffic import Traffic
from p2p.transport.interface import MAX_BULK_BYTES
from tests.p2p.slow_link import MBIT, SlowLink
from tests.p2p.transfer_pair import JOB, A, B, is_busy, source

NOISE = random.Random(1).randbytes(1_000_000)


def transfer(
    directory: Path,
    link: SlowLink,
    bodies: Sequence[bytes],
    *,
    is_far: bool = True,
    each_step: Callable[[], None] = lambda: None,
) -> float:
    """Send the bodies, check that they arrive, and return how long that took."""
    now, store = 0.0, Store(str(directory / B))

    def send(_to: NodeId, parts: Sequence[bytes]) -> bool:
        link.send(parts, sum(map(len, parts)), now)
        return True

    sender = Bulk(
        me=A,
        session=1,
        store=Store(str(directory / A)),
        send_chunk=send,
        is_far=lambda _: is_far,
    )
    receiver = Bulk(me=B, session=1, store=store, send_chunk=send)
    events: list[BulkEvent] = []
    for number, body in enumerate(bodies):
        events += sender.send(JOB, 0, [source(directory, str(number), body, number)], B, number, now)
    while is_busy(sender):
        now += 0.02
        each_step()
        for parts in link.arrived(now):
            for _, answer in receiver.inbound.take([memoryview(part) for part in parts], now):
                events += sender.receive(answer, B, now)
        events += sender.tick(now)
    assert [type(event) for event in events] == [Sent] * len(bodies)
    for number, body in enumerate(bodies):
        located = store.find(JOB, 0, number)
        assert located is not None
        assert store.read(located) == body
    return now


@pytest.mark.parametrize("count", [1, 10])
@pytest.mark.parametrize("mbit", [0.25, 1, 10])
def test_a_slow_link_is_kept_busy_carries_nothing_twice_and_has_a_short_queue(
    tmp_path: Path, mbit: float, count: int
) -> None:
    link = SlowLink(mbit * MBIT)
    took_s = transfer(tmp_path, link, [NOISE[: len(NOISE) // count]] * count)
    assert link.carried < 1.02 * len(NOISE)
    assert took_s < 1.05 * len(NOISE) / link.bytes_per_s + 0.3
    assert link.longest_wait_s < 0.7


def test_a_link_that_slows_down_under_a_full_window_carries_nothing_twice(tmp_path: Path) -> None:
    link = SlowLink(1000 * MBIT)

    def slow_down() -> None:
        if link.carried > 4_000_000:
            link.bytes_per_s = MBIT

    transfer(tmp_path, link, [NOISE * 9], each_step=slow_down)
    assert link.carried < 1.01 * 9 * len(NOISE)


@pytest.mark.parametrize("is_far", [True, False])
def test_chunks_are_compressed_only_for_another_machine(tmp_path: Path, is_far: bool) -> None:
    link, text = SlowLink(10 * MBIT), NOISE[:200_000].hex().encode()
    transfer(tmp_path, link, [text], is_far=is_far)
    assert (link.carried < 0.6 * len(text)) if is_far else (link.carried > len(text))


def flow(pace: Pace, link: SlowLink, seconds: float, step_s: float, now: float = 0.0) -> None:
    for step in range(int(seconds / step_s)):
        at = now + step * step_s
        for flight in link.arrived(at):
            pace.arrived(flight, at)
        while pace.has_room:
            link.send(pace.sent(pace.chunk_bytes, pace.chunk_bytes, at), pace.chunk_bytes, at)


@pytest.mark.parametrize(("mbit", "is_slow"), [(100, True), (10_000, False)])
def test_compression_stops_on_a_link_that_is_faster_than_the_codec(mbit: int, is_slow: bool) -> None:
    pace = Pace(is_near=False)
    flow(pace, SlowLink(mbit * MBIT, 0.0005), 1.0, 0.001)
    assert pace.is_slow is is_slow


def test_a_chunk_holds_more_plain_bytes_while_they_compress_but_never_more_than_the_window() -> None:
    pace = Pace(is_near=False, first_bytes=256 << 10)
    pace.compressed(NOISE[:20_000] + bytes(30_000))
    assert pace.chunk_bytes == pace.window_bytes // 2
    pace.compressed(bytes(50_000))
    assert pace.chunk_bytes == pace.window_bytes
    pace.compressed(NOISE[:50_000])
    assert pace.chunk_bytes == pace.window_bytes // 4


@pytest.mark.parametrize("mbit", [1, 10])
def test_the_queue_stays_short_when_data_stops_compressing(tmp_path: Path, mbit: float) -> None:
    link = SlowLink(mbit * MBIT)
    transfer(tmp_path, link, [(NOISE[:500_000] + bytes(2_000_000)) * 3])
    assert link.longest_wait_s < 0.7


def test_a_burst_that_passes_at_once_does_not_stop_compression() -> None:
    pace = Pace(is_near=False)
    for flight in [pace.sent(8 << 10, 20 << 10, 0.0) for _ in range(4)]:
        pace.arrived(flight, 0.0002)
    assert pace.is_slow


def test_acknowledgements_that_piled_up_do_not_stop_compression() -> None:
    pace = Pace(is_near=False)
    flights = [pace.sent(400_000, 1_000_000, 0.0) for _ in range(8)]
    flights.append(pace.sent(400_000, 1_000_000, 1.0))
    for flight in flights:
        pace.arrived(flight, 1.03)
    assert pace.is_slow


@pytest.mark.parametrize("delay_s", [0.1, 0.6])
def test_a_long_round_trip_is_not_taken_for_a_slow_link(delay_s: float) -> None:
    pace = Pace(is_near=False)
    flow(pace, SlowLink(1000 * MBIT, delay_s), 15.0, 0.01)
    assert pace.window_bytes == WINDOW_BYTES


def test_the_window_recovers_from_a_delay_that_others_cause() -> None:
    pace, link = Pace(is_near=False), SlowLink(1000 * MBIT)
    flow(pace, link, 1.0, 0.01)
    link.delay_s = 0.6
    flow(pace, link, 20.0, 0.01, now=1.0)
    assert pace.window_bytes == WINDOW_BYTES


@pytest.mark.parametrize(("mbit", "is_saturated"), [(2, True), (1000, False)])
def test_a_sender_knows_a_saturated_link(mbit: int, is_saturated: bool) -> None:
    pace = Pace(is_near=False)
    flow(pace, SlowLink(mbit * MBIT), 3.0, 0.01)
    assert (pace.saturated_s(3.0) > 1.0) is is_saturated
    assert not pace.saturated_s(5.0)


@pytest.mark.parametrize(
    ("arrivals", "is_saturated"),
    [((0.2, 3.2, 3.3), False), ((0.2, 0.7, 1.3, 4.3), False), ((3.0, 6.0), True), ((0.2, 3.2, 6.2), True)],
)
def test_an_outage_is_no_saturation_but_a_collapse_is(arrivals: Sequence[float], is_saturated: bool) -> None:
    pace = Pace(is_near=False)
    first, *flights = [pace.sent(64 << 10, 64 << 10, 0.0) for _ in range(8)]
    pace.arrived(first, 0.01)
    for flight, now in zip(flights, arrivals, strict=False):
        pace.arrived(flight, now)
    assert (pace.saturated_s(arrivals[-1]) > 1.0) is is_saturated


@pytest.mark.parametrize(
    ("earlier_mbit", "sender_mbit", "receiver_mbit", "is_slow"),
    [
        (100, 2, 2, True),
        (2, 2, 2, False),
        (100, 100, 2, False),
        (100, 2, 100, False),
        (250, 25, 25, True),
        (10_000, 100, 100, False),
    ],
)
def test_a_receiver_is_slow_only_if_it_moves_little_and_its_sender_could_move_much_more(
    earlier_mbit: int, sender_mbit: int, receiver_mbit: int, is_slow: bool
) -> None:
    sender, receiver = Traffic(), Traffic()
    for step in range(400):
        sender.add((earlier_mbit if step < 100 else sender_mbit) * MBIT // 100, step / 100)
        receiver.add(receiver_mbit * MBIT // 100, step / 100)
    assert receiver.is_slow_beside(sender.unused_peak(4.0), 4.0) is is_slow


def test_a_chunk_never_expands_beyond_its_limit(tmp_path: Path) -> None:
    bomb = compress(bytes(MAX_BULK_BYTES + 1))
    unsized = zstandard.ZstdCompressor(write_content_size=False).compress(bytes(1000))
    assert decompress(compress(bytes(1000)), 1000) == bytes(1000)
    assert [decompress(bad, 1000) for bad in (bomb, unsized, b"", b"junk", compress(bytes(1000))[:-2])] == [
        b""
    ] * 5
    receiver = Bulk(me=B, session=1, store=Store(str(tmp_path)), send_chunk=lambda *_: True)
    parts = (msgpack.packb([A, 1, 1, 0, (), True]), b"", bomb)
    assert receiver.inbound.take([memoryview(part) for part in parts], 0.0) == []


def test_a_receiver_that_has_been_as_fast_as_its_sender_is_not_slow_in_a_lull() -> None:
    sender, receiver = Traffic(), Traffic()
    for step in range(400):
        for traffic in (sender, receiver):
            traffic.add((100 if step < 100 else 2) * MBIT // 100, step / 100)
    assert not receiver.is_slow_beside(sender.unused_peak(4.0), 4.0)


def test_a_burst_of_acknowledgements_does_not_make_a_sender_look_faster_than_its_link() -> None:
    sender = Traffic()
    for step in range(400):
        is_stalled = 100 <= step < 150
        sender.add(0 if is_stalled else (51 if step == 150 else 1) * 30 * MBIT // 100, step / 100)
    assert sender.unused_peak(4.0) == 0
