"""Reads a server's answer from the error of any HTTP client. The clients are not imported."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC
from math import isfinite
from typing import Any, NamedTuple

__all__ = ["HttpError", "http_error_in"]

TIMEOUT, TOO_MANY, BAD_GATEWAY, UNAVAILABLE = 408, 429, 502, 503

# AWS and Google send 400, 403 or 503, and say with a code what they mean.
_MEANINGS = {
    r"(?i)throttl|toomanyrequests|(rate|request)limitexceeded|throughputexceeded|slowdown": TOO_MANY,
    r"^RequestTimeout$": TIMEOUT,
}


class HttpError(NamedTuple):
    """What a server has answered.

    Attributes:
        sent: The response has this status, from 400 on. It is 0 if the error is no response.
        meant: The status that the service means by it.
        asked_s: The server asks for this wait, if any.
    """

    sent: int = 0
    meant: int = 0
    asked_s: float | None = None


def http_error_in(error: BaseException | None, unix_time: float) -> HttpError:
    """Read an error and its response, but not the errors that it wraps."""
    status = 0
    all_headers = []
    for holder in (error, _attribute(error, "response"), _attribute(error, "resp")):
        with suppress(Exception):  # any library's object may be here, and any text
            own, headers = _status_and_headers(holder)
            if isinstance(own, int) and 400 <= own < 600:
                status = int(own)
            all_headers.append({name.lower(): value for name, value in headers.items()})
    meant = status
    with suppress(Exception):
        meant = status = status or _status_in_text(error)
        code = _code_of(error) if status else ""
        meant = next((one for pattern, one in _MEANINGS.items() if re.search(pattern, code)), status)
    waits_s = (_asked_s(headers, meant, unix_time) for headers in all_headers if status)
    return HttpError(status, meant, next((one for one in waits_s if one is not None), None))


def _status_and_headers(holder: Any) -> tuple[object, Any]:
    if isinstance(holder, Mapping) and "ResponseMetadata" in holder:  # botocore
        return holder["ResponseMetadata"]["HTTPStatusCode"], holder["ResponseMetadata"].get("HTTPHeaders")
    status = _attribute(holder, "status_code") or _attribute(holder, "status")
    kind = type(holder)
    # The `code` of other errors, such as a database's, is no status.
    if not isinstance(status, int) and (
        kind.__module__.startswith("google.") or "http" in kind.__name__.lower()
    ):
        status = _attribute(holder, "code")
    headers = _attribute(holder, "headers")
    return status, holder if headers is None and isinstance(holder, Mapping) else headers  # as in httplib2


def _status_in_text(error: BaseException | None) -> int:
    kind = type(error).__name__
    if kind == "ResponseError" and (found := re.fullmatch(r"too many (\d{3}) error responses", str(error))):
        return int(found[1])  # urllib3
    return BAD_GATEWAY if kind == "ProxyError" and not str(error) else 0  # gcsfs


def _code_of(error: BaseException | None) -> str:
    response, details = _attribute(error, "response"), _attribute(error, "error_details")
    if isinstance(response, Mapping):
        return str(response["Error"]["Code"])
    return " ".join(str(one.get("reason")) for one in details or ())


def _attribute(holder: object, name: str) -> Any:
    try:
        return getattr(holder, name)
    except Exception:  # a property may fail in any way
        return None


def _asked_s(headers: dict[str, Any], status: int, unix_time: float) -> float | None:
    """Read milliseconds, or else seconds or a date (RFC 9110, 10.2.3), or else a used-up `RateLimit`."""
    for name, unit_s in (("retry-after-ms", 0.001), ("retry-after", 1.0)):
        with suppress(Exception):
            if isfinite(asked_s := float(headers[name]) * unit_s) and asked_s >= 0:
                return asked_s
    with suppress(Exception):
        from email.utils import parsedate_to_datetime

        date = parsedate_to_datetime(headers["retry-after"])
        return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - unix_time)
    # Every answer may carry this header, also a 404 that happens to be the last within the limit.
    used_up = re.search(r";\s*r=0\s*;\s*t=(\d+)", str(headers.get("ratelimit")))
    return float(used_up[1]) if used_up and status in (TOO_MANY, UNAVAILABLE) else None
