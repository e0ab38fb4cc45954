"""Asking a server again that is busy, or whose connection was lost.

Servers say 429 or 503 when they want to be asked later, perhaps with `Retry-After`; connections are lost at
any time.  So a question is repeated after pauses that double, until `patience_s` have been waited in all.
What asking again does not change (no such file, no permission, no such host) is raised at once.

Shell: sleeps.
"""

from __future__ import annotations

import errno
import ftplib
import http.client
import random
import socket
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any, TypeVar

__all__ = ["PATIENCE_S", "may_pass", "patiently"]

T = TypeVar("T")

FIRST_PAUSE_S = 0.25
LONGEST_PAUSE_S = 15.0
PATIENCE_S = 90.0
# Who refuses connections may be starting, but is mostly not there.
REFUSED_PATIENCE_S = 3.0

_BUSY = frozenset({408, 425, 429, 500, 502, 503, 504})
_LOST = frozenset(
    {
        errno.ECONNRESET,
        errno.ECONNABORTED,
        errno.EPIPE,
        errno.ETIMEDOUT,
        errno.EHOSTUNREACH,
        errno.ENETUNREACH,
    }
)
_LOST_BY_NAME = frozenset(
    {
        "ClientConnectionError",
        "ClientConnectorError",
        "ClientOSError",
        "ClientPayloadError",
        "ConnectionClosedError",
        "EndpointConnectionError",
        "FSTimeoutError",
        "IncompleteReadError",
        "ReadTimeoutError",
        "ResponseStreamingError",
        "ServerDisconnectedError",
        "SSHException",
    }
)
"""Of client libraries that are not imported here."""
_FINAL_BY_NAME = frozenset({"AuthenticationException", "BadHostKeyException", "IncompatiblePeer"})
"""Their kinds among them that stay: a wrong password, another host's key."""


def patiently(ask: Callable[[], T], patience_s: float = PATIENCE_S) -> T:
    """Return what `ask` returns, called again as long as its errors may pass.

    Raises:
        Exception: the last one that `ask` raised.
    """
    waited_s, pause_s = 0.0, FIRST_PAUSE_S
    while True:
        try:
            return ask()
        except Exception as error:
            if not may_pass(error):
                raise
            wait_s = max(pause_s * random.uniform(0.8, 1.2), _asked_to_wait_s(error))
            most_s = min(patience_s, REFUSED_PATIENCE_S) if _is_refused(error) else patience_s
            if waited_s + wait_s > most_s:
                raise
        time.sleep(wait_s)
        waited_s += wait_s
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)


def may_pass(error: BaseException) -> bool:
    """Tell whether the same question may be answered a little later."""
    reason = getattr(error, "reason", None)
    if isinstance(reason, BaseException):
        return may_pass(reason)
    status = _status(error)
    if status is not None:
        return status in _BUSY
    if isinstance(error, socket.gaierror):
        return error.errno == socket.EAI_AGAIN
    if isinstance(
        error, ConnectionError | TimeoutError | http.client.IncompleteRead | ftplib.error_temp | EOFError
    ):
        return True
    if isinstance(error, OSError) and error.errno in _LOST:
        return True
    kinds = {kind.__name__ for kind in type(error).__mro__}
    return not kinds.isdisjoint(_LOST_BY_NAME) and kinds.isdisjoint(_FINAL_BY_NAME)


def _is_refused(error: BaseException) -> bool:
    reason = getattr(error, "reason", error)
    return isinstance(reason, ConnectionRefusedError) or getattr(reason, "errno", None) == errno.ECONNREFUSED


def _status(error: BaseException) -> int | None:
    """The status of an HTTP response, where an error is one."""
    for name in ("code", "status"):
        status = getattr(error, name, None)
        if isinstance(status, int) and 100 <= status < 600:
            return status
    response = getattr(error, "response", None)
    if isinstance(response, Mapping):  # of botocore
        status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
        return status if isinstance(status, int) else None
    return None


def _asked_to_wait_s(error: BaseException) -> float:
    """Return what `Retry-After` asks for: seconds, or until a date."""
    headers: Any = getattr(error, "headers", None)
    text = headers.get("Retry-After") if hasattr(headers, "get") else None
    if not text:
        return 0.0
    try:
        return max(0.0, float(text))
    except ValueError:
        pass
    try:
        until = parsedate_to_datetime(text)
    except ValueError:
        return 0.0
    return max(0.0, (until - datetime.now(UTC)).total_seconds()) if until.tzinfo else 0.0
