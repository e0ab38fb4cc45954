"""A peer's speed is what it delivers while a large transfer keeps its link busy."""

from __future__ import annotations

from p2p.transfers.bulk import LEAST_MEASURED_BYTES, TRUSTED_S, LinkSpeed

MB = 1_000_000


def test_small_transfers_measure_nothing() -> None:
    speed = LinkSpeed()
    speed.began(1, LEAST_MEASURED_BYTES - 1, 0.0)
    speed.delivered(1, LEAST_MEASURED_BYTES - 1, 5.0)
    speed.ended(1)
    assert speed.bytes_per_s == 0


def test_transfers_that_share_the_link_add_up_and_idle_time_does_not_count() -> None:
    speed = LinkSpeed()
    for began_at in (0.0, 60.0):
        for transfer in (1, 2):
            speed.began(transfer, MB, began_at)
        for transfer in (1, 2):
            speed.delivered(transfer, MB, began_at + 0.5)
            speed.ended(transfer)
        assert speed.bytes_per_s == 4 * MB


def test_a_slow_link_is_known_long_before_its_first_transfer_ends() -> None:
    speed = LinkSpeed()
    speed.began(1, 100 * MB, 0.0)
    speed.delivered(1, 10_000, 2.0)
    assert speed.bytes_per_s == 5_000


def test_a_transfer_to_a_frozen_peer_does_not_make_the_link_seem_slow() -> None:
    speed = LinkSpeed()
    speed.began(1, 100 * MB, 0.0)
    for second in range(2, 20):
        speed.began(second, 100, second)
        speed.delivered(second, 100, second)
        speed.ended(second)
    speed.ended(1)
    assert speed.bytes_per_s == 0


def test_an_old_measurement_is_forgotten() -> None:
    speed = LinkSpeed()
    speed.began(1, MB, 0.0)
    speed.delivered(1, MB, 2.0)
    speed.ended(1)
    speed.tick(TRUSTED_S)
    assert speed.bytes_per_s == MB // 2
    speed.tick(TRUSTED_S + 3.0)
    assert speed.bytes_per_s == 0
