"""`ringreduce peer --metrics ADDR`: a peer's own `/metrics`.

The peer's loop only stores an immutable snapshot once a second. One thread with an event loop of its own
formats and sends it, so the peer never waits for a scraper. Connections are limited in number and duration,
because they share the peer's file descriptors.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import io
import os
import socket
import threading
import time
from collections.abc import Callable, Sequence
from http import HTTPStatus

from p2p.core.service import Effect, Timer
from p2p.errors import BadAddress
from p2p.messages.questions import MembersAre
from p2p.metrics.families import CONTENT_TYPE, Samples
from p2p.metrics.tokens import bearer_of, matches
from p2p.transport.addresses import HostPort

SNAPSHOT_EVERY_S = 1.0
MAX_CONNECTIONS = 32  # one more closes the oldest
MAX_REQUEST_BYTES = 16 << 10
REQUEST_LIMIT_S = 10.0


class MetricsEndpoint(Timer):
    """The service of the peer's loop that serves `/metrics`.

    Args:
        address: The endpoint listens there. Port 0 picks a free one.
        token: Scrapers must send it as a bearer header. With None they need no token.
        read: It returns the peer's state at a time; only the peer's loop calls it.

    Raises:
        BadAddress: the address cannot be bound.
    """

    def __init__(self, address: HostPort, token: str | None, read: Callable[[float], MembersAre]) -> None:
        try:
            self._listener = socket.create_server((address.host, address.port), family=address.family)
        except OSError as error:
            raise BadAddress(f"--metrics {address}: {os.strerror(error.errno or 0)}") from None
        self.url = f"http://{HostPort(address.host, self._listener.getsockname()[1])}/metrics"
        self._token = token
        self._read = read
        self._connections: list[asyncio.StreamWriter] = []
        self._loop = asyncio.new_event_loop()
        self._closing = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="metrics", daemon=True)

    # ---- in the peer's loop --------------------------------------------------------------------------------

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        self._take_snapshot(now)
        self._thread.start()
        return ()

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        if now >= self.due_at:
            self._take_snapshot(now)
        return ()

    def close(self) -> None:
        """Stop serving and close all connections."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._closing.set)
            self._thread.join()
        self._loop.close()
        self._listener.close()

    def _take_snapshot(self, now: float) -> None:
        self._snapshot = (self._read(now), time.time())
        self.due_at = now + SNAPSHOT_EVERY_S

    # ---- in the thread -------------------------------------------------------------------------------------

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        server = await asyncio.start_server(self._handle, sock=self._listener, limit=MAX_REQUEST_BYTES)
        await self._closing.wait()
        server.close()

    async def _handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections.append(writer)
        for oldest in self._connections[:-MAX_CONNECTIONS]:
            oldest.transport.abort()
        ended = (OSError, EOFError, asyncio.CancelledError)
        try:
            with contextlib.suppress(*ended, asyncio.LimitOverrunError, http.client.HTTPException):
                async with asyncio.timeout(REQUEST_LIMIT_S):
                    writer.write(self._response(await reader.readuntil(b"\r\n\r\n")))
                    writer.close()
                    await writer.wait_closed()
        finally:
            self._connections.remove(writer)
            writer.transport.abort()

    def _response(self, request: bytes) -> bytes:
        line, _, rest = request.partition(b"\r\n")
        method, _, target = line.rpartition(b" ")[0].partition(b" ")
        given = bearer_of(http.client.parse_headers(io.BytesIO(rest)).get("Authorization", ""))
        headers = [f"Content-Type: {CONTENT_TYPE}", "Connection: close", "Allow: GET, HEAD"]
        if self._token is not None and not matches(given, self._token):
            status = HTTPStatus.UNAUTHORIZED
            body = b"Send the header 'Authorization: Bearer TOKEN'.\n"
            headers.append("WWW-Authenticate: Bearer")
        elif method not in (b"GET", b"HEAD"):
            status = HTTPStatus.METHOD_NOT_ALLOWED
            body = b"Use GET.\n"
        elif target.partition(b"?")[0] != b"/metrics":
            status = HTTPStatus.NOT_FOUND
            body = b"The metrics are at /metrics.\n"
        else:
            status = HTTPStatus.OK
            body = self._metrics()
        head = [f"HTTP/1.1 {status.value} {status.phrase}", *headers, f"Content-Length: {len(body)}", "", ""]
        return "\r\n".join(head).encode() + (b"" if method == b"HEAD" else body)

    def _metrics(self) -> bytes:
        state, at_s = self._snapshot
        samples = Samples()
        samples.add_ring(state.members)
        samples.add_shortfall(state.shortfall)
        samples.add_peer(state)
        samples.add("peer_last_turn_timestamp_seconds", at_s, peer=state.me)
        return samples.text()
