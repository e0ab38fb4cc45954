"""An upload keeps the client's link busy, in the order of the tasks, whatever single peers do."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from p2p.client.storing.block_sending import SILENCE_S
from p2p.client.storing.lanes import MOST_WAITING, PERIOD_S, Block, LaneCount
from tests.p2p.client.test_slow_clients import Holder, Linked
from tests.p2p.slow_link import MBIT, SlowLink

BODY = random.Random(1).randbytes(1 << 20)


class Copier(Holder):
    """A holder whose copies take `copy_s`, and that keeps only the lengths of its blocks."""

    def __init__(self, mbit: float, copy_s: float = 0.0) -> None:
        super().__init__(mbit)
        self.copy_s = copy_s
        self.client: Linked
        self.received: dict[str, int] = {}
        self.complete_at: dict[str, float] = {}

    def answer(self, message: Any) -> Any:
        answer = super().answer(replace(message, data=b"", compressed=b""))
        here = self.received.get(message.upload, 0)
        if message.offset == here:
            here = self.received[message.upload] = here + len(message.data)
        if here == len(BODY):
            self.complete_at.setdefault(message.upload, self.client.now)
        is_copied = here == len(BODY) and self.client.now >= self.complete_at[message.upload] + self.copy_s
        return replace(answer, received=here, copies=2 * is_copied)


class Upload:
    """Sends a block for each target list."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, target_lists: Sequence[str], **peers: Copier) -> None:
        self.client = Linked(monkeypatch, **peers)
        for peer in peers.values():
            peer.client = self.client
        self.most_loaded = 0
        self.blocks = [Block(number, self._read) for number in range(len(target_lists))]
        sending = self.client._sent(self.blocks, list(map(tuple, target_lists)), len(target_lists), 2)
        assert len(list(sending)) == len(target_lists)
        times = {name: at for peer in peers.values() for name, at in peer.complete_at.items()}
        self.arrivals = [times[block.upload] for block in self.blocks]

    def _read(self) -> tuple[bytes, bytes]:
        self.most_loaded = max(self.most_loaded, 1 + sum(bool(block.body) for block in self.blocks))
        return b"header", BODY


def behind_one_link(mbit: float, **peers: Copier) -> dict[str, Copier]:
    """Make the client's own link the limit."""
    own = SlowLink(mbit * MBIT)

    class Shared:
        def __init__(self, last: SlowLink) -> None:
            self.last = last
            self.arrived = last.arrived

        def send(self, message: Any, size_bytes: int, now: float) -> None:
            own.send(None, size_bytes, now)
            self.last.send(message, size_bytes, own.free_at)

    for peer in peers.values():
        peer.up = Shared(peer.up)
    return peers


def seconds_for(blocks: int, mbit: float) -> float:
    return blocks * len(BODY) / (mbit * MBIT)


def test_blocks_arrive_in_order_and_do_not_wait_for_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = behind_one_link(20, a=Copier(1000, copy_s=30), b=Copier(1000, copy_s=30))
    upload = Upload(monkeypatch, ["ab"] * 8 + ["ba"] * 8 + ["ab"] * 8, **peers)
    assert upload.arrivals == sorted(upload.arrivals)
    assert upload.arrivals[-1] < 1.05 * seconds_for(24, 20)
    assert upload.most_loaded == 1


@pytest.mark.slow
def test_a_peer_whose_copies_are_late_holds_up_only_its_own_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = behind_one_link(80, a=Copier(1000, copy_s=20), b=Copier(1000))
    upload = Upload(monkeypatch, ["ab"] * (MOST_WAITING + 1) + ["ba"] * 8, **peers)
    assert [number for number, at in enumerate(upload.arrivals) if at > 20] == [MOST_WAITING]


def test_peers_with_narrow_links_get_their_runs_side_by_side(monkeypatch: pytest.MonkeyPatch) -> None:
    target_lists = ["ab"] * 24 + ["bc"] * 24 + ["cd"] * 24
    upload = Upload(monkeypatch, target_lists, **{name: Copier(30) for name in "abcd"})
    assert max(upload.arrivals) < seconds_for(24, 30) + 3 * PERIOD_S


def test_the_link_stays_busy_while_a_dead_peer_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = behind_one_link(20, a=Copier(1000), b=Copier(1000))
    peers["a"].loses = lambda _message: True
    upload = Upload(monkeypatch, ["ab"] * 8 + ["ba"] * 16, **peers)
    assert max(upload.arrivals) < seconds_for(24, 20) + SILENCE_S / 2


def test_a_block_whose_holder_dies_before_it_is_copied_is_read_again(monkeypatch: pytest.MonkeyPatch) -> None:
    dying = Copier(1000, copy_s=30)
    dying.loses = lambda _message: len(dying.complete_at) == 3
    heir = Copier(1000)
    Upload(monkeypatch, ["ab"] * 5, a=dying, b=heir)
    assert len(heir.complete_at) == 5


def counts_on(links: Sequence[tuple[int, int]]) -> list[int]:
    """Return the lanes in each period, given the rates of each lane and of the client's link in it."""
    count = LaneCount()
    count.arrived(0, 0.0)
    found = []
    for period, (lane_rate, own_rate) in enumerate(links, start=1):
        found.append(sum(map(count.allows, range(1, 6))))
        count.arrived(min(found[-1] * lane_rate, own_rate), period * PERIOD_S)
    return found


@pytest.mark.parametrize(
    ("own_rate", "expected"), [(100, [1, 2, 1, 1, 1]), (200, [1, 2, 4, 2, 2]), (900, [1, 2, 4, 4, 4])]
)
def test_more_lanes_stay_only_if_they_are_faster(own_rate: int, expected: list[int]) -> None:
    assert counts_on([(100, own_rate)] * 5) == expected


def test_a_lane_that_slows_down_gets_help_for_a_while() -> None:
    links = [(100, 100)] * 3 + [(50, 100)] * 2 + [(100, 100)] * 4
    assert counts_on(links) == [1, 2, 1, 1, 2, 2, 2, 1, 1]
