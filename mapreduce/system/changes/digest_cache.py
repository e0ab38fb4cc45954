"""Remembers the digests of local files on disk, so that unchanged files are not read again.

Theory
------
A digest is remembered under the file's real path, device and stamp, if the stamp was settled when the reading
began (`mapreduce.system.changes.stamps`). After a write during the reading, that stamp never matches again.
The path is needed since some disks, such as exFAT, give an inode to another file at the next mount.

Nothing is remembered where times prove nothing: images and FAT make them up, and a file system in memory
never writes a page back, so a memory map may change a file there at any time without a trace.

The database only saves time. If it is locked, damaged or read-only, the files are read.

Shell: reads files, and writes the database.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache
from typing import Protocol, Self

from xxhash import xxh3_64_hexdigest

from mapreduce.system.changes import contents
from mapreduce.system.changes.contents import FileContent, describe, fresh_status, read_fast_digest
from mapreduce.system.changes.locks import is_own_file, keeping_locks_of_all
from mapreduce.system.changes.stamps import Stamp, await_tick, has_exact_times, is_recent, is_settled
from mapreduce.system.mount_table import ALWAYS_CURRENT, mount_of
from mapreduce.system.optional_files import cache_directory

SMALL_BYTES = 1 << 20  # xxh3 has read such a file before the database is open
MAX_ROWS = 1_000_000  # the oldest go first
ROWS_PER_WRITE = 10_000
ROWS_PER_READ = 500  # old versions of SQLite take 999 values
LOCK_WAIT_S = 1.0

_IN_MEMORY = ("tmpfs", "ramfs", "hugetlbfs")
_SCHEMA = "CREATE TABLE IF NOT EXISTS digests (inode TEXT UNIQUE, stamp TEXT, digest TEXT, checksums BLOB)"
_NO_ROW = ("", "", "", b"")
# A row's key ends with the kind of its digest.
_SHA256 = ""
_XXH3 = " xxh3"


class Status(Protocol):
    """What `stat` has said of a regular file."""

    @property
    def device(self) -> int: ...
    @property
    def inode(self) -> int: ...
    @property
    def size(self) -> int: ...
    @property
    def mtime_ns(self) -> int: ...
    @property
    def ctime_ns(self) -> int: ...


def contents_of(paths: Sequence[str], on_progress: Callable[[int], object] = int) -> list[FileContent]:
    """Describe files for sending. `on_progress` is told how many more bytes had to be read.

    Raises:
        FileChanged: one shrank while it was read.
        OSError: one cannot be read, or is no regular file.
    """
    arguments = cache_directory(), contents.CHUNK_BYTES
    found: list[FileContent] = keeping_locks_of_all(
        _describe_in_large_steps, paths, *arguments, on_step=on_progress
    )
    return [content._replace(path=path) for path, content in zip(paths, found, strict=True)]


def known_contents(files: Mapping[str, Status]) -> dict[str, FileContent]:
    """Describe those files whose digests are remembered, by what `stat` has just said of them."""
    devices = {status.device for status in files.values()}
    current = {device for device in devices if mount_of(device).kind.startswith(ALWAYS_CURRENT)}
    paths = [path for path, status in files.items() if status.device in current]
    found: dict[str, FileContent] = {}
    if paths:
        with _DigestCache(cache_directory()) as digests:
            for start in range(0, len(paths), ROWS_PER_READ):
                found |= digests.known({path: files[path] for path in paths[start : start + ROWS_PER_READ]})
    return found


def forget_digests(path: str) -> None:
    """Drop the digests of a file, since one has proved wrong."""
    with _DigestCache(cache_directory()) as digests:
        digests.forget(path)


def fast_digest(path: str) -> str:
    """Return the xxh3-128 of a regular file, which is read unless it is known; raises `OSError`."""
    stamp = Stamp.of(os.stat(path))
    if stamp.size_bytes <= SMALL_BYTES:
        return read_fast_digest(path)
    await_tick(stamp)  # or it would be read again next time
    with _DigestCache(cache_directory()) as digests:
        return digests.fast_digest(path)


def small_digests(paths: Sequence[str]) -> dict[str, str]:
    """Return `fast_digest` of those files that are small and readable, by at most one request to a helper."""
    found = keeping_locks_of_all(_read_small_files, paths, SMALL_BYTES)
    return {path: digest for path, digest in zip(paths, found, strict=True) if digest}


def _read_small_files(paths: Sequence[str], most_bytes: int) -> Generator[None, None, list[str]]:
    yield from ()  # it takes no steps
    found = [""] * len(paths)
    for number, path in enumerate(paths):
        with suppress(OSError, ValueError):
            if os.stat(path).st_size <= most_bytes:
                found[number] = contents.digest_here(path)
    return found


def _describe_in_large_steps(
    paths: Sequence[str], directory: str, chunk_bytes: int
) -> Generator[int, None, list[FileContent]]:
    """Each step may be a round trip to another process, so small files share one."""
    untold_bytes = 0
    with closing(_describe_all(paths, directory, chunk_bytes)) as steps:
        while True:
            try:
                untold_bytes += next(steps)
            except StopIteration as end:
                found: list[FileContent] = end.value
                break
            if untold_bytes >= chunk_bytes:
                yield untold_bytes
                untold_bytes = 0
    if untold_bytes:
        yield untold_bytes
    return found


def _describe_all(
    paths: Sequence[str], directory: str, chunk_bytes: int
) -> Generator[int, None, list[FileContent]]:
    found = []
    with _DigestCache(directory) as digests:
        for path in paths:
            content = yield from digests.content(path, chunk_bytes)
            found.append(content)
    return found


class _DigestCache:
    """This user's remembered digests. Use it as a context manager, in one thread."""

    def __init__(self, directory: str) -> None:
        self._path = os.path.join(directory, "blobs-1", "digests.sqlite")
        self._unwritten: list[tuple[str, str, str, bytes]] = []
        self._real_folder = cache(os.path.realpath)
        self._database = None
        with suppress(ImportError, OSError), self._optional():  # Python may be built without SQLite
            import sqlite3

            os.makedirs(os.path.dirname(self._path), mode=0o700, exist_ok=True)
            self._database = sqlite3.connect(self._path, timeout=LOCK_WAIT_S)
            self._database.execute("PRAGMA synchronous = OFF")  # a power cut costs only the cache
            self._database.execute(_SCHEMA)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._write()
        self._disconnect()

    def content(self, path: str, chunk_bytes: int) -> Generator[int, None, FileContent]:
        status = _current_status(path)
        row = self._row_start(path, status, _SHA256)
        known = self._look_up(row)
        if known is not None:
            return FileContent(path, status.st_size, *known)
        is_lasting = _is_lasting(path, status)
        content = yield from describe(path, chunk_bytes)
        if is_lasting:
            self._remember(row, content.digest, content.checksums)
        return content

    def known(self, files: Mapping[str, Status]) -> dict[str, FileContent]:
        keys = [self._key(path, status.device, status.inode, _SHA256) for path, status in files.items()]
        rows = {}
        if self._database is not None:
            query = f"SELECT * FROM digests WHERE inode IN ({','.join('?' * len(keys))})"
            with self._optional():
                rows = {row[0]: row for row in self._database.execute(query, keys)}
        found = {}
        for key, (path, status) in zip(keys, files.items(), strict=True):
            _, stamp, digest, checksums = rows.get(key, _NO_ROW)
            if stamp == _stamp_text(status.size, status.mtime_ns, status.ctime_ns):
                found[path] = FileContent(path, status.size, digest, checksums)
        return found

    def fast_digest(self, path: str) -> str:
        """Return the xxh3-128 of a regular file; raises `OSError`."""
        status = _current_status(path)
        row = self._row_start(path, status, _XXH3)
        known = self._look_up(row)
        if known is not None:
            return known[0]
        is_lasting = _is_lasting(path, status)
        digest = read_fast_digest(path)
        if is_lasting:
            self._remember(row, digest, b"")
        return digest

    def forget(self, path: str) -> None:
        if self._database is not None:
            with suppress(OSError), self._optional(), self._database as database:
                keys = [self._row_start(path, os.stat(path), kind)[0] for kind in (_SHA256, _XXH3)]
                database.execute("DELETE FROM digests WHERE inode IN (?, ?)", keys)

    def _row_start(self, path: str, status: os.stat_result, kind: str) -> tuple[str, str]:
        target = os.path.realpath(path) if os.path.islink(path) else path
        stamp = _stamp_text(status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        return self._key(target, status.st_dev, status.st_ino, kind), stamp

    def _key(self, path: str, device: int, inode: int, kind: str) -> str:
        folder, name = os.path.split(path)
        place = xxh3_64_hexdigest(os.fsencode(f"{self._real_folder(folder)}/{name}"))
        return f"{device} {inode} {place}{kind}"

    def _look_up(self, row_start: tuple[str, str]) -> tuple[str, bytes] | None:
        row = None
        if self._database is not None:
            query = "SELECT digest, checksums FROM digests WHERE inode = ? AND stamp = ?"
            with self._optional():
                row = self._database.execute(query, row_start).fetchone()
        return row

    def _remember(self, row_start: tuple[str, str], digest: str, checksums: bytes) -> None:
        self._unwritten.append((*row_start, digest, checksums))
        if len(self._unwritten) >= ROWS_PER_WRITE:
            self._write()

    def _write(self) -> None:
        if self._database is not None and self._unwritten:
            prune = "DELETE FROM digests WHERE rowid <= (SELECT max(rowid) FROM digests) - ?"
            with self._optional(), self._database as database:
                database.executemany("REPLACE INTO digests VALUES (?, ?, ?, ?)", self._unwritten)
                database.execute(prune, [MAX_ROWS])
        self._unwritten.clear()

    @contextmanager
    def _optional(self) -> Iterator[None]:
        """Go on without the database if it fails. A damaged one is removed, so the next run starts anew."""
        import sqlite3

        try:
            yield
        except sqlite3.OperationalError:
            self._disconnect()
        except sqlite3.DatabaseError:
            self._disconnect()
            with suppress(OSError):
                os.unlink(self._path)

    def _disconnect(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None


def _current_status(path: str) -> os.stat_result:
    status = os.stat(path)
    return status if mount_of(status.st_dev).kind.startswith(ALWAYS_CURRENT) else fresh_status(path)


def _is_lasting(path: str, status: os.stat_result) -> bool:
    """Whether the file's present stamp may stand for its content in later runs."""
    if is_own_file(path):  # a large argument, which every job of its executor sends
        return not is_recent(status.st_ctime_ns)
    has_real_times = has_exact_times(status.st_ctime_ns) and mount_of(status.st_dev).kind not in _IN_MEMORY
    return stat.S_ISREG(status.st_mode) and has_real_times and is_settled(path, Stamp.of(status)) is True


def _stamp_text(size_bytes: int, modified_ns: int, changed_ns: int) -> str:
    return f"{size_bytes} {modified_ns} {changed_ns}"
