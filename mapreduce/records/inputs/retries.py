"""Retrying requests to a server that is busy, or whose connection was lost.

Servers answer 429 or 503 when they are overloaded, perhaps with `Retry-After`; connections can be lost at any
time.  Such a request is retried after pauses that double, until the pauses add up to `limit_s`.  If the
server names the time to wait, they may add up to `ASKED_LIMIT_S`.  Permanent errors (no such file, no
permission, no such host) are raised at once.

Client libraries retry too: botocore makes three to five attempts, and after "SlowDown" s3fs repeats those
five times.  That stays, because only they can repeat one page of a listing or one piece of an upload.  Their
time counts as a pause, so that the two do not multiply.  `mapreduce.records.inputs.s3_time_limits` ends
their retries when the time is up.

Shell: sleeps.
"""

from __future__ import annotations

import errno
import ftplib
import http.client
import random
import socket
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import lru_cache
from typing import TypeVar

from mapreduce.context import task
from mapreduce.errors import JobError
from mapreduce.system.http_errors import HttpError, http_error_in
from mapreduce.system.line_starts import say
from mapreduce.system.warning_lines import PREFIX, warn

T = TypeVar("T")

FIRST_PAUSE_S = 0.25
LONGEST_PAUSE_S = 15.0
RETRY_LIMIT_S = 90.0
# The Hugging Face Hub counts requests in windows of five minutes.
ASKED_LIMIT_S = 400.0
# A refused connection usually means that no server runs, so retry only briefly.
REFUSED_RETRY_LIMIT_S = 3.0
# The user is told of a longer wait.
SILENT_WAIT_S = 5.0

BUSY = frozenset({408, 425, 429, 500, 502, 503, 504, 529})
_UNREACHABLE = {errno.EHOSTUNREACH, errno.ENETUNREACH}
_LOST = {errno.ECONNRESET, errno.ECONNABORTED, errno.EPIPE, errno.ETIMEDOUT, *_UNREACHABLE}
_LOST_KINDS = ConnectionError | TimeoutError | http.client.IncompleteRead | ftplib.error_temp | EOFError
_LOST_BY_NAME = {
    *("ClientConnectionError", "ClientConnectorError", "ClientOSError", "ClientPayloadError"),  # aiohttp
    "ServerDisconnectedError",
    *("ConnectionClosedError", "ConnectTimeoutError", "EndpointConnectionError"),  # botocore
    *("IncompleteReadError", "ReadTimeoutError", "ResponseParserError", "ResponseStreamingError"),
    *("NetworkError", "RemoteProtocolError", "TimeoutException"),  # httpx
    *("FSTimeoutError", "ServiceResponseError", "SSHException"),  # fsspec, Azure, paramiko
}
"""Errors of client libraries that are not imported here."""
_FINAL_BY_NAME = {"AuthenticationException", "BadHostKeyException", "ConnectError", "IncompatiblePeer"}
"""Their permanent subclasses: a wrong password, another host's key, no such host."""
_NO_SERVER_BY_NAME = {"ClientConnectorError", "ConnectTimeoutError", "EndpointConnectionError"}

Delays = dict[object, tuple[float, float, int | None]]
"""By HTTP request: the seconds lost before its last try, that try's last progress, and its status."""
_delays: ContextVar[Delays] = ContextVar("delays")


class RetriesExhausted(ConnectionError):
    """A request has used up its time inside a client library. Its task may be retried, but not it."""


def delays() -> Delays:
    """Return the failed HTTP requests of this `with_retries`. fsspec's coroutines inherit the context."""
    current = _delays.get({})
    _delays.set(current)  # outside `with_retries`, each coroutine keeps its own
    return current


def with_retries(
    request: Callable[[], T],
    limit_s: float = RETRY_LIMIT_S,
    *,
    server: str = "a server",
    is_first_contact: bool = False,
) -> T:
    """Call `request` and return its result; retry while it raises transient errors.

    Args:
        limit_s: The pauses may add up to this, unless the server asks for a longer wait.
        server: Messages call the server by this name.
        is_first_contact: The address may be wrong, so the retries end soon if nothing answers there.

    Raises:
        Exception: the last one that `request` raised.
    """
    waited_s = 0.0
    pause_s = FIRST_PAUSE_S
    failed: Delays = {}
    while True:
        token = _delays.set(failed)
        started_at = time.monotonic()
        try:
            return request()
        except Exception as error:
            if not is_transient(error) or isinstance(error, RetriesExhausted):
                raise
            waited_s += _time_lost_s(error, time.monotonic() - started_at, is_first=not waited_s)
            is_first_contact = is_first_contact and finds_no_server(error)
            answer = answer_to(error)
            asked_s = answer.asked_s or 0.0
            wait_s = max(pause_s * random.uniform(0.8, 1.2), asked_s)
            most_s = (
                min(limit_s, REFUSED_RETRY_LIMIT_S) if is_first_contact or _is_refused(error) else limit_s
            )
            if asked_s > LONGEST_PAUSE_S and limit_s >= RETRY_LIMIT_S:
                most_s = max(limit_s, ASKED_LIMIT_S)
            if waited_s + wait_s > most_s:
                raise
        finally:
            _delays.reset(token)
        if asked_s > LONGEST_PAUSE_S:
            warn("a server limits the rate of requests; waiting as long as it asks. A login may allow more")
        elif waited_s + wait_s > SILENT_WAIT_S:
            announce(f"{server} {problem_of(answer.sent)}; waiting and retrying for up to {limit_s:.0f} s")
        time.sleep(wait_s)
        waited_s += wait_s
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)


def _time_lost_s(error: Exception, took_s: float, *, is_first: bool) -> float:
    """Return how much of a failed try counts as waiting."""
    reason = getattr(error, "reason", error)
    has_timed_out = any("Timeout" in kind.__name__ for kind in type(reason).__mro__)
    if not (has_timed_out or finds_no_server(error) or answer_to(error).sent):
        return min(took_s, LONGEST_PAUSE_S)  # a long transfer that breaks was no wait
    if is_first:  # it may have made progress for long, so it gets a second try
        return min(took_s, RETRY_LIMIT_S / 2)
    return took_s


def problem_of(status: int | None) -> str:
    """Say what is wrong with a server, given its last HTTP status."""
    return f"is busy (HTTP {status})" if status else "does not answer"


def announce(text: str) -> None:
    """Tell the user of a wait at once, also from inside a task."""
    if task._directory:
        _print_once(text, task._directory)
    else:
        warn(text)


@lru_cache(maxsize=16)
def _print_once(text: str, _job_directory: str) -> None:
    """A task's warnings are shown only when it ends, but what it prints is passed on at once."""
    say(PREFIX + text)


def within(ask: Callable[[], T], timeout_s: float) -> T:
    """Limit the time of a blocking request that has no timeout of its own."""
    from concurrent.futures import Future

    answer: Future[T] = Future()

    def run() -> None:
        try:
            answer.set_result(ask())
        except BaseException as error:
            answer.set_exception(error)

    threading.Thread(target=run, name="ringreduce-request", daemon=True).start()
    return answer.result(timeout_s)


def is_transient(error: BaseException) -> bool:
    """Tell whether the same request may succeed a little later."""
    if isinstance(error, JobError):
        return False  # the code that raised it has retried already
    reason = getattr(error, "reason", None)
    if isinstance(reason, BaseException):
        return is_transient(reason)
    if status := answer_to(error).meant:
        return status in BUSY
    if isinstance(error, socket.gaierror):
        return error.errno == socket.EAI_AGAIN
    if isinstance(error, _LOST_KINDS) or (isinstance(error, OSError) and error.errno in _LOST):
        return True
    kinds = {kind.__name__ for kind in type(error).__mro__}
    if not kinds.isdisjoint(_LOST_BY_NAME):
        return kinds.isdisjoint(_FINAL_BY_NAME)
    # Azure's client wraps aiohttp's errors.  If it could not connect, it has tried for a minute already.
    inner = getattr(error, "inner_exception", None)
    has_connected = not type(inner).__name__.startswith(("ClientConnector", "ConnectionTimeout"))
    return isinstance(inner, Exception) and has_connected and is_transient(inner)


def finds_no_server(error: BaseException) -> bool:
    """Tell whether a store's client could not even connect."""
    return any(kind.__name__ in _NO_SERVER_BY_NAME for kind in type(error).__mro__)


def _is_refused(error: BaseException) -> bool:
    reason = getattr(error, "reason", error)
    return isinstance(reason, ConnectionRefusedError) or getattr(reason, "errno", None) == errno.ECONNREFUSED


def answer_to(error: BaseException) -> HttpError:
    """Return what the server has answered. s3fs raises an OSError, and only its cause has the response."""
    unix_time = datetime.now(UTC).timestamp()
    own = http_error_in(error, unix_time)
    return own if own.sent else http_error_in(error.__cause__, unix_time)
