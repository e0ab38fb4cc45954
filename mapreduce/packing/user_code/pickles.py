"""Opens pickled jobs.

Only processes that run the job's code anyway may open one: a pickle makes calls, as `Deferred` shows.
"""

from __future__ import annotations

import io
import pickle
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any, Protocol

from mapreduce.system.sharing import translation


class PickleStream(Protocol):
    """What a job is pickled into."""

    def write(self, data: bytes, /) -> object:
        """Take the next bytes."""

    def getvalue(self) -> bytes:
        """Return the pickle."""


new_stream: ContextVar[Callable[[], PickleStream]] = ContextVar("makes a job's stream", default=io.BytesIO)


class _Unpickler(pickle.Unpickler):
    def find_class(self, module_name: str, global_name: str, /) -> Any:
        """Find a class or a function, or what stands in for it in this process."""
        found = super().find_class(module_name, global_name)
        return translation.for_unpickling(found)


def unpickler_class() -> type[pickle.Unpickler]:
    """Return the fastest class that opens a job's pickles."""
    return _Unpickler if translation.stand_ins else pickle.Unpickler


def opened(data: Any, buffers: Iterable[bytes | bytearray] = ()) -> Any:
    """Return what a pickle holds, or the next one in a file. `buffers` are its out-of-band data."""
    return _Unpickler(data if hasattr(data, "read") else io.BytesIO(data), buffers=buffers).load()


class Deferred:
    """Pickles as what a function returns in the process that opens the pickle."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._reduced = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced
