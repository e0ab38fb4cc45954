"""An output below an fsspec URL: `s3://bucket/counts`, `sftp://host/counts`, `memory://counts`.

Attempts write their parts to this machine; committed parts are sent when all are there, and `_SUCCESS`
comes last: it says that the parts beside it are whole.  Object stores have no renames, so other readers may
see parts before it.  A job that fails removes what it has sent.

Before any work a file `_temporary` is written, and removed at the end.  So a missing right to write is
noticed at once, and a second job with this output is refused, but for two that begin in the same moment.
Deleting is a separate right: without it the empty file stays beside `_SUCCESS`, and readers skip it.

Requests are retried while the server is busy or the connection is lost, as for inputs.

Shell: sends files to remote services.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

from mapreduce.errors import EnvironmentFailed, JobError, OutputError
from mapreduce.inputs.names import BUCKETS, one_line, shown
from mapreduce.inputs.remote import file_system
from mapreduce.inputs.remote_files import protocols_of
from mapreduce.inputs.retries import is_transient, with_retries
from mapreduce.outputs.publishing import SUCCESS, TEMPORARY, part_name
from mapreduce.system.work_directory import WorkDirectory

__all__ = ["UrlDirectory"]

T = TypeVar("T")

_SECRET = re.compile(r"://[^/@]*@")


class UrlDirectory:
    """Where a job's parts go; methods as of `mapreduce.outputs.publishing.OutputDirectory`.

    Args:
        path: the URL; nothing may lie below it yet.
        ending: of the parts' names.
        temp_dir: where parts wait until they are sent; default: the system's temporary directory.
    """

    def __init__(
        self, path: str, *, ending: str = "", temp_dir: str | os.PathLike[str] | None = None
    ) -> None:
        self.path = path.rstrip("/")
        self._name = shown(_SECRET.sub("://…@", self.path))
        self._ending = ending
        self._temp_dir = temp_dir
        self._system: Any = None
        self._inner = ""
        self._work: WorkDirectory | None = None
        self._committed: dict[int, int] = {}
        self._ready: dict[str, str] = {}  # {name: local path}, to be sent
        self._sent: list[str] = []  # what is there, or may be

    def check(self) -> None:
        """See whether something lies there already; changes nothing.

        Raises:
            OutputError: so it is, or the service cannot be reached; one line, with a remedy.
        """
        with self._asking():
            if self._system is None:
                self._system, self._inner = file_system(self.path)
                self._inner = self._inner.rstrip("/")
            self._system.invalidate_cache()
            try:
                found = self._retried(lambda: self._system.ls(self._inner, detail=False))
            except FileNotFoundError:
                return
        # Stores keep an empty object for a directory that was made by hand.
        names = {str(path).rstrip("/").rsplit("/", 1)[-1] for path in found if self._is_below(path)}
        if found and not names and self._system.isfile(self._inner):
            raise OutputError(f"{self._name}: is a file; choose a directory")
        if TEMPORARY in names and SUCCESS not in names:
            raise OutputError(
                f"{self._name}: another job writes here, or was killed while writing; remove its files "
                "or choose another URL"
            )
        if names:
            raise OutputError(f"{self._name}: is not empty; remove its files or choose another URL")

    def prepare(self) -> None:
        """Write a first file there.

        Raises:
            OutputError: it cannot be written, or another job has been faster.
        """
        self.check()
        self._work = WorkDirectory(self._temp_dir)
        try:
            with self._asking():
                if not protocols_of(self._system) & BUCKETS:  # there it would create a bucket
                    self._retried(lambda: self._system.makedirs(self._inner, exist_ok=True))
                self._send(TEMPORARY, b"")
        except BaseException:
            self.abort()
            raise

    def attempt_path(self, part: int, attempt: int) -> str:
        """Return where an attempt writes its part, on this machine."""
        assert self._work is not None, "prepare() comes first"
        return os.path.join(self._work.path, f"{part_name(part)}.{attempt}")

    def commit(self, part: int, attempt: int) -> bool:
        """Take an attempt's part; the first attempt that is committed stays."""
        if part not in self._committed:
            self.publish(self.attempt_path(part, attempt), part_name(part) + self._ending)
            self._committed[part] = attempt
        return self._committed[part] == attempt

    def publish(self, source: str, name: str) -> None:
        """Take a file that is to be sent."""
        self._ready[name] = source

    def finish(self, listing: bytes = b"") -> None:
        """Send all files, and at last say that they are there.

        Raises:
            EnvironmentFailed: the service does not take them.
        """
        with self._sending():
            if self._ready:
                self._upload()
            with suppress(Exception):  # the marker is not worth a finished job
                self._retried(lambda: self._system.rm_file(f"{self._inner}/{TEMPORARY}"))
            self._send(SUCCESS, listing)
        self._let_go()

    def abort(self) -> None:
        """Remove what was sent; never raises an error of the service."""
        # The marker goes first: without it nobody takes what is left for a whole output.
        for path in reversed(self._sent):
            with suppress(Exception):  # it may not have arrived, and the job has a better error to tell
                self._system.rm_file(path)
        self._sent.clear()
        self._let_go()

    def _send(self, name: str, data: bytes) -> None:
        path = f"{self._inner}/{name}"
        self._sent.append(path)
        self._retried(lambda: self._system.pipe_file(path, data))

    def _upload(self) -> None:
        """Send all files at once; after a transient error, send the missing ones singly, with retries."""
        sources = {f"{self._inner}/{name}": source for name, source in self._ready.items()}
        self._sent += sources  # before: an interruption must find them
        try:
            self._system.put(list(sources.values()), list(sources))
        except Exception as error:
            if not is_transient(error):
                raise
            for target, source in sources.items():
                self._retried(partial(self._upload_if_missing, source, target))

    def _upload_if_missing(self, source: str, target: str) -> None:
        self._system.invalidate_cache()
        with suppress(FileNotFoundError, PermissionError):
            if self._system.size(target) == os.path.getsize(source):
                return
        self._system.put_file(source, target)

    def _retried(self, request: Callable[[], T]) -> T:
        has_failed = False

        def attempt() -> T:
            nonlocal has_failed
            # fsspec keeps a broken connection; the clients of object stores replace theirs.
            if has_failed and not protocols_of(self._system) & BUCKETS:
                self._system = file_system(self.path, fresh=True)[0]
            has_failed = True
            return request()

        return with_retries(attempt)

    def _let_go(self) -> None:
        if self._work is not None:
            self._work.remove()
            self._work = None

    def _is_below(self, path: object) -> bool:
        return str(path).strip("/") != self._inner.strip("/")

    @contextmanager
    def _asking(self) -> Iterator[None]:
        """Before any work, whatever a service says is about the URL that was given."""
        try:
            yield
        except JobError:
            raise
        except ImportError as error:
            protocol = self.path.split(":", 1)[0]
            raise OutputError(
                f"{self._name}: {protocol}:// needs another package: {one_line(error)}"
            ) from None
        except NotImplementedError:
            raise OutputError(f"{self._name}: the file system is read-only; choose another output") from None
        except Exception as error:
            raise OutputError(f"{self._name}: cannot be written to: {_reason(error)}") from error

    @contextmanager
    def _sending(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            raise EnvironmentFailed(f"{self._name}: cannot be written: {_reason(error)}") from error


def _reason(error: Exception) -> str:
    """Say what a service's client library has raised, on one line."""
    text = one_line(error)
    return f"{type(error).__name__}: {text}" if text else type(error).__name__
