"""The location that the driver and all workers share during one run: a directory, or an fsspec URL.

It holds the job's code, side files and shuffle data, and is removed when the run ends.

Shell: reads and writes local and remote files.
"""

from __future__ import annotations

import glob
import os
import re
import shutil
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, BinaryIO, TypeVar

from mapreduce.errors import EnvironmentFailed
from mapreduce.records.inputs.names import is_url, one_line, shown
from mapreduce.records.inputs.retries import RETRY_LIMIT_S
from mapreduce.system.whole_files import discard, read_bytes

if TYPE_CHECKING:
    from mapreduce.records.inputs.store_connection import Connection

T = TypeVar("T")

CHUNK_BYTES = 8 << 20
PARALLEL_REMOVALS = 4


def unique_name() -> str:
    """Return a name that no other execution uses."""
    return os.urandom(16).hex()


def open_store(root: str) -> Store:
    """Return the store at a directory or a URL."""
    return UrlStore(root) if is_url(root) else Store(root)


class Store:
    """A directory that has the same path on all machines.

    Attributes:
        poll_s: The files that signal progress and cancellation are read at this interval.
        max_status_s: A long task writes its progress at growing intervals, up to this one.
        outage_s: A read or write may wait this long for a busy store.
    """

    poll_s = max_status_s = 0.2
    outage_s = 0.0

    def __init__(self, root: str) -> None:
        self.root = root

    def path(self, name: str) -> str:
        """Return the path or URL of a file."""
        return f"{self.root}/{name}"

    def create(self) -> None:
        """Create the store."""
        os.mkdir(self.root)

    def destroy(self) -> None:
        """Remove the store with all its files."""
        shutil.rmtree(self.root, ignore_errors=True)

    def read(self, name: str) -> bytes | None:
        """Return a small file's content, or None if it does not exist."""
        try:
            return read_bytes(self.path(name))
        except FileNotFoundError:
            return None

    def write(self, name: str, data: bytes) -> None:
        """Write a small file. A concurrent reader may see only a part of it."""
        self._write_with(self.path(name), lambda file: file.write(data))

    def remove(self, path: str) -> None:
        """Remove a file if possible; `destroy` removes what remains."""
        discard(path)

    def discard(self, path: str) -> None:
        """Like `remove`, but it may return earlier."""
        self.remove(path)

    def add_blob(self, data: bytes) -> str:
        """Store bytes under their digest, and return it."""
        digest = _digest(data)
        self.write(digest, data)
        return digest

    def blob(self, digest: str) -> bytes:
        """Return what `add_blob` stored. Blobs are pickles, so a changed one must never be opened."""
        data = self.read(digest)
        if data is None or _digest(data) != digest:
            problem = "are missing or damaged; all workers must see --temp-dir"
            raise EnvironmentFailed(f"the job's files in {shown(self.root)} {problem}")
        return data

    def add_file(self, source: str) -> str:
        """Copy a local file into the store and return its path, which keeps the file's extensions."""
        ending = re.sub(r"[^\w.]", "_", os.path.basename(source), flags=re.ASCII)[-100:]
        path = self.path(f"{unique_name()}-{ending}")
        self.upload(source, path, 0, os.path.getsize(source))
        return path

    def upload(self, source: str, path: str, start: int, end: int) -> None:
        """Copy a byte range of a local file to `path`."""

        def copy(target: BinaryIO) -> None:
            file.seek(start)
            for offset in range(start, end, CHUNK_BYTES):
                target.write(file.read(min(CHUNK_BYTES, end - offset)))

        with open(source, "rb") as file:
            self._write_with(path, copy)

    def fetch(self, path: str, target: str) -> None:
        """Make a stored file available at a local path."""
        os.symlink(path, target)

    def move_out(self, path: str, target: str) -> None:
        """Move a stored file to a local path."""
        shutil.move(path, target, shutil.copyfile)

    def _write_with(self, path: str, fill: Callable[[BinaryIO], object]) -> None:
        with open(path, "wb") as file:
            fill(file)


class UrlStore(Store):
    """A prefix at an fsspec URL.  Errors of the service are raised as `EnvironmentFailed`."""

    poll_s = 1.0
    max_status_s = 30.0  # writes are the dearest requests
    outage_s = RETRY_LIMIT_S

    def __init__(self, root: str) -> None:
        super().__init__(root)
        self._shared: Connection | None = None
        self._of_thread = threading.local()  # for a connection that threads cannot share
        self._running_writes = 0
        self._write_ended = threading.Condition()
        self._removals = ThreadPoolExecutor(PARALLEL_REMOVALS, thread_name_prefix="ringreduce-remove")

    @property
    def is_concurrent(self) -> bool:
        """Whether many threads can share one connection, as with S3 but not with FTP."""
        with _as_failure_of(self.root):
            return bool(self._connection().system.async_impl)

    def create(self) -> None:
        """Create the prefix, where the service has directories."""
        if not self.is_concurrent:  # in an object store this would create a mistyped bucket
            self._request(self.root, lambda system, inner: system.makedirs(inner, exist_ok=True))

    def destroy(self) -> None:
        """Remove everything below the prefix."""
        self._removals.shutdown(cancel_futures=True)
        with self._write_ended:  # a heartbeat that is being retried would arrive afterwards, and stay
            self._write_ended.wait_for(lambda: not self._running_writes, self.outage_s)
        self._request(self.root, _remove_tree)

    def read(self, name: str) -> bytes | None:
        """See `Store.read`."""
        return self._request(self.path(name), _read_if_present)

    def remove(self, path: str) -> None:
        """See `Store.remove`."""
        with suppress(EnvironmentFailed):
            self._request(path, lambda system, inner: system.rm_file(inner), limit_s=0.0)

    def discard(self, path: str) -> None:
        """Remove a file in the background: a step may leave thousands, and the next one need not wait."""
        if self.is_concurrent:
            self._removals.submit(self.remove, path)
        else:
            self.remove(path)

    def fetch(self, path: str, target: str) -> None:
        """Download a file."""
        self._request(path, lambda system, inner: system.get_file(inner, target))

    def move_out(self, path: str, target: str) -> None:
        """Download a file and remove it."""
        self.fetch(path, target)
        self.remove(path)

    def download(self, path: str, start: int, end: int, target: BinaryIO) -> None:
        """Write a byte range of a stored file to `target`."""
        for offset in range(start, end, CHUNK_BYTES):
            data = self._request(path, _read_range, offset, min(end, offset + CHUNK_BYTES))
            if len(data) != min(CHUNK_BYTES, end - offset):
                raise EnvironmentFailed(f"{shown(path)}: is cut short")
            target.write(data)

    def _write_with(self, path: str, fill: Callable[[BinaryIO], object]) -> None:
        def write(system: Any, inner: str) -> None:
            with system.open(inner, "wb") as file:
                fill(file)

        with self._write_ended:
            self._running_writes += 1
        try:
            self._request(path, write)
        finally:
            with self._write_ended:
                self._running_writes -= 1
                self._write_ended.notify_all()

    def _request(
        self, path: str, ask: Callable[..., T], *arguments: Any, limit_s: float = RETRY_LIMIT_S
    ) -> T:
        """Return `ask(file system, the path in it, *arguments)`."""
        with _as_failure_of(path):
            connection = self._connection()
            connection.system.invalidate_cache()  # other machines add files
            inner = connection.path + path.removeprefix(self.root)
            return connection.request(ask, inner, *arguments, limit_s=limit_s)

    def _connection(self) -> Connection:
        from mapreduce.records.inputs.store_connection import Connection

        connection = self._shared or getattr(self._of_thread, "connection", None) or Connection(self.root)
        self._of_thread.connection = connection
        if connection.system.async_impl:
            self._shared = connection
        return connection


@contextmanager
def _as_failure_of(path: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # each service's client library raises its own
        raise EnvironmentFailed(f"{shown(path)}: {type(error).__name__}: {one_line(error)}") from error


def _read_if_present(system: Any, path: str) -> bytes | None:
    with suppress(FileNotFoundError):
        return bytes(system.cat_file(path))
    return None


def _read_range(system: Any, path: str, start: int, end: int) -> bytes:
    return bytes(system.cat_file(path, start=start, end=end))


def _remove_tree(system: Any, root: str) -> None:
    with suppress(FileNotFoundError):
        if not glob.has_magic(root):
            system.rm(root, recursive=True)  # S3 takes a thousand keys in one request
            return
        # `rm` would take the name for a pattern.
        for path in system.find(root):
            system.rm_file(path)
        if not system.async_impl:
            system.rmdir(root)


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=20).hexdigest()
