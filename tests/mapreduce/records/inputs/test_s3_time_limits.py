"""The real s3fs and botocore wait as long as documented. The clock and the network are fakes."""

from __future__ import annotations

import asyncio
import selectors
from typing import Any

import fsspec
import pytest

from mapreduce.records.inputs import retries
from mapreduce.records.inputs.store_connection import file_system
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("bucket")]


class SkippingSelector(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout=None):
        self.now += timeout or 0.0
        return super().select(None if timeout is None else 0)


class Accepted(Exception):
    """Stands for the store's reply to a whole upload."""


def upload(monkeypatch: pytest.MonkeyPatch, *, piece_s: float, files: int = 1) -> tuple[set[type], float]:
    """Upload files of 16 pieces at once; return how they ended, and when."""

    async def send(_session: Any, request: Any) -> None:
        async for _ in request.body:
            await asyncio.sleep(piece_s)
        raise Accepted

    async def put_all() -> list[Any]:
        model = file_system("s3://bkt")[0]
        system = type(model)(asynchronous=True, config_kwargs=model.config_kwargs)
        client = await system.set_session()
        puts = [system._pipe_file(f"bkt/{number}", bytes(1 << 20)) for number in range(files)]
        ends = await asyncio.gather(*puts, return_exceptions=True)
        await client.close()
        return ends

    monkeypatch.setattr("aiobotocore.httpsession.AIOHTTPSession.send", send)
    clock = SkippingSelector()
    loop = asyncio.SelectorEventLoop(clock)
    monkeypatch.setattr(loop, "time", lambda: clock.now)
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        return set(map(type, runner.run(put_all()))), clock.now


@pytest.fixture(autouse=True)
def told(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    lines: list[str] = []
    monkeypatch.setattr(retries, "announce", lines.append)
    return lines


@pytest.mark.parametrize("files", [1, 35])
def test_uploads_to_a_silent_store_end_in_time(
    monkeypatch: pytest.MonkeyPatch, told: list[str], files: int
) -> None:
    ends, took_s = upload(monkeypatch, piece_s=9999, files=files)
    assert ends == {retries.RetriesExhausted}
    assert 90 <= took_s < 100
    assert "has not answered" in told[0]


def test_slow_uploads_succeed_also_in_a_queue(monkeypatch: pytest.MonkeyPatch, told: list[str]) -> None:
    assert upload(monkeypatch, piece_s=10, files=11) == ({Accepted}, 320)
    assert not told


def test_a_configured_timeout_holds_in_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(fsspec.config.conf, "s3", {"config_kwargs": {"read_timeout": 300}})
    assert upload(monkeypatch, piece_s=200)[0] == {Accepted}


def test_a_timeout_on_the_class_of_s3fs_holds_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("s3fs.S3FileSystem.read_timeout", 300)
    assert upload(monkeypatch, piece_s=200)[0] == {Accepted}


@pytest.mark.parametrize("url", ["s3a://bkt/a", "s3n://bkt/a", "simplecache::s3://bkt/a"])
def test_every_form_of_url_has_the_limits(url: str) -> None:
    system = file_system(url)[0]
    assert getattr(system, "fs", system).config_kwargs["read_timeout"] == 45
