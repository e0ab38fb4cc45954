"""Opening files behind URLs: on web servers (`mapreduce.records.inputs.web`), and on whatever fsspec knows.

Planning records each file's version, and a task checks it whenever it opens the file
(`mapreduce.records.inputs.running_split`).  So a job never combines the splits of two versions.  A reply must
also have the length of the range that was asked for.

fsspec keeps one file system object per process, with its listings and connections.  Listings are dropped
where a stale one could hide a change.

Shell: opens files of servers and archives.
"""

from __future__ import annotations

import io
import os
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, BinaryIO

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.compression import HEAD_BYTES, READ_BYTES, decompressed
from mapreduce.records.inputs.input_errors import file_changed, reading
from mapreduce.records.inputs.names import BUCKETS, codec_of, is_web, links_of, one_line, shown
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.inputs.read_ahead import ReadAhead
from mapreduce.records.inputs.remote_encoded import decoded_copy, encoding_of
from mapreduce.records.inputs.retries import answer_to, is_transient, with_retries, within
from mapreduce.records.inputs.running_split import planned_split
from mapreduce.records.inputs.sniffing import packed_with
from mapreduce.records.inputs.store_connection import Connection, protocols_of
from mapreduce.records.inputs.web import CODEC_OF_ENCODING, MAX_VERSION_CHARS, WebFile, probe

# A peer has to answer within ten seconds whether it can read a job's inputs.
CHECK_RETRY_LIMIT_S = 4.0
# A firewall may drop packets, and client libraries then retry for minutes.
CHECK_LIMIT_S = 20.0
# What fsspec's file systems call the detail that changes with a file's content, best first.
_VERSION_DETAILS = (
    *("generation", "ETag", "etag", "CRC", "mtime", "modificationTime", "modify", "created"),
    *("blob_id", "xet_hash", "sha", "LastModified", "last_modified"),
)
_TIME_DETAILS = ("mtime", "modificationTime", "modify", "created", "LastModified", "last_modified")
# The Hub limits the number of downloads, so up to this size a file is one request.
SMALL_HUB_FILE_BYTES = 8 << 20

# The start of the file that was read last, by URL and version, and for which split.  Every task of a file
# reads it, to detect the format or to find the header.
_last_head: tuple[tuple[str, str], Split | None, bytes] = (("", ""), None, b"")


def open_remote(url: str, name: str, *, confirms_end: bool = False) -> BinaryIO:
    """Open a file for its bytes as they are stored.

    With `confirms_end`, a second connection must find the same end, unless the file's length is known.

    Raises:
        Exception: whatever the file system's client library raises; see
            `mapreduce.records.inputs.input_errors.reading`.
    """
    if not is_web(url):
        remote = _Remote(url, name, confirms_end)
        return remote.decoded() if remote.is_encoded else io.BufferedReader(remote, READ_BYTES)
    file = WebFile(url, name, planned_split(url), confirms_end=confirms_end)
    try:
        file.begin()
        codec = CODEC_OF_ENCODING.get(file.encoding)
        if file.encoding and codec is None:
            text = f"the server's Content-Encoding {file.encoding!r} is not supported"
            raise InputError(f"{shown(name)}: {text}")
    except BaseException:
        file.close()
        raise
    stored = io.BufferedReader(file, READ_BYTES)
    if codec is None:
        return stored
    content = decompressed(stored, codec, name)
    named = codec_of(url)
    if named is None or packed_with(content.peek(HEAD_BYTES)[:HEAD_BYTES]) == named:  # type: ignore[attr-defined]
        return content
    # A file that is stored packed is sent as it is, and some servers name that an encoding.
    content.close()
    return io.BufferedReader(WebFile(url, name, planned_split(url), confirms_end=confirms_end), READ_BYTES)


def version_of(info: Mapping[str, Any]) -> str:
    """Return a file's version, as "SIZE DETAIL VALUE", from what its file system's `info` or `ls` gives.

    If none of its details is known to follow the content, DETAIL and VALUE are empty.
    """
    detail = next((name for name in _VERSION_DETAILS if info.get(name)), "")
    value = info.get(detail, "")
    # A listing and `info` may differ in form: a time or its number, an ETag with or without quotes.
    value = value.timestamp() if isinstance(value, datetime) else str(value).strip('"')
    return f"{info.get('size')} {detail} {value}"[:MAX_VERSION_CHARS]


def content_tag(version: str) -> str:
    """Return the ETag or the like in any server's version of a file; "" if it has only a time."""
    if "|" in version:
        return version.partition("|")[2]
    detail, _, value = version.partition(" ")[2].partition(" ")
    return "" if detail in _TIME_DETAILS else value


def _differ(version: str, other: str) -> bool:
    """Tell whether two versions are known to differ; a listing may lack details that `info` has."""
    size, detail, value = version.split(" ", 2)
    other_size, other_detail, other_value = other.split(" ", 2)
    return size != other_size or (detail == other_detail and value != other_value)


class _Remote(PositionedFile):
    """A file of an fsspec file system.  It is reopened after a lost connection.

    Raises:
        InputError: the file is not the version that was planned, or that was opened first.
    """

    def __init__(self, url: str, name: str, confirms_end: bool) -> None:
        self._confirms_end = confirms_end
        self._url = url
        self._name = name
        self._split = planned_split(url)
        self._version = self._split.version if self._split is not None else ""
        self._store = Connection(url)
        self._system: Any = None  # kept alive: some close their files when they go
        self._path = ""
        self._file: Any = None
        self._read_ahead: ReadAhead | None = None  # for files that are read by requests for ranges
        self._details: Mapping[str, Any] = {}
        self._is_listed_on_s3 = self._can_rely_on_listing()
        if self._is_listed_on_s3:
            self._system, self._path = self._store.system, self._store.path
            self._begin_ranges(self._listed_bytes)
        else:
            self._store.request(lambda _: self._open())

    @property
    def _listed_bytes(self) -> int:
        return int(self._version.partition(" ")[0])

    def _can_rely_on_listing(self) -> bool:
        """Tell whether the replies to reads will show a change, so that opening needs no request."""
        if " ETag " not in self._version or len(links_of(self._url)) > 1:
            return False
        system = self._store.system
        if not hasattr(system, "_call_s3") or system.version_aware:
            return False
        return self._listed_bytes > 0  # an empty file is never read

    @property
    def is_encoded(self) -> bool:
        """Whether it is stored with a `Content-Encoding`; then only `decoded` can read it."""
        return bool(encoding_of(self._details))

    def decoded(self) -> BinaryIO:
        """Return the content of an encoded object, and close this file."""
        self.close()
        if self._split is not None and self._split.end >= 0:  # it was planned as a plain one
            raise file_changed(self._name)
        content = self._store.request(decoded_copy, self._path, self._details, self._name)
        try:
            self._store.request(lambda _: self._ask_for_version())
        except BaseException:
            content.close()
            raise
        return content

    def seekable(self) -> bool:
        return bool(self._file is None or self._file.seekable())

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_SET and offset == self._position:
            return offset
        if self._is_listed_on_s3:
            return super().seek(offset, whence)

        def move(_system: Any) -> int:
            file = self._opened()
            file.seek(offset, whence)
            return int(file.tell())  # not every library's `seek` returns it

        self._position = self._store.request(move)
        return self._position

    def _whole_size(self) -> int:
        return self._listed_bytes

    def close(self) -> None:
        global _last_head  # noqa: PLW0603  # the tasks of a process share it
        if not self.closed:
            self._drop()
            if self._read_ahead is not None:
                _last_head = (self._url, self._version), self._split, self._read_ahead.head()
                self._read_ahead = None
        super().close()

    def readinto(self, target: Any) -> int:
        """Read at least the head that format detection needs, unless the file ends."""
        filled = 0
        with reading(self._name):
            while filled < len(target):
                data = self._read(len(target) - filled)
                target[filled : filled + len(data)] = data
                filled += len(data)
                self._position += len(data)
                # The caller may only be filling a buffer, which is not worth another request.
                if not data or (self._read_ahead is not None and filled >= HEAD_BYTES):
                    break
        return filled

    def _read(self, size_bytes: int) -> bytes:
        if self._read_ahead is not None:
            return self._read_ahead.read(self._position, size_bytes, self._fetch)
        data = self._fetch(self._position, size_bytes)
        listed_bytes = self._version.partition(" ")[0]
        may_have_more = self._position < int(listed_bytes) if listed_bytes.isdecimal() else self._confirms_end
        if not data and may_have_more:
            # A client may take a lost connection for the end. A listed size may be wrong too, so ask again.
            self._drop()
            self._store.reconnect()
            return self._fetch(self._position, size_bytes)
        return data

    def _fetch(self, position: int, size_bytes: int) -> bytes:
        def request(_system: Any) -> bytes:
            try:
                if self._read_ahead is None:
                    return bytes(self._opened().read(size_bytes))
                return self._read_range(position, size_bytes)
            except Exception as error:
                if is_transient(error):
                    self._drop()
                raise

        return self._store.request(request)

    def _read_range(self, position: int, size_bytes: int) -> bytes:
        if self._is_listed_on_s3:
            from mapreduce.records.inputs.remote_s3 import read_range

            file_bytes = self._listed_bytes
            data, tag = read_range(self._system, self._path, position, size_bytes)
            self._check_version({"size": file_bytes, "ETag": tag})
            may_have_changed = not tag
        else:
            file = self._opened()
            file_bytes = file.size
            file.seek(position)
            data = bytes(file.read(size_bytes))
            may_have_changed = self._may_have_changed(position)
        if len(data) != size_bytes or may_have_changed:
            self._ask_for_version()
        # A server may answer a range at the start with the whole file.
        if len(data) != size_bytes and (position or len(data) != file_bytes):
            raise EnvironmentFailed(
                f"{shown(self._name)}: its server sent {len(data):,} bytes for a range of "
                f"{size_bytes:,}; run the job again, or on a copy"
            )
        return data

    def _may_have_changed(self, position: int) -> bool:
        """Tell whether the bytes that were just read there may be of another version than was checked."""
        if "IfMatch" in getattr(self._file, "read_kw", getattr(self._file, "req_kw", ())):
            return False  # S3 checks with each request
        if getattr(self._system, "is_immutable", False):
            return False
        # Elsewhere than in an object store, asking may list a directory for each small file.
        return bool(position or protocols_of(self._system) & BUCKETS)

    def _ask_for_version(self) -> None:
        self._system.invalidate_cache()
        self._check_version(self._system.info(self._path))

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
        from fsspec.caching import BaseCache
        from fsspec.spec import AbstractBufferedFile

        self._system, self._path = self._store.system, self._store.path
        if hasattr(self._system, "is_immutable"):
            return self._open_at_commit()
        # A listing from an earlier job must not be taken for a change.  One from this job stays in use for
        # small files, because FTP would list the directory again for each of them.
        if not self._is_listed_as_planned():
            self._system.invalidate_cache()
        # The default cache of gcsfs starts a task that only closing that cache ends.
        options = {"cache_type": "none"} if protocols_of(self._system) & {"gs", "abfs"} else {}
        file = self._file = self._system.open(self._path, "rb", **options)
        has_ranges = isinstance(file, AbstractBufferedFile) and file.size is not None and file.seekable()
        if has_ranges and not any(map(is_web, links_of(self._url))):
            self._details = file.details
            self._check_version(self._details)
            file.cache = BaseCache(0, file._fetch_range, file.size)  # s3fs would read 50 MiB ahead
            if self._read_ahead is None:
                self._begin_ranges(file.size)
        elif self._version:
            self._check_version(self._system.info(self._path))
        return file

    def _begin_ranges(self, file_bytes: int) -> None:
        key, read_for, head = _last_head
        split = self._split
        if self._is_listed_on_s3 and split is not None and split is not read_for:
            head = head[: split.start]  # each task must make a request, or it would not notice a change
        # A time of modification is too coarse to vouch for cached bytes.
        is_same = key == (self._url, self._version) and " ETag " in self._version
        self._read_ahead = ReadAhead(file_bytes, self._split, head if is_same else b"")

    def _open_at_commit(self) -> Any:
        """Open a file on the Hub.  If it was planned, that takes no API request."""
        from fsspec.caching import BaseCache

        self._version = self._version or version_of(self._system.info(self._path))
        size_bytes = self._listed_bytes
        file = self._file = self._system.open(self._path, "rb", size=size_bytes)
        file.cache = BaseCache(0, file._fetch_range, size_bytes)
        if self._read_ahead is None:
            is_whole = self._split is not None and self._split.size_bytes == size_bytes
            first_bytes = SMALL_HUB_FILE_BYTES if is_whole and size_bytes <= SMALL_HUB_FILE_BYTES else 0
            self._read_ahead = ReadAhead(size_bytes, self._split, least_bytes=first_bytes)
        return file

    def _is_listed_as_planned(self) -> bool:
        """Tell whether the task reads the whole file, and a cached listing has its planned version."""
        split = self._split
        if split is None or split.start or not split.version.startswith(f"{split.size_bytes} "):
            return False
        if "//" in self._path:  # the cache of gcsfs takes such a key for a directory
            return False
        with suppress(FileNotFoundError, AttributeError):
            for info in self._system._ls_from_cache(self._path) or ():
                if info["name"] == self._path:
                    return not _differ(split.version, version_of(info))
        return False

    def _check_version(self, info: Mapping[str, Any]) -> None:
        version = version_of(info)
        if self._version and _differ(self._version, version):
            raise file_changed(self._name)
        self._version = self._version or version

    def _drop(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with suppress(Exception):  # its connection is lost
                file.close()


def why_unreachable(url: str) -> str:
    """Return quickly why this machine cannot read a URL, or "". A server that is busy can be read later."""
    url = links_of(url)[-1]  # opening an archive may take long

    def ask() -> object:
        if is_web(url):
            return with_retries(lambda: probe(url, retry_limit_s=0.0), CHECK_RETRY_LIMIT_S)
        store = Connection(url)
        return store.request(lambda system: system.info(store.path), limit_s=CHECK_RETRY_LIMIT_S)

    try:
        within(ask, CHECK_LIMIT_S)
    except Exception as error:  # whatever a file system's client library raises
        is_busy = is_transient(error) and bool(answer_to(error).sent)
        return "" if is_busy else f"{type(error).__name__}: {one_line(error) or 'no answer'}"
    return ""
