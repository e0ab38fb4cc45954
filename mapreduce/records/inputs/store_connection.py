"""Connects to stores and servers through fsspec, for listings, inputs, archives, outputs and shuffles.

Every request goes through `Connection.request`, which retries it as `mapreduce.records.inputs.retries` says.

If nothing answers at a store's address, either the address is mistyped or the store is restarting. So the
first contact fails within seconds. Once the store has answered this process, or the job has begun, it gets
the whole time.

Shell: connects to servers, and opens archives.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, BinaryIO, TypeVar, cast
from urllib.parse import urlsplit

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.records.inputs.archives import archive_system, cached_archive
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.names import BUCKETS, is_web, links_of, shown
from mapreduce.records.inputs.retries import RETRY_LIMIT_S, finds_no_server, is_transient, with_retries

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
