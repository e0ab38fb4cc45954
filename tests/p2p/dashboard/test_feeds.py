"""Browsers share feeds, and no feed waits for a browser or for another feed."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
from collections.abc import Awaitable, Callable
from math import inf

import pytest

from p2p.dashboard import feeds as module
from p2p.dashboard.feeds import Feeds, TooManyFeeds
from p2p.errors import NoPeerReached


class Scripted:
    """A source whose first reading is its topic; each further one waits for the test."""

    def __init__(self, topic: str) -> None:
        self.script: queue.Queue[bytes | Exception] = queue.Queue()
        self.script.put(topic.encode())
        self.closed = threading.Event()

    def read(self) -> tuple[bytes, float]:
        item = self.script.get()
        if isinstance(item, Exception):
            raise item
        return item, 0.0 if item else 60.0

    def close(self) -> None:
        self.closed.set()


def run(scenario: Callable[[Feeds, list[Scripted]], Awaitable[None]]) -> None:
    sources: list[Scripted] = []

    def source_of(topic: str) -> Scripted:
        sources.append(Scripted(topic))
        return sources[-1]

    with contextlib.closing(Feeds(source_of)) as feeds:
        asyncio.run(asyncio.wait_for(scenario(feeds, sources), 60))
        for source in sources:
            source.script.put(b"")


def test_stalled_browsers_share_one_source_and_skip_to_the_newest_reading() -> None:
    async def scenario(feeds: Feeds, sources: list[Scripted]) -> None:
        reader, *stalled = (feeds.follow(["ring"]) for _ in range(51))
        for stream in (reader, *stalled):
            await anext(stream)
        (source,) = sources
        for body in (b"1", b"2", b"3"):
            source.script.put(body)
            assert (await anext(reader))[1].body == body
        assert (await anext(stalled[0]))[1].body == b"3"

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("error", [NoPeerReached("gone"), ValueError("gone")])
def test_a_feed_reports_an_error_and_recovers(error: Exception) -> None:
    async def scenario(feeds: Feeds, sources: list[Scripted]) -> None:
        stream = feeds.follow(["ring"])
        await anext(stream)
        sources[0].script.put(error)
        assert (await anext(stream))[1].error == "gone"
        sources[0].script.put(b"back")
        assert (await anext(stream))[1].body == b"back"

    run(scenario)


def test_feeds_of_jobs_are_limited_and_idle_ones_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(feeds: Feeds, sources: list[Scripted]) -> None:
        await feeds.newest("trace/a")
        assert (await feeds.newest("trace/b")).error_type is TooManyFeeds
        assert (await feeds.newest("metrics")).body == b"metrics"
        feeds.stop_idle(inf)
        sources[0].script.put(b"")
        assert sources[0].closed.wait(60)
        assert (await feeds.newest("trace/b")).body == b"trace/b"

    monkeypatch.setattr(module, "MAX_FEEDS", 1)
    run(scenario)
