"""A client moves blocks, parts and specs over slow links."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
import xxhash
from msgspec.msgpack import encode

from p2p.client.contact import Contact
from p2p.client.paced import PacedClient
from p2p.client.storing.block_sending import MOST_RESENT_BYTES, SILENCE_S, BlockSender, _is_worth_moving
from p2p.client.storing.lanes import Block, Lanes
from p2p.errors import NoPeerReached
from p2p.jobs.submitting.submissions import Uploads
from p2p.messages import files as f
from p2p.messages import jobs as q
from p2p.transfers.chunk_codec import compress, decompress
from p2p.transfers.pace import Pace
from p2p.transport.tunnel import route_of
from tests.p2p.slow_link import MBIT, SlowLink

TEXT = random.Random(1).randbytes(600_000).hex().encode()
ROW = q.PartRow(
    part=0, stage=0, attempt=1, digest=xxhash.xxh3_128_digest(TEXT), size_bytes=len(TEXT), holders=("a",)
)


class Holder:
    """A peer that takes blocks and specs, and has `TEXT` as a part."""

    def __init__(self, mbit: float) -> None:
        self.up, self.down = SlowLink(mbit * MBIT), SlowLink(mbit * MBIT)
        self.uploads = Uploads()
        self.before: SlowLink | None = None  # a link whose queue also delays this one
        self.blocks: dict[str, bytes] = {}
        self.loses: Callable[[Any], bool] = lambda _message: False

    def answer(self, message: Any) -> Any:
        if isinstance(message, q.Upload):
            return self.uploads.take(message, 0.0)
        if isinstance(message, q.ReadPart):
            data = TEXT[message.offset :][: message.most_bytes]
            compressed = compress(data) if message.may_compress else b""
            return q.PartChunk(
                number=message.number, offset=0, data=b"" if compressed else data, compressed=compressed
            )
        here = self.blocks.get(message.upload, b"")
        if message.offset == len(here):
            here += decompress(message.compressed, q.CHUNK_BYTES) if message.compressed else message.data
        self.blocks[message.upload] = here
        return f.BlockPut(
            number=message.number,
            upload=message.upload,
            received=len(here),
            copies=int(here == TEXT),
        )


class Linked(BlockSender, PacedClient):
    """A client whose clock advances while it waits."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **peers: Holder) -> None:
        self.now, self.peers = 0.0, peers
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        self._addresses, self._unresolved, self._failed = list(peers), {}, {}
        self.contact = Contact()
        self._route, self._route_changes = partial(route_of, ""), 0
        self._number, self._timeout_s = 0, 3.0
        self._paces, self._silent = {}, set()

    def _pace(self, address: str, *, is_inward: bool = False) -> Pace:
        return self._paces.setdefault((address, is_inward), Pace(is_near=False))

    def _send(self, address: str, message: Any) -> None:
        peer = self.peers[address]
        peer.up.send(
            message, len(encode(message)), max(self.now, peer.before.free_at if peer.before else 0.0)
        )

    def _arrived(self, _timeout_s: float) -> list[Any]:
        self.now += 0.02
        for peer in self.peers.values():
            for message in peer.up.arrived(self.now):
                if not peer.loses(message):
                    answer = peer.answer(message)
                    peer.down.send(answer, len(encode(answer)), self.now)
        return [message for peer in self.peers.values() for message in peer.down.arrived(self.now)]

    def put(self, count: int = 1, copies: int = 1) -> None:
        blocks = (Block(number, lambda: (b"header", TEXT)) for number in range(count))
        assert len(list(self._sent(blocks, [tuple(self.peers)] * count, count, copies))) == count


def test_blocks_and_parts_cross_a_slow_link_once(monkeypatch: pytest.MonkeyPatch) -> None:
    peer = Holder(1)
    client = Linked(monkeypatch, a=peer)
    client.put(2)
    assert peer.up.carried < 0.6 * 2 * len(TEXT)
    assert peer.up.longest_wait_s < 0.7
    chunks: list[bytes] = []
    assert client._read_from("a", "", ROW, chunks.append)
    assert b"".join(chunks) == TEXT
    assert peer.down.carried < 0.6 * len(TEXT)


def test_a_client_notices_that_a_part_no_longer_shrinks(monkeypatch: pytest.MonkeyPatch) -> None:
    client = Linked(monkeypatch, a=Holder(100))
    shares: list[float] = []
    monkeypatch.setattr(Pace, "shrank", lambda _pace, plain, wire, _took_s: shares.append(wire / plain))
    monkeypatch.setitem(globals(), "compress", lambda _data: b"")
    assert client._read_from("a", "", ROW, len)
    assert set(shares) == {1}


def test_a_spec_crosses_a_slow_link_once(monkeypatch: pytest.MonkeyPatch) -> None:
    peer = Holder(0.5)
    client = Linked(monkeypatch, a=peer)
    assert client._needs_upload(TEXT[:100_000])
    assert peer.uploads.whole(client._upload(TEXT), 0.0) == TEXT
    assert peer.up.carried < 0.6 * len(TEXT)
    assert peer.uploads.whole(client._upload(b"other inputs" + TEXT), 0.0) == b"other inputs" + TEXT
    assert peer.up.carried < 0.65 * len(TEXT)
    peer.uploads = Uploads()  # a restart
    assert peer.uploads.whole(client._upload(TEXT), 0.0) == TEXT


@pytest.mark.parametrize("is_own_link", [False, True])
def test_a_block_moves_away_from_a_slow_peer_but_not_because_of_the_clients_own_link(
    monkeypatch: pytest.MonkeyPatch, is_own_link: bool
) -> None:
    first, second = Holder(0.5), Holder(1000)
    if is_own_link:
        second.before = first.up
    Linked(monkeypatch, a=first, b=second).put(copies=2)
    assert (TEXT in first.blocks.values(), any(second.blocks.values())) == (is_own_link, not is_own_link)


@pytest.mark.parametrize(("sent", "moves"), [(MOST_RESENT_BYTES - 1, True), (MOST_RESENT_BYTES, False)])
def test_a_block_that_has_come_far_does_not_move(sent: int, moves: bool) -> None:
    block = Block(0, lambda: None, size_bytes=3 * MOST_RESENT_BYTES, address="a", sent=sent)
    block.targets.append("b")
    lanes = Lanes([], 2, lambda _address: Pace(is_near=False), ())
    assert _is_worth_moving(block, lanes["a"], lanes) is moves


@pytest.mark.parametrize("seed", range(3))
def test_a_chunk_that_is_lost_is_sent_again(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    peer, chance = Holder(100), random.Random(seed)
    peer.loses = lambda _message: chance.random() < 0.1
    Linked(monkeypatch, a=peer).put()


def test_a_peer_that_the_client_cannot_reach_is_waited_for_once(monkeypatch: pytest.MonkeyPatch) -> None:
    hidden = Holder(1000)
    hidden.loses = lambda _message: True
    client = Linked(monkeypatch, a=hidden, b=Holder(1000))
    client.put(6)
    assert client.now < 2 * SILENCE_S
    with pytest.raises(NoPeerReached, match=r"a does not answer.*--via"):
        Linked(monkeypatch, a=hidden).put()
