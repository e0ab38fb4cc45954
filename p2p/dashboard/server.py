"""The dashboard's HTTP server. It only reads, and only from `p2p.dashboard.feeds`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import socket
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mapreduce.reports.report.page import document
from p2p.client.job_client import JobUnknown
from p2p.dashboard.feeds import Feeds
from p2p.dashboard.topics import JOB_ID, JSON_TOPIC
from p2p.errors import BadAddress
from p2p.metrics.families import CONTENT_TYPE
from p2p.metrics.tokens import bearer_of, matches

HOST = "127.0.0.1"
DEFAULT_PORT = 7780
MAX_CONNECTIONS = 512
MAX_TOPICS = 8  # of one stream
CHUNK_BYTES = 64 << 10
SHUTDOWN_LIMIT_S = 5

_ASSETS = Path(__file__).with_name("assets")


def listen(port: int | None) -> socket.socket:
    """Bind to loopback; None takes `DEFAULT_PORT` if it is free, else any port.

    Raises:
        BadAddress: the port cannot be bound.
    """
    if port is None:
        with contextlib.suppress(OSError):
            return socket.create_server((HOST, DEFAULT_PORT))
    try:
        return socket.create_server((HOST, port or 0))
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        raise BadAddress(f"cannot listen on {HOST}:{port}: {reason}; --port 0 picks a free port") from None


def serve(
    listener: socket.socket,
    feeds: Feeds,
    token: str,
    on_ready: Callable[[str], None],
    wanted: Callable[[], bool],
) -> None:
    """Serve as long as `wanted` says so; `on_ready` gets the address to open."""
    # Accepted sockets inherit this. A browser that stops reading then stops its stream early.
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * CHUNK_BYTES)
    config = uvicorn.Config(
        Access(_application(feeds), token),
        http="h11",
        ws="none",
        lifespan="off",
        log_level="error",
        access_log=False,  # it would contain the token
        proxy_headers=False,
        server_header=False,
        limit_concurrency=MAX_CONNECTIONS,
        timeout_graceful_shutdown=SHUTDOWN_LIMIT_S,
    )

    class Server(uvicorn.Server):
        @contextlib.contextmanager
        def capture_signals(self) -> Generator[None, None, None]:
            yield  # they are the caller's

        async def on_tick(self, counter: int) -> bool:
            return await super().on_tick(counter) or not wanted()

        async def main_loop(self) -> None:
            # The ring is polled even without a browser: it names the peers to switch to.
            maintenance = asyncio.create_task(feeds.maintain("ring"))
            on_ready(f"http://{HOST}:{listener.getsockname()[1]}/?token={token}")
            await super().main_loop()
            maintenance.cancel()
            for connection in list(self.server_state.connections):
                connection.transport.abort()  # event streams never end by themselves

    with contextlib.closing(feeds):
        Server(config).run([listener])


def _application(feeds: Feeds) -> ASGIApp:
    page = document(title="ringreduce", scripts=[_ASSETS / f"{name}.js" for name in ("ring", "pages", "app")])

    async def body_of(topic: str) -> bytes:
        reading = await feeds.newest(topic)
        if reading.error:
            raise HTTPException(404 if reading.error_type is JobUnknown else 503, reading.error)
        return reading.body

    async def index(_request: Request) -> Response:
        return HTMLResponse(page)

    async def section(request: Request) -> Response:
        return RedirectResponse(f"/#{request.url.path}")

    async def api(request: Request) -> Response:
        return Response(await body_of(_checked(request.path_params["topic"])), media_type="application/json")

    async def events(request: Request) -> Response:
        topics = [_checked(topic) for topic in request.query_params.getlist("topic")]
        if not 0 < len(topics) <= MAX_TOPICS:
            raise HTTPException(400, f"name 1 to {MAX_TOPICS} topics, as in /events?topic=ring&topic=jobs")
        return StreamingResponse(_events(feeds, topics), media_type="text/event-stream")

    async def metrics(_request: Request) -> Response:
        return Response(await body_of("metrics"), media_type=CONTENT_TYPE)

    async def report(request: Request) -> Response:
        job = request.path_params["job"]
        if not JOB_ID.fullmatch(job):
            raise HTTPException(404, "not a job id")
        headers = {"Content-Disposition": f'attachment; filename="ringreduce-{job[:12]}.html"'}
        return HTMLResponse(await body_of(f"report/{job}"), headers=headers)

    return Starlette(
        routes=[
            Route("/", index),
            *(Route(path, section) for path in ("/ring", "/jobs", "/jobs/{job}", "/files", "/history")),
            Route("/api/{topic:path}", api),
            Route("/events", events),
            Route("/metrics", metrics),
            Route("/report/{job}", report),
        ]
    )


def _checked(topic: str) -> str:
    if not JSON_TOPIC.fullmatch(topic):
        raise HTTPException(404, "no such topic")
    return topic


async def _events(feeds: Feeds, topics: list[str]) -> AsyncIterator[bytes]:
    yield b"retry: 1000\n\n"
    async for topic, reading in feeds.follow(topics):
        head = f'data: {{"topic":"{topic}","error":{json.dumps(reading.error or None)},"data":'.encode()
        body = reading.body or b"null"
        for chunk in _chunks(head, body, b"}\n\n"):
            yield chunk
            await asyncio.sleep(0)  # the loop notices a closed connection; asyncio logs writes to one


def _chunks(head: bytes, body: bytes, tail: bytes) -> Iterator[bytes]:
    """Cut up a large event, so that browsers share the reading and each buffers only a little of it."""
    if len(body) <= CHUNK_BYTES:
        yield head + body + tail
        return
    yield head
    for start in range(0, len(body), CHUNK_BYTES):
        yield body[start : start + CHUNK_BYTES]
    yield tail


# -- access ---------------------------------------------------------------------------------------------
#
# Access control for the dashboard. Every request passes these checks before it is routed.
#
# - Host must be a loopback name. This stops DNS rebinding. Any port is allowed, so that SSH tunnels work.
# - Origin, if present, must be the dashboard itself. This stops scripts of other pages.
# - The token must be in the query, a bearer header or the cookie. This stops other users of the machine.

_LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:[0-9]{1,5})?", re.IGNORECASE | re.ASCII)
_HEADERS = {
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}
_NO_TOKEN = (
    "The access token is missing or wrong. Open the address that 'ringreduce dashboard' printed, "
    "or send the header 'Authorization: Bearer TOKEN'.\n"
)


class Access:
    """ASGI middleware that refuses requests, and adds security headers to all responses."""

    def __init__(self, app: ASGIApp, token: str) -> None:
        self._app = app
        self._token = token

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = HTTPConnection(scope)
        headers = dict(_HEADERS)

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(headers)
            await send(message)

        refusal = self._refusal(request)
        if refusal is None and "token" in request.query_params:
            headers["Set-Cookie"] = (
                f"{_cookie_name(request)}={self._token}; HttpOnly; SameSite=Strict; Path=/"
            )
        await (refusal or self._app)(scope, receive, send_with_headers)

    def _refusal(self, request: HTTPConnection) -> Response | None:
        host = request.headers.get("host", "")
        if not _LOOPBACK.fullmatch(host):
            return PlainTextResponse("The dashboard answers only as 127.0.0.1 or localhost.\n", 403)
        if request.headers.get("origin") not in (None, f"http://{host}"):
            return PlainTextResponse("Requests from other origins are not allowed.\n", 403)
        given = (
            request.query_params.get("token")
            or bearer_of(request.headers.get("authorization", ""))
            or request.cookies.get(_cookie_name(request), "")
        )
        if not matches(given, self._token):
            return PlainTextResponse(_NO_TOKEN, 401, {"WWW-Authenticate": "Bearer"})
        return None


def _cookie_name(request: HTTPConnection) -> str:
    """Browsers share cookies between ports, and two dashboards must not replace each other's."""
    return f"ringreduce-{request.headers['host'].rpartition(']')[2].partition(':')[2]}"
