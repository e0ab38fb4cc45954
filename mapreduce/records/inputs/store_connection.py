"""Connects to stores and servers through fsspec, for listings, inputs, archives, outputs and shuffles.

Every request goes through `Connection.request`, which retries it as `mapreduce.records.inputs.retries` says.

If nothing answers at a store's address, either the address is mistyped or the store is restarting. So the
first contact fails within seconds. Once the store has answered this process, or the job has begun, it gets
the whole time.

Shell: connects to servers, and opens archives.
"""

from __future__ import annotations

import fcntl
import hashlib
import io
import os
import shutil
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from itertools import count
from typing import Any, BinaryIO, TypeVar, cast
from urllib.parse import urlsplit

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.records.inputs.compression import HEAD_BYTES, decompressed
from mapreduce.records.inputs.failed_reads import watching
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.names import BUCKETS, codec_of, is_url, is_web, links_of, shown
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.inputs.retries import RETRY_LIMIT_S, finds_no_server, is_transient, with_retries
from mapreduce.records.inputs.sniffing import packed_with

T = TypeVar("T")

# Their paths do not say which host they are on.
_NEED_HOST = ("ftp", "sftp", "ssh", "smb", "webhdfs", "webHDFS")

_answering_servers: set[str] = set()


class Connection:
    """Makes the requests for a URL, and for what is below it. It connects when it is first used.

    Threads may share it if `system.async_impl` is true.
    """

    def __init__(self, url: str) -> None:
        self._url = url
        protocol, _, rest = links_of(url)[-1].partition("://")
        host = rest.partition("/")[0].partition("?")[0].rpartition("@")[2]
        self._server = f"{protocol}://{host}"
        self._connection: tuple[Any, str] | None = None
        self._has_failed = False

    @property
    def system(self) -> Any:
        """The fsspec file system. Its methods that ask the server belong in a `request`."""
        return with_retries(self._connect, server=self._server)[0]

    @property
    def path(self) -> str:
        """The URL's path in the file system."""
        return with_retries(self._connect, server=self._server)[1]

    @property
    def is_bucket(self) -> bool:
        """Whether it is an object store."""
        return bool(protocols_of(self.system) & BUCKETS)

    def request(self, ask: Callable[..., T], *arguments: Any, limit_s: float = RETRY_LIMIT_S) -> T:
        """Return `ask(system, *arguments)`, which must be safe to repeat.

        Raises:
            Exception: what the store's client library has raised last.
        """

        def attempt() -> T:
            try:
                answer = ask(self._connect()[0], *arguments)
            except Exception as error:
                if not finds_no_server(error):
                    _answering_servers.add(self._server)
                if is_transient(error):
                    self.reconnect()
                raise
            _answering_servers.add(self._server)
            return answer

        is_known = self._server in _answering_servers or bool(task._directory)
        return with_retries(attempt, limit_s, server=self._server, is_first_contact=not is_known)

    def reconnect(self) -> None:
        """Give the next request a new connection: fsspec keeps broken ones."""
        if self._connection is not None and not self.is_bucket:  # their clients replace them
            self._has_failed = True
            self._connection = None

    def _connect(self) -> tuple[Any, str]:
        connection = self._connection or file_system(self._url, fresh=self._has_failed)
        self._connection = connection
        return connection


def file_system(url: str, *, fresh: bool = False) -> tuple[Any, str]:
    """Return the fsspec file system that a URL names, and the path in it.

    Args:
        url: It may be a chain of URLs, joined by "::".
        fresh: No cached connection or listing is used.
    """
    import fsspec

    url = "::".join(_with_known_protocol(link) for link in links_of(url))
    outer, *inner = links_of(url)
    archive = "::".join(inner)
    options: dict[str, Any] = {"skip_instance_cache": True} if fresh else {}
    protocol = outer.partition("://")[0]
    if protocol == "hf" and not archive:
        from mapreduce.records.inputs.remote_hub import system_at_commit

        if (at_commit := system_at_commit(url)) is not None:
            return at_commit
    if archive and protocol in ("tar", "zip"):
        system = cached_archive(protocol, archive, _open_archive)
        if system is None:
            system = archive_system(protocol, _open_archive(archive, archive), url)
        return system, system._strip_protocol(outer)
    if protocol in _NEED_HOST and not urlsplit(outer).hostname:
        raise InputError(f"{shown(url)}: the URL has no host")
    if any(map(is_web, links_of(url))):
        import aiohttp

        # aiohttp ends each request after five minutes, however much is still being sent.
        limits = aiohttp.ClientTimeout(total=None, sock_connect=30, sock_read=60)
        configured = fsspec.config.apply_config(fsspec.get_filesystem_class("http"), {})
        web = {"client_kwargs": {**(configured.get("client_kwargs") or {}), "timeout": limits}}
        options |= {name: web for name in ("http", "https") if f"{name}://" in url} if archive else web
    store = links_of(url)[-1].partition("://")[0]
    if store in ("s3", "s3a"):
        options |= {store: _s3_options(store)} if archive else _s3_options(store)
    if "::" in outer:  # fsspec would take it for a chain
        kind = fsspec.get_filesystem_class(protocol)
        return kind(**kind._get_kwargs_from_urls(url), **options), kind._strip_protocol(url)
    return cast(tuple[Any, str], fsspec.core.url_to_fs(url, **options))


def protocols_of(system: Any) -> set[str]:
    """Return the protocols that name an fsspec file system."""
    return {system.protocol} if isinstance(system.protocol, str) else set(system.protocol)


def _s3_options(protocol: str) -> dict[str, Any]:
    import fsspec

    kind = fsspec.get_filesystem_class(protocol)
    if not any(base.__module__ == "s3fs.core" for base in kind.__mro__):  # the user has registered another
        return {}
    from mapreduce.records.inputs.s3_time_limits import limited_options

    return limited_options(kind)


def _with_known_protocol(url: str) -> str:
    return f"s3://{url.removeprefix('s3n://')}" if url.startswith("s3n://") else url  # Hadoop's old name


def _open_archive(url: str, name: str) -> BinaryIO:
    from mapreduce.records.inputs.remote import open_remote  # it imports this module

    try:
        # If its download were cut off, members would be missing or seem damaged.
        return open_remote(url, name, confirms_end=True)
    except Exception as error:
        if not is_transient(error):
            raise
        with reading(name):  # it was retried, and whoever opens the member must not multiply that
            raise


# -- archives -------------------------------------------------------------------------------------------
#
# Open many members of one tar or zip archive without reading the archive again for each.
#
# fsspec reads an archive's index whenever a member is opened, and decompresses a tar archive from its start
# to reach a member. With n members that takes n² steps. So the index is cached, and tasks read a compressed
# tar archive, or any remote archive, from a plain copy in the job's work directory. All tasks on a machine
# share that copy, and it is removed with the job.

# A job that reads only this many members of an archive does not pay for a copy.
DIRECT_OPENS = 2
CACHED_ARCHIVES = 2


def archive_system(protocol: str, stored: BinaryIO, name: str) -> Any:
    """Read the index of a "tar" or "zip" archive, and return an fsspec file system that owns the file.

    A tar archive's first bytes tell how to unpack it. Its ending counts for codecs that only fsspec knows.
    """
    import fsspec

    with watching(stored, name) as file:
        options = {}
        if protocol == "tar":
            head = file.peek(HEAD_BYTES)[:HEAD_BYTES]  # type: ignore[attr-defined]
            is_plain = head[257:262] == b"ustar"
            by_ending = None if is_plain or codec_of(name) else fsspec.utils.infer_compression(name)
            options["compression"] = packed_with(head) or by_ending
        return fsspec.filesystem(protocol, fo=file, skip_instance_cache=True, **options)


def cached_archive(protocol: str, archive: str, open_url: Callable[[str, str], BinaryIO]) -> Any | None:
    """Return a cached fsspec file system for an archive, or None if the caller should open it directly.

    Args:
        protocol: It is "tar" or "zip".
        archive: It is a path or a URL.
        open_url: It is called with a URL and the name to show in messages.
    """
    path = archive.removeprefix("file://")
    directory = task._directory
    if next(_opens(archive, directory)) < DIRECT_OPENS:
        return None
    if os.path.isfile(path):
        if directory and _codec(path):
            path = _plain_copy(path, directory, partial(open, path, "rb")) or path
    elif directory and is_url(archive):
        path = _plain_copy(archive, directory, partial(open_url, archive, archive))
    if not os.path.isfile(path):
        return None
    status = os.stat(path)
    # Members share a read position, so each thread needs a file system of its own.
    version = status.st_ino, status.st_size, status.st_mtime_ns, threading.get_ident()
    return _file_system(protocol, os.path.realpath(path), version)


@lru_cache(CACHED_ARCHIVES)
def _opens(_archive: str, _directory: str) -> count[int]:
    return count()


@lru_cache(CACHED_ARCHIVES)
def _file_system(protocol: str, path: str, _version: tuple[int, ...]) -> Any:
    return archive_system(protocol, io.BufferedReader(_ReopenedFile(path)), path)


def _codec(path: str) -> str | None:
    with open(path, "rb") as file:
        return packed_with(file.read(HEAD_BYTES))


def _plain_copy(archive: str, directory: str, open_archive: Callable[[], Any]) -> str:
    """Return the path of an uncompressed copy, which the first caller writes; "" if the disk is full."""
    path = os.path.join(directory, "archive-" + hashlib.sha256(os.fsencode(archive)).hexdigest()[:32])
    with open(f"{path}.lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if os.path.exists(path):
            return path
        if os.path.exists(f"{path}.failed"):
            return ""
        try:
            with open_archive() as stored, open(f"{path}.part", "wb") as copy:
                codec = packed_with(stored.peek(HEAD_BYTES)[:HEAD_BYTES])
                with decompressed(stored, codec, archive) if codec else stored as plain:
                    shutil.copyfileobj(plain, copy, 1 << 20)
        except OSError:
            with suppress(OSError):
                os.truncate(f"{path}.part", 0)
                os.rename(f"{path}.part", f"{path}.failed")
            return ""
        os.rename(f"{path}.part", path)
    return path


class _ReopenedFile(PositionedFile):
    """A local file that is open only during each read, so that the cache holds no descriptor."""

    def __init__(self, path: str) -> None:
        self._path = path

    def _whole_size(self) -> int:
        return os.path.getsize(self._path)

    def readinto(self, target: Any) -> int:
        with open(self._path, "rb", buffering=0) as file:
            file.seek(self._position)
            size = file.readinto(target)
        self._position += size
        return size
