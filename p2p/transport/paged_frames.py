"""Sends a long frame as a list of pages, of which the receiver fetches those that it lacks.

Theory
------
Both ends cache the pages (`p2p.messages.pages`) that they have lately used. So a repeated frame costs only
its list, a changed one only its new pages, and a transfer that was cut off continues where it has stopped.

==============  ==========================================================================================
message         its receiver
==============  ==========================================================================================
`PagedFrame`    queues it, delivers all complete frames, and asks for pages of the oldest other one, unless
                its last question is younger than `RETRY_S`
`AskPages`      answers with about `ANSWER_BYTES`, and names the pages that it has forgotten
`PagesAre`      drops the frames that need a forgotten page, delivers the complete ones, and asks on if
                this answers its open question, so that duplicates do not multiply
==============  ==========================================================================================

One question to each sender is open at a time, so pings never wait behind much. Nothing is repeated by a
timer: if a message is lost, so is its frame, until the sender repeats that or sends another.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field
from itertools import islice
from math import inf
from typing import Final, assert_never

from xxhash import xxh3_128_digest

from p2p.bounds import Recent
from p2p.messages.pages import (
    MAX_ASKED_PAGES,
    MAX_MESSAGE_BYTES,
    AskPages,
    PagedFrame,
    PageMessage,
    PagesAre,
    pages_of,
)

ANSWER_BYTES: Final = 128 << 10
RETRY_S: Final = 1.0
KEEP_S: Final = 60.0  # since a page was last used, or a sender last heard
# Beyond these, the oldest are dropped.
MAX_CACHED_BYTES: Final = MAX_MESSAGE_BYTES
MAX_WAITING_FRAMES: Final = 32  # of one sender
MAX_SENDERS: Final = 256


@dataclass(slots=True)
class _Sender:
    """The incomplete frames of one sender, oldest first."""

    frames: list[PagedFrame] = field(default_factory=list)
    asked_at: float = -inf
    awaited: bytes = b""  # the first page of the open question


class PagedFrames:
    """The long frames that one peer sends and receives, or one client receives."""

    def __init__(self) -> None:
        self._pages: dict[bytes, bytes] = {}
        self._used_at: OrderedDict[bytes, float] = OrderedDict()
        self._senders = Recent[str, _Sender](MAX_SENDERS)
        self.cached_bytes = 0

    def announce(self, frame: bytes, now: float) -> PagedFrame:
        """Return the message to send instead of a frame."""
        return PagedFrame(digests=tuple([self._keep(page, now) for page in pages_of(frame)]))

    def receive(
        self, message: PageMessage, sender: str, now: float
    ) -> tuple[PageMessage | None, list[bytes]]:
        """Return the answer to a message, if it has one, and the frames that are now complete."""
        match message:
            case PagedFrame():
                return self._on_frame(message, sender, now)
            case AskPages():
                return self._on_question(message, now), []
            case PagesAre():
                return self._on_pages(message, sender, now)
            case _:
                assert_never(message)

    def expire(self, now: float) -> None:
        """Forget unused pages, and the frames of silent senders."""
        for name in [name for name, sender in self._senders.items() if now - sender.asked_at > KEEP_S]:
            del self._senders[name]
        while self._used_at and now - next(iter(self._used_at.values())) > KEEP_S:
            self._forget_oldest()

    def _on_frame(self, frame: PagedFrame, name: str, now: float) -> tuple[AskPages | None, list[bytes]]:
        sender = self._senders[name] = self._senders.get(name) or _Sender()
        if frame not in sender.frames:
            sender.frames.append(frame)
            del sender.frames[:-MAX_WAITING_FRAMES]
        return self._go_on(name, now, may_ask=now - sender.asked_at >= RETRY_S)

    def _on_question(self, question: AskPages, now: float) -> PagesAre:
        self._touch(question.digests, now)
        pages: list[bytes] = []
        size_bytes = 0
        for digest in question.digests:
            if digest in self._pages and size_bytes < ANSWER_BYTES:
                pages.append(self._pages[digest])
                size_bytes += len(pages[-1])
        forgotten = [digest for digest in question.digests if digest not in self._pages]
        return PagesAre(pages=tuple(pages), forgotten=tuple(forgotten))

    def _on_pages(self, answer: PagesAre, name: str, now: float) -> tuple[AskPages | None, list[bytes]]:
        sender = self._senders.get(name)
        if sender is None:
            return None, []
        digests = {self._keep(page, now) for page in answer.pages}
        lost = {digest for digest in answer.forgotten if digest not in self._pages}
        sender.frames = [frame for frame in sender.frames if lost.isdisjoint(frame.digests)]
        is_awaited = sender.awaited in digests or sender.awaited in answer.forgotten
        return self._go_on(name, now, may_ask=is_awaited)

    def _go_on(self, name: str, now: float, *, may_ask: bool) -> tuple[AskPages | None, list[bytes]]:
        sender = self._senders[name]
        frames, sender.frames = sender.frames, []
        complete = []
        for frame in frames:
            self._touch(frame.digests, now)
            pages = [self._pages[digest] for digest in frame.digests if digest in self._pages]
            if sum(map(len, pages)) > MAX_MESSAGE_BYTES:
                continue  # no message is so long
            if len(pages) == len(frame.digests):
                complete.append(b"".join(pages))
            else:
                sender.frames.append(frame)
        if not sender.frames:
            del self._senders[name]
        if not sender.frames or not may_ask:
            return None, complete
        lacking = dict.fromkeys(digest for digest in sender.frames[0].digests if digest not in self._pages)
        question = AskPages(digests=tuple(islice(lacking, MAX_ASKED_PAGES)))
        sender.asked_at = now
        sender.awaited = question.digests[0]
        return question, complete

    def _keep(self, page: bytes, now: float) -> bytes:
        """Cache a page, and return its digest."""
        digest = xxh3_128_digest(page)
        if digest not in self._pages:
            self._pages[digest] = page
            self.cached_bytes += len(page)
        self._touch((digest,), now)
        while self.cached_bytes > MAX_CACHED_BYTES:
            self._forget_oldest()
        return digest

    def _touch(self, digests: tuple[bytes, ...], now: float) -> None:
        for digest in digests:
            if digest in self._pages:
                self._used_at[digest] = now
                self._used_at.move_to_end(digest)

    def _forget_oldest(self) -> None:
        digest, _ = self._used_at.popitem(last=False)
        self.cached_bytes -= len(self._pages.pop(digest))
