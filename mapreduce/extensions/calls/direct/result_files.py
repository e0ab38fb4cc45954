"""On one machine, the large arrays in results pass through a file instead of the worker's socket.

A worker appends them to its batch's file as out-of-band buffers (PEP 574). An array for which the disk has no
room stays in the pickle. The client reads each array when it opens the report, and removes the file however
the batch ends. So the disk holds at most one batch for each worker.

The client does not map the file: each result would hold a descriptor and disk space for as long as it lives.

Shell: writes and reads files, and opens pickles.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from mapreduce.errors import EnvironmentFailed
from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES, is_array
from mapreduce.packing.user_code.pickles import opened
from mapreduce.records.values.pickled import pickle_of

MIN_FREE_BYTES = 256 << 20  # stay free for arguments and the user's files, which have no other way


class _Extent(NamedTuple):
    offset: int
    size_bytes: int
    is_read_only: bool


class _Written(bytes):
    """A pickle whose arrays are in a file. It arrives as `_Received`."""

    path: str
    extents: list[_Extent]

    def __reduce__(self) -> tuple[Any, ...]:
        return _receive, (bytes(self), self.path, self.extents)


class _Received(bytes):
    """A pickle with its arrays, or with the error of reading them."""

    arrays: list[bytes | bytearray] | Exception


class ResultFile:
    """The worker's side of a batch's file, which the first large array creates."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._extents: list[_Extent] = []  # of the latest pickle

    def pickle_of(self, result: object) -> bytes:
        """Return the value of a result's outcome."""
        data = pickle_of(result, self._begin_pickle)
        if not self._extents:
            return data
        written = _Written(data)
        written.path = self._path
        written.extents = self._extents
        return written

    def _begin_pickle(self) -> Callable[[pickle.PickleBuffer], bool]:
        self._extents = []
        return self._take_buffer

    def _take_buffer(self, buffer: pickle.PickleBuffer) -> bool:
        """Return whether it must stay in the pickle."""
        with buffer.raw() as view, suppress(OSError):
            if len(view) >= LARGE_BYTES and is_array(buffer) and self._has_room(len(view)):
                self._extents.append(self._append(view))
                return False
        return True

    def _has_room(self, size_bytes: int) -> bool:
        disk = os.statvfs(os.path.dirname(self._path))
        return disk.f_bavail * disk.f_frsize >= size_bytes + MIN_FREE_BYTES

    def _append(self, view: memoryview) -> _Extent:
        with open(self._path, "ab") as file:
            offset = file.tell()
            file.write(view)
        return _Extent(offset, len(view), view.readonly)


def has_filed_arrays(value: bytes) -> bool:
    """Whether the value of a worker's outcome is larger than it looks."""
    return isinstance(value, _Written)


def _receive(data: bytes, path: str, extents: list[_Extent]) -> _Received:
    """An error must fail only its own call, and not the whole report."""
    received = _Received(data)
    try:
        received.arrays = [_read(path, extent) for extent in extents]
    except OSError as error:
        received.arrays = EnvironmentFailed(f"cannot read a call's result from its temporary file: {error}")
    except MemoryError:
        received.arrays = MemoryError("a call's result does not fit into the script's memory")
    return received


def _read(path: str, extent: _Extent) -> bytes | bytearray:
    """Return the type that a pickle would hold, on which the user's classes may count."""
    array: bytes | bytearray
    with open(path, "rb") as file:
        file.seek(extent.offset)
        if extent.is_read_only:
            array = file.read(extent.size_bytes)
        else:
            array = bytearray(extent.size_bytes)
            file.readinto(array)
        if file.tell() < extent.offset + extent.size_bytes:
            raise OSError(f"{path} was truncated")
    return array


def open_result(value: bytes) -> Any:
    """Return the result that an outcome's value holds."""
    if not isinstance(value, _Received):
        return opened(value)
    if isinstance(value.arrays, Exception):
        raise value.arrays
    return opened(value, value.arrays)
