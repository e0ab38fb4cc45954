"""Limits how long s3fs waits for a store that makes no progress.

Theory of operation
-------------------
botocore repeats a request up to five times, and s3fs repeats that five times. Neither looks at the clock, and
neither has a timeout for an upload that the store stops reading. One call of s3fs may rightly take hours, so
it cannot be limited from outside. The limits are therefore in the HTTP session below both libraries:

- One try ends after the read timeout without progress. Each piece of an upload is progress.
- The tries of one request add up their time without progress, with the pauses between them. At
  `RETRY_LIMIT_S` the request raises `RetriesExhausted`, which neither library repeats.
- Waiting for a free connection counts only while the store is silent.

A try is never cut short by the sum, so a longer read timeout of the user's holds in full.

Shell: sends requests through aiobotocore.
"""

from __future__ import annotations

import asyncio
import copy
import inspect
import io
from collections.abc import AsyncIterator
from math import inf
from typing import Any
from urllib.parse import urlsplit

import fsspec
from aiobotocore.config import AioConfig
from aiobotocore.httpsession import AIOHTTPSession
from botocore.exceptions import BotoCoreError, ReadTimeoutError

from mapreduce.records.inputs import retries

READ_TIMEOUT_S = retries.RETRY_LIMIT_S / 2  # so a dead connection is replaced once
S3FS_READ_TIMEOUT_S = 15  # any other value of its class attribute is the user's
ANNOUNCE_AFTER_S = 15.0
PIECE_BYTES = 64 << 10


def limited_options(kind: Any) -> dict[str, Any]:
    """Return the options that give a class of s3fs these limits. The user's configuration wins."""
    if "http_session_cls" not in inspect.signature(AioConfig).parameters:  # older than the extra `s3` allows
        return {}
    ours: dict[str, Any] = {"http_session_cls": LimitedSession}
    if kind.read_timeout == S3FS_READ_TIMEOUT_S:
        ours["read_timeout"] = READ_TIMEOUT_S
    configured = fsspec.config.apply_config(kind, {}).get("config_kwargs") or {}
    return {"config_kwargs": ours | configured}


class LimitedSession(AIOHTTPSession):  # type: ignore[misc]
    """The HTTP session of one S3 client. aiobotocore calls `send` for each try."""

    def __init__(
        self, *, timeout: tuple[float | None, float | None], max_pool_connections: int, **options: Any
    ) -> None:
        super().__init__(timeout=timeout, max_pool_connections=max_pool_connections, **options)
        self._silence_limit_s = timeout[1]
        self._free_connections = asyncio.Semaphore(max_pool_connections or 1 << 30)  # 0 means no limit
        self._silent_since = inf

    async def send(self, request: Any) -> Any:
        """Try a request once, unless its earlier tries have used up the time."""
        clock = asyncio.get_running_loop().time
        delays = retries.delays()
        key = (request.method, request.url, request.headers.get("Range"))
        queued_at = clock()
        lost_s, failed_at, status = delays.get(key, (0.0, queued_at, None))
        lost_s += queued_at - failed_at
        server = urlsplit(request.url).netloc.rpartition("@")[2]
        async with self._free_connections:
            lost_s += max(0.0, clock() - max(queued_at, self._silent_since))
            if lost_s >= retries.RETRY_LIMIT_S:
                raise retries.RetriesExhausted(
                    f"{server} {retries.problem_of(status)}; gave up after {lost_s:.0f} s"
                )
            progress = _Progress(server, self._silence_limit_s)
            try:
                response = await self._send_once(request, progress)
            except BotoCoreError:
                self._silent_since = min(self._silent_since, progress.last_at)
                delays[key] = (lost_s, progress.last_at, None)
                raise
            finally:
                progress.end()
            self._silent_since = inf
        if response.status_code in retries.BUSY:
            delays[key] = (lost_s, progress.last_at, response.status_code)
        else:
            delays.pop(key, None)
        return response

    async def _send_once(self, request: Any, progress: _Progress) -> Any:
        if request.method != "PUT" or not request.body:
            return await super().send(request)  # aiohttp's read timeout is enough
        upload = copy.copy(request)  # botocore rewinds the original's body for the next try
        upload.body = _Body(request, progress)
        try:
            async with asyncio.timeout(self._silence_limit_s or None) as progress.timeout:
                return await super().send(upload)
        except TimeoutError as error:
            raise ReadTimeoutError(endpoint_url=request.url) from error


class _Progress:
    """The timers of one try, which start again with each piece that it uploads."""

    def __init__(self, server: str, limit_s: float | None) -> None:
        self._loop = asyncio.get_running_loop()
        self._server = server
        self._limit_s = limit_s
        self._warning = self._loop.call_later(ANNOUNCE_AFTER_S, self._warn_if_silent)
        self.last_at = self._loop.time()
        self.timeout: asyncio.Timeout | None = None

    def note(self) -> None:
        self.last_at = self._loop.time()
        if self._limit_s and self.timeout is not None and not self.timeout.expired():
            self.timeout.reschedule(self.last_at + self._limit_s)

    def end(self) -> None:
        self._warning.cancel()
        self.timeout = None

    def _warn_if_silent(self) -> None:
        due_at = self.last_at + ANNOUNCE_AFTER_S
        if self._loop.time() < due_at:
            self._warning = self._loop.call_at(due_at, self._warn_if_silent)
        else:
            retries.announce(
                f"the store at {self._server} has not answered for {ANNOUNCE_AFTER_S:.0f} s; waiting"
            )


class _Body:
    """An upload's body. aiohttp asks for the next piece when the socket has taken the last."""

    def __init__(self, request: Any, progress: _Progress) -> None:
        self._request = request
        self._progress = progress
        self._was_read = False

    async def __aiter__(self) -> AsyncIterator[bytes]:
        if self._was_read:  # aiohttp repeats a request whose idle connection the server has closed
            self._request.reset_stream()
        self._was_read = True
        async for piece in _pieces(self._request.body):
            self._progress.note()
            yield piece


async def _pieces(body: Any) -> AsyncIterator[bytes]:
    if hasattr(body, "__aiter__"):  # over HTTPS, a wrapper appends a checksum
        async for chunk in body:
            for start in range(0, len(chunk), PIECE_BYTES):
                yield chunk[start : start + PIECE_BYTES]
        return
    if not hasattr(body, "read"):
        body = io.BytesIO(body.encode() if isinstance(body, str) else body)
    while piece := body.read(PIECE_BYTES):
        yield piece
