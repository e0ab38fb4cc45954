"""Files on web servers, read as one stream, whatever the server can do.

Theory of operation
-------------------
A file is one request, from where the reader stands to the end.  If the connection is lost, the next request
asks for the rest (`Range`); a server that does not know ranges sends everything, and what was read is passed
over.  A file that has changed in between is an error: its `ETag`, or its date and length, tell.

A task that reads one split of a file knows the version that was planned, and expects it in every response.
Its requests end with the split (`mapreduce.records.inputs.read_ahead`).

A response without a length or chunks ends with its connection, whether or not that was lost.  Before such a
file is called damaged, a second request must find the same end.  That may download all of it again.

There is no limit to how long reading takes, only to how long the server may be silent.

Servers are asked for the file as it is stored.  Some pack it nevertheless, and say so in `Content-Encoding`:
`encoding` has that, and `mapreduce.records.inputs.remote` unpacks it.

Readers that jump (zip archives, Parquet) cause a request for each jump.  Without ranges the file is copied to
the disk when a reader first goes back.

Shell: talks to web servers.
"""

from __future__ import annotations

import base64
import http.client
import io
import shutil
import sys
import tempfile
import urllib.error
import urllib.request
from email.utils import mktime_tz, parsedate_tz
from functools import cache
from typing import Any, BinaryIO, NamedTuple
from urllib.parse import SplitResult, quote, unquote, urlsplit, urlunsplit

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.damage import is_damage
from mapreduce.records.inputs.input_errors import file_changed, reading
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.inputs.read_ahead import request_end
from mapreduce.records.inputs.retries import RETRY_LIMIT_S, with_retries
from mapreduce.system.secret_names import is_marked

SILENT_LIMIT_S = 60.0
MAX_VERSION_CHARS = 256
# A date this much older than the response identifies a version (RFC 7232, section 2.2.2).
SETTLED_S = 60
# Reproducible builds give all files a fixed date, in 1970 or 1980.
FIRST_REAL_YEAR = 1981
# Shorter jumps forward are read over: that is quicker than another request.
SKIPPED_BYTES = 256 << 10
CODEC_OF_ENCODING = {"gzip": "gzip", "x-gzip": "gzip", "deflate": "zlib", "zstd": "zstd"}


class WebInfo(NamedTuple):
    """What a server says of a file.

    Attributes:
        size_bytes: It counts the bytes as they are sent. It is None if unknown.
        has_ranges: The file can be read from any position.
        media_type: It is the `Content-Type` without its parameters.
        version: It changes whenever the file does.
    """

    size_bytes: int | None
    has_ranges: bool
    media_type: str
    version: str


def probe(url: str, retry_limit_s: float = RETRY_LIMIT_S) -> WebInfo:
    """Learn a file's size and version from a request for its first byte.

    Raises:
        OSError, http.client.HTTPException: as of `urllib.request`.
        InputError: the URL is invalid.
    """
    try:
        with with_retries(lambda: _request(url, {"Range": "bytes=0-0"}), retry_limit_s) as response:
            headers = response.headers
            status = response.status
    except urllib.error.HTTPError as error:
        if error.code != 416:  # an empty file has no first byte
            raise
        headers = error.headers
        status = 416
    size = _file_bytes(status, headers)
    has_ranges = status != 200 and not _encoding(headers)
    return WebInfo(size, has_ranges, headers.get_content_type(), _version(headers, size))


def _encoding(headers: Any) -> str:
    return str(headers.get("Content-Encoding", "")).strip().lower().replace("identity", "")


def _file_bytes(status: int, headers: Any) -> int | None:
    """Return the length of the whole file, if a response states it."""
    if status != 200:
        return _number(headers.get("Content-Range", "").rpartition("/")[2])
    is_chunked = "chunked" in headers.get("Transfer-Encoding", "").lower()
    return None if is_chunked else _number(headers.get("Content-Length"))


def _version(headers: Any, size_bytes: int | None) -> str:
    """Return a file's version, as "SIZE DATE|ETAG"; either half may be empty."""
    tag = str(headers.get("ETag") or "").removeprefix("W/")
    stamp = f"{size_bytes} {headers.get('Last-Modified')}"
    if tag and (size_bytes is None or not _has_settled_date(headers)):
        stamp = ""
    return f"{stamp}|{tag}"[:MAX_VERSION_CHARS]


def _has_settled_date(headers: Any) -> bool:
    """Tell whether a later change must change `Last-Modified` too, which counts whole seconds."""
    sent = parsedate_tz(headers.get("Date", ""))
    return sent is not None and is_settled(headers.get("Last-Modified", ""), mktime_tz(sent))


def is_settled(date: str, now_s: float) -> bool:
    """Tell whether a `Last-Modified` is a real date, and so old that a change would give another."""
    modified = parsedate_tz(date)
    if modified is None or modified[0] < FIRST_REAL_YEAR:
        return False
    return now_s - mktime_tz(modified) >= SETTLED_S


def _is_same(version: str, other: str) -> bool:
    """Tell whether two versions agree in either half: mirrors may give one file different ETags."""
    (stamp, _, tag) = version.partition("|")
    (other_stamp, _, other_tag) = other.partition("|")
    return bool((tag and tag == other_tag) or (stamp and stamp == other_stamp))


class WebFile(PositionedFile):
    """A file on a web server.

    Args:
        url: A user name and password in it are sent as basic authentication.
        name: Messages call the file by this name.
        split: The task reads this range of the file. None means the whole file, in any version.
        confirms_end: An end that may be a lost connection is checked even if the reader finds no damage.

    Raises:
        OSError, http.client.HTTPException: the request has failed, also after retries.
        InputError: it has changed since it was planned or opened.
    """

    def __init__(
        self, url: str, name: str, split: Split | None = None, *, confirms_end: bool = False
    ) -> None:
        self._confirms_end = confirms_end
        self._doubtful_end: int | None = None
        self._split = split if split is not None and split.version else None
        self._url = url
        self._name = name
        self._response: Any = None
        self._at = 0  # of the response
        self._left: int | None = None  # of it; None: unknown
        self._size: int | None = None
        self._version = self._split.version if self._split else ""
        self._has_ranges = True
        self._copy: BinaryIO | None = None
        self.encoding = ""

    def readinto(self, target: Any) -> int:
        """Fill the target, if there is enough: format detection needs more than one packet."""
        view = memoryview(target)
        filled = 0
        while filled < len(view):
            data = with_retries(lambda: self._read(len(view) - filled))  # noqa: B023 - called at once
            if not data:
                break
            view[filled : filled + len(data)] = data
            filled += len(data)
            self._position += len(data)
            if self._split is not None and self._left == 0:
                break  # the caller may only be filling a buffer
        return filled

    def begin(self) -> None:
        """Ask for the file, so that it is known how it is sent."""
        with_retries(self._position_response)

    def close(self) -> None:
        """Close the file. If its reader is raising damage, first rule out that the download was cut off."""
        self._close_response()
        if self._copy is not None:
            self._copy.close()
        super().close()
        verdict = sys.exception()
        if verdict is not None and is_damage(verdict):
            self._confirm_end()

    def _confirm_end(self) -> None:
        end, self._doubtful_end = self._doubtful_end, None
        if end is None:
            return
        with reading(self._name), WebFile(self._url, self._name) as again:
            reached = again.seek(max(0, end - 1)) + len(again.read(2))
            again._doubtful_end = None
        if reached != end:
            problem = "the connection closed before the end of the file"
            raise EnvironmentFailed(f"{shown(self._name)}: cannot be read: {problem}")

    def _read(self, size_bytes: int) -> bytes:
        """Return some bytes from where the reader stands; none at the end of the file."""
        if self._copy is not None:
            self._copy.seek(self._position)
            return self._copy.read(size_bytes)
        if self._size is not None and self._position >= self._size:
            return b""
        self._position_response()
        if self._copy is not None:
            return self._read(size_bytes)
        data = self._receive(size_bytes)
        if not data and self._left is None:
            self._size = self._at
            self._doubtful_end = None if self._response.chunked else self._at
            if self._confirms_end:
                self._confirm_end()
        return data

    def _receive(self, size_bytes: int) -> bytes:
        """Return more of the response; a response that ends too early is closed."""
        try:
            data: bytes = self._response.read(size_bytes)
            if not data and self._left:
                raise http.client.IncompleteRead(b"", self._left)
            if not data and self._left is None and self._is_short():
                raise http.client.IncompleteRead(b"")
        except Exception:
            self._close_response()
            raise
        self._at += len(data)
        if self._left is not None:
            self._left -= len(data)
        return data

    def _is_short(self) -> bool:
        """Whether a response has ended with its connection before bytes that are known to exist."""
        if self._response.chunked or self.encoding:
            return False
        return self._at < max(self._size or 0, self._split.end if self._split else 0)

    def _position_response(self) -> None:
        """Make sure that the response's next byte is the one at the reader's position."""
        ahead = self._position - self._at
        is_exhausted = self._left is not None and ahead >= self._left  # a server may cut any range short
        if self._response is not None and 0 <= ahead <= SKIPPED_BYTES and not is_exhausted:
            self._skip()
            return
        if self._response is not None and self._position < self._at and not self._has_ranges:
            self._copy_all()
            return
        self._close_response()
        headers = {"Range": f"bytes={self._position}-"} if self._position else {}
        if self._split is not None and self._split.end > 0 and self._has_ranges:
            headers = {"Range": f"bytes={self._position}-{request_end(self._split, self._position) - 1}"}
        try:
            self._response = _request(self._url, headers)
        except urllib.error.HTTPError as error:
            if error.code != 416:
                raise
            # The position is behind the end of the file.
            if self._split is not None and self._position < self._split.end:
                raise file_changed(self._name) from None
            self._size = min(self._position, self._size if self._size is not None else self._position)
            self._response = io.BytesIO()
            self._at = self._position
            self._left = 0
            return
        self._accept()
        self._skip()

    def _accept(self) -> None:
        """Check a new response: where it begins, how long it is, and whether it is of the same file."""
        response = self._response
        headers = response.headers
        self.encoding = _encoding(headers)
        length = None if response.chunked else _number(headers.get("Content-Length"))
        self._at = self._position if response.status == 206 else 0
        if self._position or (self._split is not None and self._split.end > 0):
            self._has_ranges = response.status == 206
        self._left = length
        size = _file_bytes(response.status, headers)
        if response.status == 206:  # a chunked range has no other length
            first, _, rest = headers.get("Content-Range", "").removeprefix("bytes").partition("-")
            if _number(first) not in (None, self._at):
                raise EnvironmentFailed(f"{shown(self._name)}: its server sent another range; read a copy")
            last = _number(rest.partition("/")[0])
            self._left = length if last is None else last + 1 - self._at
        version = _version(headers, size)
        if self._version and not _is_same(self._version, version):
            raise file_changed(self._name)
        self._version = self._version or version
        if size is not None:
            self._size = size

    def _skip(self) -> None:
        while self._at < self._position and self._receive(min(self._position - self._at, 1 << 20)):
            pass

    def _copy_all(self) -> None:
        """Bring the whole file here, for a reader that goes back and a server that cannot."""
        self._close_response()
        copy = tempfile.TemporaryFile(prefix="ringreduce-web-")  # noqa: SIM115 - closed with this file
        try:
            with WebFile(self._url, self._name, confirms_end=self._confirms_end) as whole:
                whole._version = self._version
                shutil.copyfileobj(whole, copy, 1 << 20)
        except BaseException:
            copy.close()
            raise
        self._copy = copy
        self._doubtful_end = whole._doubtful_end
        self._size = copy.tell()

    def _whole_size(self) -> int:
        if self._size is None:
            with_retries(self._position_response)
        if self._size is None:  # the server does not say
            with_retries(self._copy_all)
        assert self._size is not None
        return self._size

    def _close_response(self) -> None:
        if self._response is not None:
            self._response.close()
            self._response = None


# ---- requests ----------------------------------------------------------------------------------------------


def _request(url: str, headers: dict[str, str]) -> Any:
    """Send a request; the answer is open at its body."""
    parts = urlsplit(url)
    user, _, host = parts.netloc.rpartition("@")
    if not host or host.startswith(":"):
        raise InputError(f"{shown(url)}: the URL has no host")
    try:
        host = host.encode("ascii").decode() if host.isascii() else host.encode("idna").decode()
        path = quote(parts.path or "/", safe="/%:=&~+!$,;'@()*[]")
        query = quote(parts.query, safe="/%:=&?~+!$,;'@()*[]{}|")
        request = urllib.request.Request(urlunsplit((parts.scheme, host, path, query, "")))
        ours = {"User-Agent": "ringreduce", **_settings()[0], "Accept-Encoding": "identity", **headers}
        for name, value in ours.items():
            if name.lower() == "cookie" or is_marked(name):  # such as Authorization and X-Api-Key
                request.add_unredirected_header(name, value)
            else:
                request.add_header(name, value)
        if user:
            name, _, password = user.partition(":")
            pair = base64.b64encode(f"{unquote(name)}:{unquote(password)}".encode()).decode()
            request.add_unredirected_header("Authorization", f"Basic {pair}")
        return _opener().open(request, timeout=SILENT_LIMIT_S)
    except urllib.error.HTTPError as error:
        error.close()  # it holds the connection; callers need only its status and headers
        raise
    except (http.client.InvalidURL, UnicodeError, ValueError) as error:
        raise InputError(f"{shown(url)}: invalid URL: {error}") from None


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Passwords, tokens and cookies follow to the same host and port only, or from HTTP to HTTPS there."""

    def redirect_request(self, req: Any, fp: Any, code: int, msg: str, headers: Any, newurl: str) -> Any:
        """Return the request that goes to the new address."""
        new = super().redirect_request(req, fp, code, msg, headers, newurl)
        if new is not None and _may_get_secrets(urlsplit(req.full_url), urlsplit(new.full_url)):
            new.unredirected_hdrs.update(req.unredirected_hdrs)
        return new


def _may_get_secrets(old: SplitResult, new: SplitResult) -> bool:
    if old.netloc.lower() != new.netloc.lower():
        return False
    return old.scheme == new.scheme or (new.scheme == "https" and new.port is None)


@cache
def _opener() -> urllib.request.OpenerDirector:
    opener = urllib.request.OpenerDirector()
    library = urllib.request
    handlers = [library.UnknownHandler(), library.HTTPHandler(), library.HTTPSHandler(), _Redirects()]
    handlers += [library.HTTPDefaultErrorHandler(), library.HTTPErrorProcessor()]
    for handler in [*handlers, library.ProxyHandler()] if _settings()[1] else handlers:
        opener.add_handler(handler)
    return opener


@cache
def _settings() -> tuple[dict[str, str], bool]:
    """Return what fsspec's configuration says of web servers: headers, and whether proxies are used."""
    import fsspec.config

    given = {**fsspec.config.conf.get("https", {}), **fsspec.config.conf.get("http", {})}
    client = given.get("client_kwargs") or {}
    headers = {**(client.get("headers") or {}), **(given.get("headers") or {})}
    return {str(name): str(value) for name, value in headers.items()}, bool(client.get("trust_env"))


def _number(text: str | None) -> int | None:
    return int(text) if text and text.strip().isdecimal() else None
