"""Trains measure a link, and take neither a busy machine nor a long way for a slow one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate, count
from math import ceil
from random import Random

import msgpack
import pytest

from mapreduce.engines.ring.replicas.link_shares import FAST_BYTES_PER_S, are_alike
from membership.bounds import NodeId
from p2p.core.own_link import LEAST_BUDGET_BYTES, MOST_CREDIT_BYTES
from p2p.transfers.inbound import Received
from p2p.transfers.link_meter import NO_SESSION, LinkMeter
from p2p.transfers.traffic import Traffic
from tests.p2p.slow_link import MBIT

CLOCK_AHEAD_S = 1234.5


def measured(
    speed: float,
    *,
    known: int = 0,
    budget_bytes: int = LEAST_BUDGET_BYTES,
    way_s: float = 0.0002,
    burst_bytes: int = 0,
    read_at: Callable[[float], float] = float,
) -> LinkMeter:
    """Return a finished measurement. `read_at` tells when a receiver reads what has arrived."""
    sizes: dict[int, int] = {}

    def send(_to: NodeId, parts: Sequence[bytes]) -> bool:
        sizes[msgpack.unpackb(parts[0])[2]] = len(parts[1])
        return True

    now = 0.0
    meter = LinkMeter(
        NodeId("a"),
        [NodeId(name) for name in "bcd"],
        known,
        send,
        count().__next__,
        now,
        budget_bytes=budget_bytes,
    )
    meter.tick(now)
    while not meter.is_over:
        sent_at, train = now, list(zip(sizes, accumulate(sizes.values()), strict=True))
        sizes.clear()
        for number, end in train:
            at = read_at(sent_at + way_s + max(0, end - burst_bytes) / speed)
            now = at + way_s
            answer = Received(session=NO_SESSION, transfer=number, bytes_here=0, sent_at_s=at + CLOCK_AHEAD_S)
            meter.hear(answer, now)
    assert meter.sent_bytes <= budget_bytes
    return meter


@pytest.mark.parametrize("burst_bytes", [0, 32 << 10])
@pytest.mark.parametrize("mbit", [1, 5, 25, 250])
def test_a_link_is_measured_whatever_burst_it_allows(mbit: int, burst_bytes: int) -> None:
    meter = measured(mbit * MBIT, burst_bytes=burst_bytes)
    assert (meter.bytes_per_s, meter.is_vague) == (pytest.approx(mbit * MBIT, rel=0.05), False)


@pytest.mark.parametrize(("mbit", "is_vague"), [(2, False), (25, False), (250, True), (1000, True)])
def test_a_long_way_does_not_pass_for_a_slow_link(mbit: int, is_vague: bool) -> None:
    meter = measured(mbit * MBIT, way_s=0.01)
    assert meter.is_vague is is_vague
    assert is_vague or are_alike(meter.bytes_per_s, mbit * MBIT)


@pytest.mark.parametrize("mbit", [1000, 10_000])
def test_a_fast_link_shows_within_one_mebibyte(mbit: int) -> None:
    meter = measured(mbit * MBIT)
    assert meter.bytes_per_s >= FAST_BYTES_PER_S
    assert meter.sent_bytes < 1 << 20


@pytest.mark.parametrize("mbit", [25, 250])
def test_one_full_train_confirms_a_known_speed(mbit: int) -> None:
    meter = measured(1.1 * mbit * MBIT, known=mbit * MBIT)
    assert meter.bytes_per_s == mbit * MBIT
    assert meter.sent_bytes < 400_000


@pytest.mark.parametrize("mbit", [100, 1000])
@pytest.mark.parametrize("turn_s", [0.005, 0.02, 0.05, 0.3])
def test_busy_receivers_give_about_the_right_speed_or_a_lower_bound(mbit: int, turn_s: float) -> None:
    meters = [measured(mbit * MBIT, read_at=uneven_turns(Random(seed), turn_s)) for seed in range(50)]
    for meter in (*meters, measured(mbit * MBIT, read_at=lambda at: ceil(at / turn_s) * turn_s)):
        assert meter.bytes_per_s <= mbit * MBIT
        is_fast = meter.bytes_per_s >= FAST_BYTES_PER_S
        assert meter.is_vague or is_fast or are_alike(meter.bytes_per_s, mbit * MBIT)


def test_only_a_large_budget_tells_half_a_gigabit_from_a_whole_one() -> None:
    assert measured(500 * MBIT).is_vague
    half, whole = (measured(mbit * MBIT, budget_bytes=MOST_CREDIT_BYTES) for mbit in (500, 1000))
    assert not half.is_vague
    assert not are_alike(half.bytes_per_s, whole.bytes_per_s)


def test_much_noise_ends_a_measurement_after_one_partner() -> None:
    meter = measured(200 * MBIT, read_at=lambda at: ceil(at / 0.05) * 0.05)
    assert meter.is_vague
    assert meter.sent_bytes < LEAST_BUDGET_BYTES / 2


def test_some_milliseconds_of_noise_seldom_hide_a_slow_link() -> None:
    meters = [measured(25 * MBIT, read_at=uneven_turns(Random(seed), 0.005)) for seed in range(100)]
    assert sum(meter.is_vague for meter in meters) <= 10


def uneven_turns(random: Random, mean_s: float) -> Callable[[float], float]:
    turn_at = 0.0

    def read_at(arrived_at: float) -> float:
        nonlocal turn_at
        while turn_at < arrived_at:
            turn_at += random.expovariate(1 / mean_s)
        return turn_at

    return read_at


@pytest.mark.parametrize("chunks_per_turn", [1, 4])
def test_a_peer_that_reads_its_chunks_in_bunches_blames_no_link(chunks_per_turn: int) -> None:
    traffic = Traffic()
    for chunk in range(64):
        traffic.add(100_000, chunk // chunks_per_turn * chunks_per_turn / 16)
    assert traffic.is_slow_beside(30_000_000, 4.0) is (chunks_per_turn == 1)
