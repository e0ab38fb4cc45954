"""The buffer between peers and browsers.

A feed polls one topic in a thread of its own and keeps only the newest reading. Browsers read that copy. So
the load on peers depends on which topics are open, not on the number of browsers. A slow browser skips
readings, and a slow question delays no other topic. A feed stops when nobody has asked for it for `IDLE_S`,
which includes browsers that have stopped reading.

Apart from `Feed._poll`, everything here runs in the event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from mapreduce.errors import JobError
from p2p.errors import PeerError

IDLE_S = 3.0
RENEW_S = 1.0
RETRY_S = 0.5
MAX_FEEDS = 48
REST_FACTOR = 19  # an expensive feed uses at most a twentieth of a core
CLOSE_LIMIT_S = 1.0

_log = logging.getLogger(__name__)


class TooManyFeeds(PeerError):
    """`MAX_FEEDS` topics are being polled already."""


class TopicReader(Protocol):
    """Reads one topic, in one thread."""

    def read(self) -> tuple[bytes, float]:
        """Return the topic's content, and the seconds until it should be read again."""

    def close(self) -> None:
        """Release its connections."""


@dataclass(frozen=True, slots=True)
class Reading:
    """The content of a topic, or the type and text of the error that prevented reading it."""

    body: bytes = b""
    error: str = ""
    error_type: type[Exception] | None = None


class Feed:
    """The newest reading of one topic; `changed` is called after each new one."""

    def __init__(self, source: TopicReader, changed: Callable[[], None]) -> None:
        self.reading: Reading | None = None
        self.wanted_at = time.monotonic()
        self.stopped = threading.Event()
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self.thread = threading.Thread(target=self._poll, args=(source,), daemon=True)
        self.thread.start()

    def _poll(self, source: TopicReader) -> None:
        pause_s = 0.0
        with contextlib.closing(source):
            while not self.stopped.wait(pause_s):
                cpu_s = time.thread_time()
                try:
                    body, pause_s = source.read()
                    reading = Reading(body)
                except Exception as error:  # a feed that died would leave its page stale without a notice
                    reading = Reading(b"", str(error) or repr(error), type(error))
                    pause_s = RETRY_S
                    if reading != self.reading and not isinstance(error, PeerError | JobError):
                        _log.exception("unexpected error in the dashboard")
                pause_s = max(pause_s, REST_FACTOR * (time.thread_time() - cpu_s))
                if reading != self.reading:
                    self.reading = reading
                    with contextlib.suppress(RuntimeError):  # the loop has closed
                        self._loop.call_soon_threadsafe(self._changed)


class Feeds:
    """All feeds; `source_of` makes the source of a topic, without blocking."""

    def __init__(self, source_of: Callable[[str], TopicReader]) -> None:
        self._source_of = source_of
        self._feeds: dict[str, Feed] = {}
        self._news = asyncio.Event()

    async def newest(self, topic: str) -> Reading:
        """Return the newest reading of a topic; waits only for the first."""
        while (reading := self._reading(topic)) is None:
            await _renewal_or(self._news)
        return reading

    async def follow(self, topics: Sequence[str]) -> AsyncIterator[tuple[str, Reading]]:
        """Yield topics with their readings, now and after each change."""
        sent: dict[str, Reading] = {}
        while True:
            news = self._news  # taken first, so that a change during a yield is not missed
            for topic in topics:
                reading = self._reading(topic)
                if reading is not None and reading != sent.get(topic):
                    sent[topic] = reading
                    yield topic, reading
            await _renewal_or(news)

    async def maintain(self, permanent: str) -> None:
        """Keep one topic polled and stop idle feeds, until cancelled."""
        while True:
            self._reading(permanent)
            self.stop_idle(time.monotonic())
            await asyncio.sleep(RENEW_S)

    def stop_idle(self, now: float) -> None:
        """Stop the feeds that nobody has asked for lately."""
        for topic in [topic for topic, feed in self._feeds.items() if now - feed.wanted_at > IDLE_S]:
            self._feeds.pop(topic).stopped.set()

    def close(self) -> None:
        """Stop all feeds. One that still waits for a peer ends with the process."""
        for feed in self._feeds.values():
            feed.stopped.set()
        deadline = time.monotonic() + CLOSE_LIMIT_S
        for feed in self._feeds.values():
            feed.thread.join(max(0.0, deadline - time.monotonic()))

    def _reading(self, topic: str) -> Reading | None:
        if topic not in self._feeds:
            # Topics without a job are few, and a scrape must not fail because many jobs are open.
            if "/" in topic and len(self._feeds) >= MAX_FEEDS:
                return Reading(b"", "too many different jobs are open; close some pages", TooManyFeeds)
            self._feeds[topic] = Feed(self._source_of(topic), self._announce)
        feed = self._feeds[topic]
        feed.wanted_at = time.monotonic()
        return feed.reading

    def _announce(self) -> None:
        self._news.set()
        self._news = asyncio.Event()


async def _renewal_or(news: asyncio.Event) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(RENEW_S):
            await news.wait()
