"""Files behind URLs: on web servers (`mapreduce.inputs.web`), and on whatever fsspec knows.

fsspec keeps one file system object a process, with the listings that it has seen: so listings are refreshed
whenever inputs are looked up, and a connection that fails is not taken up again, but made anew.

Shell: opens files of servers and archives.
"""

from __future__ import annotations

import http.client
import io
import os
import urllib.error
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO, cast
from urllib.parse import urlsplit

from mapreduce.errors import EnvironmentFailed, InputError, JobError
from mapreduce.inputs.archives import cached_archive
from mapreduce.inputs.remarks import Remark, Remarks, is_bookkeeping, is_hidden
from mapreduce.inputs.retries import may_pass, patiently
from mapreduce.inputs.streams import (
    HEAD_BYTES,
    READ_BYTES,
    codec_of,
    one_line,
    shown,
    unpacked,
)
from mapreduce.inputs.web import WebFile, codec_of_encoding, is_web, look

__all__ = ["RemoteFile", "can_be_reached", "failure_of", "file_system", "open_remote", "remote_files"]

# A peer has to answer within ten seconds whether it can read a job's inputs.
GLANCE_S = 4.0
# Their paths do not say which host they are on.
_NEED_HOST = ("ftp", "sftp", "ssh", "smb", "webhdfs", "webHDFS")


class RemoteFile:
    """A file that was found: its URL, its size if that is known, whether it can be read from its midst."""

    __slots__ = ("can_seek", "size_bytes", "url", "version")

    def __init__(self, url: str, size_bytes: int | None, can_seek: bool, version: str = "") -> None:
        self.version = version
        self.url = url
        self.size_bytes = size_bytes
        self.can_seek = can_seek


def open_remote(url: str, name: str) -> BinaryIO:
    """Open a file for its bytes as they are stored.

    Raises:
        Exception: whatever the file system's client library raises; see `mapreduce.inputs.streams.reading`.
    """
    if not is_web(url):
        return io.BufferedReader(_Remote(url, name), READ_BYTES)
    file = WebFile(url, name)
    try:
        file.begin()
        codec = codec_of_encoding(file.encoding)
        if file.encoding and codec is None:
            text = f"the server's Content-Encoding {file.encoding!r} is not supported"
            raise InputError(f"{shown(name)}: {text}")
    except BaseException:
        file.close()
        raise
    stored = io.BufferedReader(file, READ_BYTES)
    if codec is None:
        return stored
    content = unpacked(stored, codec, name)
    named = codec_of(url)
    if named is None or _is_packed(content, named):
        return content
    # A file that is stored packed is sent as it is, and some servers name that an encoding.
    content.close()
    return io.BufferedReader(WebFile(url, name), READ_BYTES)


def _is_packed(file: BinaryIO, codec: str) -> bool:
    from mapreduce.inputs.sniffing import Packed, sniff

    found = sniff(file.peek(HEAD_BYTES)[:HEAD_BYTES])  # type: ignore[attr-defined]
    return isinstance(found, Packed) and found.codec == codec


def file_system(url: str, *, fresh: bool = False) -> tuple[Any, str]:
    """Return the fsspec file system that a URL names, and the path in it.

    fsspec goes by a tar archive's ending to unpack it, and knows few; here its first bytes tell.

    Args:
        url: may be a chain of several.
        fresh: make a new connection, and look at listings anew.
    """
    import fsspec

    outer, _, archive = url.partition("::")
    options: dict[str, Any] = {"skip_instance_cache": True} if fresh else {}
    protocol = outer.partition("://")[0]
    if archive and protocol in ("tar", "zip"):
        if (system := cached_archive(protocol, archive, open_remote)) is not None:
            return system, system._strip_protocol(outer)
        if is_web(archive):  # fsspec needs servers that know ranges
            options = {"skip_instance_cache": True, "fo": open_remote(archive, archive)}
        if protocol == "tar":
            options["compression"] = _compression_of(archive)
        if "fo" in options:
            return fsspec.filesystem(protocol, **options), outer.partition("://")[2]
        return cast(tuple[Any, str], fsspec.core.url_to_fs(url, **{protocol: options}))
    if protocol in _NEED_HOST and not urlsplit(outer).hostname:
        raise InputError(f"{shown(url)}: the URL has no host")
    if "http://" in url or "https://" in url:
        import aiohttp

        # aiohttp ends each request after five minutes, however much is still being sent.
        limits = aiohttp.ClientTimeout(total=None, sock_connect=30, sock_read=60)
        web = {"client_kwargs": {"timeout": limits}}
        if not archive:
            options.update(web)
        else:
            options.update({name: web for name in ("http", "https") if f"{name}://" in url})
    return cast(tuple[Any, str], fsspec.core.url_to_fs(url, **options))


def _compression_of(archive: str) -> str | None:
    from mapreduce.inputs.sniffing import Packed, sniff

    if is_web(archive):
        with open_remote(archive, archive) as file:
            found = sniff(file.read(HEAD_BYTES))
    else:
        import fsspec

        with fsspec.open(archive, "rb", compression=None) as file:
            found = sniff(file.read(HEAD_BYTES))
    return found.codec if isinstance(found, Packed) else None


class _Remote(io.RawIOBase):
    """A file of an fsspec file system.  It is opened again where a connection is lost."""

    def __init__(self, url: str, name: str) -> None:
        self._url = url
        self._name = name
        self._position = 0
        self._system: Any = None  # kept alive: some close their files when they go
        self._file: Any = None
        patiently(self._open)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return bool(self._file is None or self._file.seekable())

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_SET and offset == self._position:
            return offset

        def move() -> int:
            file = self._opened()
            file.seek(offset, whence)
            return int(file.tell())  # not every library's `seek` returns it

        self._position = patiently(move)
        return self._position

    def tell(self) -> int:
        return self._position

    def close(self) -> None:
        if not self.closed:
            self._drop()
        super().close()

    def readinto(self, target: Any) -> int:
        """Fill the target, if there is enough: whoever peeks at the beginning wants more than a packet."""
        filled = 0
        with _named(self._name):
            while filled < len(target):
                data = patiently(lambda: self._read(len(target) - filled))  # noqa: B023 - called at once
                if not data:
                    break
                target[filled : filled + len(data)] = data
                filled += len(data)
                self._position += len(data)
        return filled

    def _read(self, size_bytes: int) -> bytes:
        try:
            return bytes(self._opened().read(size_bytes))
        except Exception as error:
            if may_pass(error):
                self._drop()
            raise

    def _opened(self) -> Any:
        if self._file is not None:
            return self._file
        file = self._open()
        if file.seekable():
            file.seek(self._position)
            return file
        left = self._position
        while left and (data := file.read(min(left, 1 << 20))):
            left -= len(data)
        return file

    def _open(self) -> Any:
        # What failed once is not used again: fsspec keeps broken connections.
        self._system, inner = file_system(self._url, fresh=self._system is not None)
        self._file = self._system.open(inner, "rb")
        return self._file

    def _drop(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            try:
                file.close()
            except Exception:
                pass  # its connection is lost


@contextmanager
def _named(name: str) -> Iterator[None]:
    """Turn what a client library raises into an error that names the file."""
    from mapreduce.inputs.streams import reading

    with reading(name):
        yield


# ---- what there is -----------------------------------------------------------------------------------------


def remote_files(url: str, hidden: bool, remarks: Remarks) -> list[RemoteFile]:
    """Return the files that a URL stands for, in the order of their names, as they are now.

    Args:
        url: of a file, or of a directory, or a glob.
        hidden: whether names in directories that begin with "." or "_" are read too.
        remarks: told of what is left out.

    Raises:
        InputError: there are none, or nobody can say.
    """
    from mapreduce.inputs.streams import reading

    try:
        with reading(url):
            if is_web(url) and not any(character in urlsplit(url).path for character in "*["):
                return [_web_file(url, remarks)]
            return patiently(lambda: _found(url, hidden, remarks))
    except EnvironmentFailed as error:
        raise InputError(str(error)) from error


def _web_file(url: str, remarks: Remarks) -> RemoteFile:
    info = look(url)
    if info.media_type == "text/html" and urlsplit(url).path.endswith("/"):
        remarks.add(Remark.PAGE, shown(url))
    return RemoteFile(url, info.size_bytes, info.has_ranges and info.size_bytes is not None)


def _found(url: str, hidden: bool, remarks: Remarks) -> list[RemoteFile]:
    try:
        system, path = file_system(url)
    except ImportError as error:
        raise InputError(f"{shown(url)}: a package is missing: {one_line(error)}") from None
    system.invalidate_cache()
    if any(character in path for character in "*?[") and not system.exists(path):
        found = system.glob(path, detail=True)
        files = {name: info for name, info in found.items() if info["type"] == "file"}
        if not hidden and not is_hidden(path.rpartition("/")[2]):  # archives from macOS are full of them
            files = {
                name: info for name, info in files.items() if not is_bookkeeping(name.rpartition("/")[2])
            }
        nothing = "no file matches the pattern"
    else:
        info = system.info(path)
        if info["type"] != "directory":
            return [_file_of(url, info)]
        found = system.find(path, detail=True)
        files = {name: info for name, info in found.items() if hidden or not _is_hidden(name, path, remarks)}
        nothing = 'the directory has no files to read (names that begin with "." or "_" need --hidden)'
    if not files:
        raise InputError(f"{shown(url)}: {nothing}")
    urls = {name: _url_of(url, system, path, name) for name in sorted(files)}
    return [
        _web_file(found_url, remarks) if is_web(found_url) else _file_of(found_url, files[name])
        for name, found_url in urls.items()
    ]


def _is_hidden(name: str, root: str, remarks: Remarks) -> bool:
    inner = name[len(root) :] if name.startswith(root) else name
    parts = [part for part in inner.split("/") if is_hidden(part) and part != "."]
    if parts and not is_bookkeeping(parts[0]):
        remarks.add(Remark.HIDDEN, shown(name))
    return bool(parts)


def _file_of(url: str, info: dict[str, Any]) -> RemoteFile:
    size = info.get("size")
    return RemoteFile(url, size, size is not None and "http://" not in url and "https://" not in url)


def _url_of(url: str, system: Any, path: str, found: str) -> str:
    """Return the URL of a file found below `url`, with host and chain kept as they were.

    Args:
        url: what was looked up.
        system, path: as of `file_system`.
        found: a path in it.
    """
    links = url.split("::")
    place = next((number for number, link in enumerate(links) if "://" in link), 0)
    protocol, _, rest = links[place].partition("://")
    host, _, inner = rest.partition("/")
    if len(links) == 1 and host and path.strip("/") == inner.strip("/") != rest.strip("/"):
        # The path does not say on which host it is.
        return f"{protocol}://{host}/{found.lstrip('/')}"
    if len(links) == 1:
        return str(system.unstrip_protocol(found))
    links[place] = f"{protocol}://{found.removeprefix(f'{protocol}://')}"
    return "::".join(links)


def can_be_reached(url: str) -> bool:
    """Tell soon whether this machine can read a URL; a server that is busy can be read later."""
    try:
        if is_web(url):
            look(url, GLANCE_S)
            return True
        system, path = patiently(lambda: file_system(url), GLANCE_S)
        return bool(patiently(lambda: system.exists(path), GLANCE_S))
    except Exception as error:  # whatever a file system's client library raises
        reason = getattr(error, "reason", error)
        return may_pass(error) and not isinstance(reason, ConnectionRefusedError)


def failure_of(name: str, error: Exception) -> JobError:
    """Return what to tell of a failure to open or read a URL."""
    if isinstance(error, urllib.error.HTTPError):
        error.close()
        if error.code in (404, 410):
            return InputError(f"{shown(name)}: no such file")
        if error.code in (401, 403):
            return InputError(f"{shown(name)}: no permission to read it (HTTP {error.code})")
        return EnvironmentFailed(f"{shown(name)}: cannot be read: HTTP {error.code} {error.reason}")
    if isinstance(error, ImportError):
        return InputError(f"{shown(name)}: a package is missing: {one_line(error)}")
    reason = getattr(error, "reason", None)
    cause = reason if isinstance(reason, Exception) else error
    if isinstance(cause, http.client.IncompleteRead):
        return EnvironmentFailed(
            f"{shown(name)}: cannot be read: the connection closed before the end of the file"
        )
    text = cause.strerror if isinstance(cause, OSError) else None
    text = text or f"{type(cause).__name__}: {one_line(cause)}".removesuffix(": ")
    return EnvironmentFailed(f"{shown(name)}: cannot be read: {text}")
