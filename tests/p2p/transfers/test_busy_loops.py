"""Compression follows the speed of the link, not that of the loop."""

from __future__ import annotations

from statistics import mean

import pytest

from p2p.transfers.compression import Delivered
from p2p.transfers.pace import Pace
from tests.p2p.slow_link import MBIT, SlowLink


class Flow:
    """An endless transfer of data that shrinks to `share`. Compressing takes the loop's time."""

    def __init__(self, mbit: int, *, codec_bytes_per_s: float = 300e6, is_inward: bool = False) -> None:
        self.link = SlowLink(mbit * MBIT, 0.0005)
        self.now = 0.0
        self.share = 1 / 3
        self.is_link_idle = False
        self._pace = Pace(is_near=False, is_link_idle=lambda: self.is_link_idle)
        self.codec_bytes_per_s = codec_bytes_per_s
        self._is_inward = is_inward

    def run(self, seconds: float, turn_s: float = 0.002) -> float:
        """Return the share of the bytes that were compressed. Nothing stays in flight."""
        pace = self._pace
        until = self.now + seconds
        all_bytes = compressed_bytes = 0
        while self.now < until or pace.out_bytes:
            turn_at = self.now
            for flight in self.link.arrived(turn_at):
                pace.arrived(flight, turn_at)
            while pace.has_room and turn_at < until:
                plain = wire = pace.chunk_bytes
                all_bytes += plain
                if pace.is_slow:
                    wire = int(plain * self.share)
                    pace.shrank(plain, wire, plain / self.codec_bytes_per_s)
                    compressed_bytes += plain
                    self.now += plain / self.codec_bytes_per_s
                self.link.send(pace.sent(plain if self._is_inward else wire, plain, turn_at), wire, self.now)
            self.now += turn_s
        return compressed_bytes / all_bytes


def test_busy_spells_and_pauses_do_not_start_compression_on_a_fast_link() -> None:
    flow = Flow(10_000)
    flow.run(0.5)
    for _ in range(5):
        flow.now += 60
        assert flow.run(1.5, turn_s=0.1) < 0.05  # single chunks, which time the codec
        flow.run(0.02, turn_s=0.02)


@pytest.mark.parametrize("is_inward", [False, True])
@pytest.mark.parametrize(("share", "codec_bytes_per_s"), [(0.1, 1000e6), (0.36, 600e6), (0.42, 345e6)])
@pytest.mark.parametrize("mbit", [500, 940])
def test_logs_rows_and_books_are_compressed_up_to_a_gigabit(
    mbit: int, share: float, codec_bytes_per_s: float, is_inward: bool
) -> None:
    flow = Flow(mbit, codec_bytes_per_s=codec_bytes_per_s, is_inward=is_inward)
    flow.share = share
    assert flow.run(5) > 0.95


@pytest.mark.parametrize("is_inward", [False, True])
@pytest.mark.parametrize(("share", "codec_bytes_per_s"), [(0.1, 1000e6), (0.1, 300e6), (0.42, 345e6)])
def test_the_same_data_stays_raw_at_ten_gigabits(
    share: float, codec_bytes_per_s: float, is_inward: bool
) -> None:
    flow = Flow(9400, codec_bytes_per_s=codec_bytes_per_s, is_inward=is_inward)
    flow.share = share
    flow.run(0.5)
    assert flow.run(3) < 0.01


def test_a_gigabit_is_raw_while_the_cores_are_busy_and_compressed_afterwards() -> None:
    flow = Flow(940, codec_bytes_per_s=600e6)
    flow.run(1)
    flow.codec_bytes_per_s = 100e6
    flow.run(1)
    assert flow.run(5) < 0.01
    flow.codec_bytes_per_s = 600e6
    flow.run(5)
    assert flow.run(2) > 0.9


def test_a_trial_on_a_slow_link_ends_after_one_window() -> None:
    flow = Flow(100)
    raw_share = 1 - flow.run(3)
    raw_bytes = flow.link.carried * raw_share / (raw_share + (1 - raw_share) * flow.share)
    assert 0 < raw_bytes < 0.4 * flow.link.bytes_per_s


@pytest.mark.parametrize("codec_bytes_per_s", [20e6, 40e6, 80e6])
def test_a_loop_that_is_busy_compressing_finds_out_that_its_link_is_fast(codec_bytes_per_s: float) -> None:
    flow = Flow(10_000, codec_bytes_per_s=codec_bytes_per_s)
    flow.run(2)
    assert flow.run(1) == 0


@pytest.mark.parametrize("mbit", [50, 200])
def test_a_link_that_turns_slow_is_compressed_again(mbit: int) -> None:
    flow = Flow(10_000)
    flow.run(0.5)
    flow.link.bytes_per_s = mbit * MBIT
    flow.run(4)
    assert flow.run(10) > 0.95


@pytest.mark.parametrize("is_inward", [False, True])
@pytest.mark.parametrize(("mbit", "is_compressed"), [(250, True), (600, False)])
def test_saving_a_quarter_pays_only_on_slower_links(mbit: int, is_compressed: bool, is_inward: bool) -> None:
    flow = Flow(mbit, is_inward=is_inward)
    flow.share = 0.75
    flow.run(1)
    assert flow.run(5) == pytest.approx(float(is_compressed), abs=0.06)


@pytest.mark.parametrize("is_inward", [False, True])
@pytest.mark.parametrize(("mbit", "is_compressed"), [(100, True), (200, True), (250, True), (1000, False)])
def test_an_overloaded_machine_compresses_only_for_a_slow_link(
    mbit: int, is_compressed: bool, is_inward: bool
) -> None:
    flow = Flow(mbit, codec_bytes_per_s=80e6, is_inward=is_inward)
    flow.share = 0.75
    shares = []
    for _ in range(12):
        flow.run(0.2, turn_s=0.03)  # if all turns were long, a gigabit would look like 200 Mbit/s
        shares.append(flow.run(1, turn_s=0.1))
    assert mean(shares[2:]) == pytest.approx(float(is_compressed), abs=0.06)


def test_late_answers_cause_no_compression_while_the_kernel_finds_the_link_idle() -> None:
    flow = Flow(100)  # the speed of starved processes
    flow.is_link_idle = True
    flow.run(1)
    assert flow.run(10) == 0
    flow.is_link_idle = False
    flow.run(1)
    assert flow.run(5) > 0.95


@pytest.mark.parametrize(("share", "is_compressed"), [(0.1, True), (0.42, False)])
def test_busy_cores_compress_only_what_saves_them_work(share: float, is_compressed: bool) -> None:
    flow = Flow(940, codec_bytes_per_s=600e6)
    flow.share = share
    flow.is_link_idle = True
    flow.run(1)
    assert flow.run(5) == pytest.approx(float(is_compressed), abs=0.05)


def test_a_link_that_is_idle_between_bursts_stays_compressed() -> None:
    flow = Flow(8)
    flow.is_link_idle = True
    assert flow.run(5) == 1


def test_a_flow_notices_that_its_data_now_compresses_well() -> None:
    flow = Flow(500)
    flow.share = 0.75
    flow.run(2)
    flow.share = 0.2
    flow.run(4)
    assert flow.run(5) > 0.5


def test_flows_that_fill_a_fast_link_together_are_not_compressed_but_a_slow_one_beside_them_is() -> None:
    by_all = Delivered()
    flows = [
        (Pace(is_near=False, by_all=by_all), SlowLink(mbit * MBIT, 0.0005)) for mbit in (330, 330, 330, 50)
    ]
    for now in (turn / 500 for turn in range(1000)):
        for pace, link in flows:
            for flight in link.arrived(now):
                pace.arrived(flight, now)
            while pace.has_room:
                link.send(pace.sent(pace.chunk_bytes, pace.chunk_bytes, now), pace.chunk_bytes, now)
    assert [pace.is_slow for pace, _ in flows] == [False, False, False, True]


def test_chunks_that_arrive_fast_because_they_were_compressed_prove_nothing() -> None:
    assert Flow(400, codec_bytes_per_s=3e9, is_inward=True).run(10) > 0.5


def test_a_client_fetches_nothing_uncompressed_over_a_slow_link() -> None:
    assert Flow(50, is_inward=True).run(10) == 1


@pytest.mark.parametrize(("trip_s", "chunks"), [(0.01, 2), (0.2, 4)])
def test_a_flow_with_prompt_answers_fills_its_window_with_fewer_chunks(trip_s: float, chunks: int) -> None:
    pace = Pace(is_near=False, first_bytes=1 << 20)
    pace.arrived(pace.sent(1000, 1000, 0.0), trip_s)
    assert pace.window_bytes == chunks * pace.chunk_bytes
