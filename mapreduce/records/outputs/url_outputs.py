"""An output below an fsspec URL: `s3://bucket/counts`, `sftp://host/counts`, `memory://counts`.

`mapreduce.records.outputs.remote_outputs` has the protocol; here are its requests. They are retried while the
server is busy or the connection is lost, as for inputs.

Shell: sends files to remote services.
"""

from __future__ import annotations

import copy
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from mapreduce.errors import OutputError
from mapreduce.records.inputs.input_errors import as_permission_errors
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.inputs.retries import RetriesExhausted, is_transient
from mapreduce.records.inputs.store_connection import Connection, protocols_of
from mapreduce.records.inputs.value_folders import is_value_folder, outputs_around
from mapreduce.records.outputs.changed_folders import (
    States,
    at_start,
    changed_meanwhile,
    check_unchanged,
    states_of,
    warn_of_dropped,
)
from mapreduce.records.outputs.listed_files import RUNS, is_folder_part, listed_around
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY, folders_of
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.staging import FOLDER, PROBE
from mapreduce.system.shell_words import quoted
from mapreduce.system.warning_lines import warn

PARALLEL_REQUESTS = 16
MAX_UPLOADS = 128
UPLOAD_BYTES = 128 << 20
_SECRET = re.compile(r"://[^/@]*@")


class UrlDirectory(RemoteOutput):
    """A `RemoteOutput` below a URL."""

    _storage: UrlStorage

    def __init__(self, path: str, **options: Any) -> None:
        super().__init__(UrlStorage(path), **options)
        self._start: States | None = None
        if path.startswith("hf://") and not path.startswith("hf://buckets/"):
            warn(
                "on the Hugging Face Hub, each file that is written, moved or removed is a commit, and the "
                "Hub limits those; write to a directory and send it with 'hf upload'"
            )

    def check(self) -> None:
        """See `RemoteOutput.check`. Also refuse a folder of a half-replaced output."""
        self._check_outputs_around()
        super().check()

    def complete(self) -> bool:
        """See `RemoteOutput.complete`. The same job may also have other folders of a table to replace."""
        was_interrupted = False
        with self._asking(), suppress(PermissionError):  # the keys may cover only this folder
            for outer in map(UrlDirectory, outputs_around(self.path)):
                was_interrupted |= outer._complete_table_runs(outer._storage.sizes())
        return super().complete() or was_interrupted

    def finish(self, listing: bytes = b"") -> None:
        """See `RemoteOutput.finish`."""
        super().finish(listing)
        warn_of_dropped(self._name, self._start or (), folders_of(self._ready))

    def _check_outputs_around(self) -> None:
        with self._asking(), suppress(PermissionError):  # the keys may cover only this folder
            for outer in map(UrlStorage, outputs_around(self.path)):
                if outer.read(JOURNAL) is not None and outer.read(SUCCESS) is None:
                    raise self._half_replaced(outer.shown)

    def _half_replaced(self, table: str) -> OutputError:
        what = "all of it" if table == self._name else "the output around it"
        return self._refusal(
            f"a job is publishing {what}, or was killed meanwhile; wait, repeat that job, or run "
            f"'ringreduce finish-output {quoted(table)}'"
        )

    def _complete_table_runs(self, found: dict[str, int]) -> bool:
        if RUNS not in found:
            return False
        from mapreduce.records.outputs.url_tables import UrlTable

        return UrlTable(self.path).complete_all()

    def _note_folders(self, found: dict[str, int]) -> None:
        if self._start is None:
            has_folders = any(map(is_value_folder, found))
            self._start = at_start(self.path, lambda: self._storage.folder_states() if has_folders else {})

    def _check_folders_unchanged(self, old: list[str]) -> None:
        storage = self._storage
        if self._start is None or not (self._in_folders or self._start or any(map(is_folder_part, old))):
            return
        # Runs come first: one that has ended by now shows in the states.
        if any(storage.read(f"{TEMPORARY}.{token}/{PROBE}") for token in storage.sizes(RUNS)):
            raise changed_meanwhile(self._name)
        check_unchanged(self._name, self._start, storage.folder_states())

    def _listed_around(self) -> set[str]:
        with suppress(PermissionError):  # the keys may cover only this folder
            return listed_around(self.path, lambda output: UrlStorage(output).read(SUCCESS))
        return set()


class UrlStorage(Connection):
    """A `mapreduce.records.outputs.staging.Storage` below a URL. It connects at its first request."""

    def __init__(self, url: str) -> None:
        self.address = url.rstrip("/")
        super().__init__(self.address)
        self.shown = shown(_SECRET.sub("://…@", self.address))
        self._within = ""

    def below(self, folder: str) -> UrlStorage:
        """Return the storage of a folder. It shares this one's connection."""
        inner = copy.copy(self)
        inner._within = f"{self._within}{folder}/"
        inner.address = f"{self.address}/{folder}"
        inner.shown = f"{self.shown}/{shown(folder)}"
        return inner

    def _path(self, name: str) -> str:
        return f"{self.path.rstrip('/')}/{self._within}{name}".removesuffix("/")

    def sizes(self, folder: str = "") -> dict[str, int]:
        """See `Storage.sizes`."""
        path = self._path(folder)
        self.system.invalidate_cache()
        is_azure = "abfs" in protocols_of(self.system)
        try:
            if is_azure:  # behind a folder's marker, `ls` finds nothing
                from mapreduce.records.inputs.remote_azure import list_blobs

                found = self.request(list_blobs, path)
            else:
                found = self.request(lambda system: system.ls(path, detail=True))
        except FileNotFoundError:
            return {}
        # Stores keep an empty object for a directory that was made by hand.
        sizes = {}
        for info in found:
            if (name := str(info["name"]).strip("/")) != path.strip("/"):
                is_folder = info["type"] == "directory"
                sizes[name.rpartition("/")[2]] = FOLDER if is_folder else int(info.get("size") or 0)
        if (found or is_azure) and not sizes and self.request(lambda system: system.isfile(path)):
            raise NotADirectoryError(path)
        return sizes

    def files_in(self, folders: Collection[str]) -> dict[str, int]:
        """See `Storage.files_in`."""
        if self.is_bucket:
            return {
                name: int(info.get("size") or 0)
                for name, info in self._objects()
                if name.partition("/")[0] in folders
            }
        files = {}
        waiting = list(folders)
        while waiting:
            folder = waiting.pop()
            for name, size_bytes in self.sizes(folder).items():
                if size_bytes == FOLDER:
                    waiting.append(f"{folder}/{name}")
                else:
                    files[f"{folder}/{name}"] = size_bytes
        return files

    def folder_states(self, folder: str = "") -> States:
        """Return the states of the folders such as `day=1`, or of those within one."""
        from mapreduce.records.inputs.remote import version_of

        return states_of((name, version_of(info)) for name, info in self._objects(folder))

    def _objects(self, folder: str = "") -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the names and details of all files, from one listing of all levels."""
        from mapreduce.records.inputs.remote_files import all_levels

        self.system.invalidate_cache()
        prefix = f"{self._path('').strip('/')}/"
        for path, info in self.request(all_levels, self._path(folder)).items():
            if info["type"] != "directory" and not path.endswith("/"):
                yield path.lstrip("/").removeprefix(prefix), info

    def prune(self, folders: Iterable[str]) -> None:
        """See `Storage.prune`."""
        if self.is_bucket:
            return
        for folder in sorted(folders, reverse=True):
            with suppress(Exception):  # an empty folder harms no reader
                if not self.sizes(folder):
                    self.system.rmdir(self._path(folder))

    def read_range(self, name: str, start: int, end: int) -> bytes:
        """Return the bytes of a file from `start` to `end`."""
        data = bytes(self.request(lambda system: system.cat_file(self._path(name), start=start, end=end)))
        if len(data) != end - start:
            raise OSError(f"{name} is cut short")
        return data

    def make(self, folder: str = "") -> None:
        """See `Storage.make`."""
        if not self.is_bucket:  # there it would create a bucket
            self.request(lambda system: system.makedirs(self._path(folder), exist_ok=True))

    def read(self, name: str) -> bytes | None:
        """See `Storage.read`."""
        self.system.invalidate_cache()
        try:
            with as_permission_errors():
                return bytes(self.request(lambda system: system.cat_file(self._path(name))))
        except FileNotFoundError:
            return None

    def write(self, name: str, data: bytes) -> None:
        """See `Storage.write`."""
        self.request(lambda system: system.pipe_file(self._path(name), data))

    def upload(self, sources: Mapping[str, str]) -> None:
        """Send several files at once; after a transient error, send the missing ones singly, with retries."""
        paths = {self._path(name): source for name, source in sources.items()}

        def send_all(system: Any) -> None:
            if len(paths) > 1:
                system.put(list(paths.values()), list(paths), **self._batch_for(paths.values()))
            else:  # `put` first asks whether the target is a directory
                for target, source in paths.items():
                    system.put_file(source, target)

        try:
            self.request(send_all, limit_s=0.0)
        except Exception as error:
            if not is_transient(error) or isinstance(error, RetriesExhausted):
                raise
            for target, source in paths.items():
                self.request(_upload_if_missing, source, target)

    def _batch_for(self, sources: Iterable[str]) -> dict[str, int]:
        """Bound the files in flight: fsspec would send thousands, and s3fs holds each in memory."""
        fitting = UPLOAD_BYTES // max(1, *map(os.path.getsize, sources))
        return {"batch_size": max(1, min(fitting, MAX_UPLOADS))} if self.system.async_impl else {}

    def download(self, name: str, path: str) -> None:
        """See `Storage.download`."""
        self.request(lambda system: system.get_file(self._path(name), path))

    def move(self, sources: Mapping[str, str]) -> None:
        """Copy within an object store, and rename elsewhere."""

        def move(system: Any, name: str) -> None:
            source = self._path(sources[name])
            target = self._path(name)
            if "abfs" in protocols_of(system):
                from mapreduce.records.inputs.remote_azure import copy_blob

                copy_blob(system, source, target)
            elif self.is_bucket:
                system.cp_file(source, target)
            else:
                _rename_over(system, source, target)

        self.system.invalidate_cache()
        self._each(move, sources)

    def remove(self, names: Iterable[str]) -> None:
        """See `Storage.remove`."""

        def remove(system: Any, name: str) -> None:
            try:
                system.rm_file(self._path(name))
            except Exception as error:  # FTP answers 550 for a missing right too
                if not (isinstance(error, FileNotFoundError) or re.match("550 .*No such file", str(error))):
                    raise

        self._each(remove, names)

    def remove_folder(self, folder: str) -> None:
        """See `Storage.remove_folder`."""
        self.remove(f"{folder}/{name}" for name in self.sizes(folder))
        # Azure and GCS have real directories if their namespace is hierarchical.
        if "abfs" in protocols_of(self.system):
            self.remove([folder])
        elif "gs" in protocols_of(self.system) or not self.is_bucket:
            with suppress(FileNotFoundError):
                self.request(lambda system: system.rmdir(self._path(folder)))

    def _each(self, ask: Callable[[Any, str], None], names: Iterable[str]) -> None:
        """Make a request for each name, several at a time where threads can share the connection."""
        names = list(names)
        if len(names) < 2 or not self.system.async_impl:
            for name in names:
                self.request(ask, name)
            return
        exhausted: list[RetriesExhausted] = []

        def request(name: str) -> None:
            if exhausted:  # a thread's next request would wait the whole time again
                raise exhausted[0]
            try:
                self.request(ask, name)
            except RetriesExhausted as error:
                exhausted.append(error)
                raise

        with ThreadPoolExecutor(PARALLEL_REQUESTS) as threads:
            list(threads.map(request, names))


def _rename_over(system: Any, source: str, target: str) -> None:
    if not _exists(system, source):  # a try whose answer was lost has renamed it
        return
    try:
        system.mv(source, target)
        if "webhdfs" not in protocols_of(system):  # which refuses without an error
            return
    except FileNotFoundError:  # that try has arrived just now
        return
    except Exception as error:
        if is_transient(error) or not _exists(system, target):
            raise
    # Some servers refuse to rename over a file.
    if _exists(system, source):
        system.rm_file(target)
        system.mv(source, target)


def _exists(system: Any, path: str) -> bool:
    """fsspec's `exists` says no after any error, and an old part would then pass for the new one."""
    system.invalidate_cache()
    try:
        system.info(path)
    except FileNotFoundError:
        return False
    return True


def _upload_if_missing(system: Any, source: str, target: str) -> None:
    system.invalidate_cache()
    with suppress(FileNotFoundError, PermissionError), as_permission_errors():
        if system.size(target) == os.path.getsize(source):
            return
    system.put_file(source, target)
