"""Access control for the dashboard. Every request passes these checks before it is routed.

- Host must be a loopback name. This stops DNS rebinding. Any port is allowed, so that SSH tunnels work.
- Origin, if present, must be the dashboard itself. This stops scripts of other pages.
- The token must be in the query, a bearer header or the cookie. This stops other users of the machine.
"""

from __future__ import annotations

import re

from starlette.datastructures import MutableHeaders
from starlette.requests import HTTPConnection
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2p.metrics.tokens import bearer_of, matches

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
