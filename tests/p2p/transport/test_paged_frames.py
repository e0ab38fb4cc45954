"""Long frames arrive whole or not at all, and cost what their receiver lacks."""

from __future__ import annotations

import random

import pytest

from membership.bounds import PAGE_BREAK, NodeId
from p2p.errors import NotAllowed, OversizedFrame
from p2p.messages.kept import KeptJobIs
from p2p.messages.pages import MAX_MESSAGE_BYTES, MAX_PAGE_BYTES, MAX_PAGES, PagesAre, pages_of
from p2p.messages.roles import Role
from p2p.messages.wire import Envelope
from p2p.peer.message_table import wire_format
from p2p.transport.gate import FrameGate
from p2p.transport.paged_frames import KEEP_S, RETRY_S, PagedFrames

SLICES = [random.Random(seed).randbytes(10_000) for seed in range(100)]
FRAME = PAGE_BREAK.join(SLICES)


class Link:
    """A sender and a receiver. Each message arrives as often as one of `copies` says, in any order."""

    def __init__(self, copies: tuple[int, ...] = (1,), seed: int = 0) -> None:
        self.ends = [PagedFrames(), PagedFrames()]
        self.copies = copies
        self.random = random.Random(seed)
        self.sent_bytes = 0

    def send(self, frame: bytes, now: float = 0.0) -> list[bytes]:
        flying = [(1, self.ends[0].announce(frame, now))]
        delivered = []
        while flying:
            to, message = flying.pop(self.random.randrange(len(flying)))
            answer, frames = self.ends[to].receive(message, "other", now)
            delivered += frames
            if isinstance(answer, PagesAre):
                self.sent_bytes += sum(map(len, answer.pages))
            if answer is not None:
                flying += [(1 - to, answer)] * self.random.choice(self.copies)
        return delivered


@pytest.mark.parametrize("data", [b"", FRAME, bytes(200_000), PAGE_BREAK * 50_000], ids=len)
def test_pages_are_few_and_short_and_make_the_original_bytes(data: bytes) -> None:
    pages = pages_of(data)
    assert b"".join(pages) == data
    assert len(pages) <= MAX_PAGES
    assert all(len(page) <= MAX_PAGE_BYTES for page in pages)


def test_a_frame_costs_only_the_pages_that_have_changed() -> None:
    link = Link()
    assert link.send(FRAME) == link.send(FRAME) == [FRAME]
    changed = PAGE_BREAK.join([b"shorter", *SLICES[1:]])
    assert link.send(changed) == [changed]
    assert link.sent_bytes == len(FRAME) + len(b"shorter")


@pytest.mark.parametrize("seed", range(5))
def test_a_repeated_frame_arrives_although_most_transfers_are_cut_off(seed: int) -> None:
    link = Link((0, 1, 2), seed)
    assert next(filter(None, (link.send(FRAME, turn * RETRY_S) for turn in range(40)))) == [FRAME]


def test_duplicates_do_not_multiply() -> None:
    link = Link((2,))
    assert link.send(FRAME) == [FRAME]
    assert link.sent_bytes == 2 * len(FRAME)


def test_a_frame_whose_sender_has_restarted_holds_up_no_other() -> None:
    link = Link((0,))
    assert link.send(b"forgotten") == []
    link.ends[0], link.copies = PagedFrames(), (1,)
    assert link.send(FRAME, RETRY_S) == [FRAME]


def test_unused_pages_are_forgotten() -> None:
    link = Link()
    link.send(FRAME)
    for end in link.ends:
        end.expire(KEEP_S + 1)
        assert end.cached_bytes == 0


def test_a_joined_frame_may_be_longer_but_has_no_more_rights() -> None:
    message = KeptJobIs(number=1, node=NodeId("a"), record=FRAME * 2)
    envelope = Envelope(cluster="home", ring_digest=b"", sender=NodeId("a"), incarnation=1, message=message)
    frame = wire_format().encode(envelope, MAX_MESSAGE_BYTES)
    gate = FrameGate(wire_format(), "home")
    assert gate.admit(frame, Role.PEER, is_joined=True) == envelope
    with pytest.raises(NotAllowed):
        gate.admit(frame, Role.SUBMIT, is_joined=True)
    with pytest.raises(OversizedFrame):
        gate.admit(frame, Role.PEER)
