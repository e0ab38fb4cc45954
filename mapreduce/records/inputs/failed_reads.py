"""Keeps a read that has failed from passing for damage, or for the end of the file.

Libraries catch what their file raises: zipfile then finds no archive, and warcio no record. So a file that
is handed to one notes its own failure, which replaces whatever the library has made of it.

Shell: stands for files.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO

from mapreduce.errors import JobError
from mapreduce.records.inputs.compression import READ_BYTES
from mapreduce.records.inputs.input_errors import is_failed_read, reading
from mapreduce.records.inputs.positions import PositionedFile


def watched(file: BinaryIO, name: str) -> BinaryIO:
    """Wrap a buffered file that is at its start. If a read fails, closing the file raises that again."""
    return io.BufferedReader(_FailingOnClose(file, name), READ_BYTES)


@contextmanager
def watching(file: BinaryIO, name: str) -> Iterator[BinaryIO]:
    """Like `watched`, for a file that a library keeps open: the end of the block raises the failure.

    Later reads fail with a `JobError`, which no handler of `OSError` catches.
    """
    raw = _Watched(file, name)
    try:
        yield io.BufferedReader(raw, READ_BYTES)
    finally:
        raw.raise_failure()


@contextmanager
def watching_local(path: str, name: str) -> Iterator[BinaryIO]:
    """Like `watching`, but opens a real file, since user code may need its name or descriptor."""
    with reading(name):
        raw = _WatchedLocal(path)
    try:
        yield io.BufferedReader(raw)
    finally:
        if raw.failure is not None:
            with reading(name):
                raise raw.failure


class _WatchedLocal(io.FileIO):
    """Notes the error of a read that has failed."""

    failure: OSError | None = None

    def readinto(self, target: Any) -> Any:
        return self._noting(super().readinto, target)

    def readall(self) -> Any:
        return self._noting(super().readall)

    def _noting(self, read: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return read(*arguments)
        except OSError as error:
            if is_failed_read(error):
                self.failure = error
            raise


class _Watched(PositionedFile):
    """Raises the errors of `reading`, and notes the first that is not the file's own fault."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file = file
        self._name = name
        self._failure: JobError | None = None

    def raise_failure(self) -> None:
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    def seekable(self) -> bool:
        return self._file.seekable()

    def readinto(self, target: Any) -> int:
        with self._noting():
            if self._file.tell() != self._position:
                self._file.seek(self._position)
            count: int = self._file.readinto1(target)  # type: ignore[attr-defined]
        self._position += count
        return count

    def close(self) -> None:
        super().close()
        self._file.close()

    def _whole_size(self) -> int:
        with self._noting():
            return self._file.seek(0, io.SEEK_END)

    @contextmanager
    def _noting(self) -> Iterator[None]:
        try:
            with reading(self._name):
                yield
        except JobError as error:
            if self._failure is None and is_failed_read(error):
                self._failure = error
            raise


class _FailingOnClose(_Watched):
    def close(self) -> None:
        super().close()
        self.raise_failure()
