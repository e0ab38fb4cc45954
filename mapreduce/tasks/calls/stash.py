"""Keeps the outcomes of calls that an attempt has made but not used, for its task's next one on this machine.

A tape has only the rows before the first unfinished one. A *stash* has later ones: the results of calls that
have overlapped, and the errors of held rows.

An entry belongs to a row's content and, on a tape, to its number. An attempt takes each entry at most once.
So equal rows never share a result, and a row that has changed is called again. Without a tape, equal rows
have one key with an entry for each.

Shell: reads and writes a file, and opens the pickles of its own job.
"""

from __future__ import annotations

import io
import pickle
from contextlib import suppress
from typing import Any, NamedTuple

from xxhash import xxh3_128_digest

from mapreduce.errors import BadValue, JobError
from mapreduce.plan import UNKEPT
from mapreduce.tasks.calls.exact_pickles import ExactPickler, limited_recursion, opened, pickle_of_row
from mapreduce.tasks.noticing.hooks import unheard
from mapreduce.tasks.ranges.guards import add_to_counter

__all__ = ["Finished", "Key", "Stash", "key_of", "pickle_of_error"]

Key = tuple[int, bytes]


class Finished(NamedTuple):
    """A call that has returned, with what it has counted and reported as skipped."""

    results: Any
    counters: dict[str, int]
    listed: list[str]


def key_of(number: int, argument: object) -> Key | None:
    """Return the key of a call's row or batch; None if it has none. Without a tape the number is 0."""
    from mapreduce.tasks.caching.row_keys import row_key

    with suppress(JobError, MemoryError):
        return number, row_key(argument, "")
    with suppress(BadValue, MemoryError):
        return number, xxh3_128_digest(pickle_of_row(argument))
    return None


class Stash:
    """The entries of one function in one task."""

    def __init__(self, path: str) -> None:
        self._path = path  # Each attempt appends its entries to this file.
        self._earlier: dict[Key, list[bytes]] = {}  # Earlier attempts have left these.
        # These are not saved yet. Each is held with its call, so that the id stays that call's.
        self._added: dict[Key, dict[int, tuple[object, bytes]]] = {}
        with unheard(), suppress(OSError, EOFError, pickle.UnpicklingError), open(path, "rb") as file:
            while True:
                self._earlier |= pickle.load(file)

    def __bool__(self) -> bool:
        return bool(self._earlier)

    def take(self, key: Key | None) -> Any:
        """Return an earlier attempt's entry, or None."""
        if key is None or key not in self._earlier:
            return None
        add_to_counter(UNKEPT, 1)  # a named keep would not know what that call has read
        entries = self._earlier[key]
        if len(entries) == 1:
            del self._earlier[key]
        return opened(entries.pop())

    def add(self, key: Key | None, entry: object, call: object = None) -> bool:
        """Prepare an entry for `save`, instead of any for the same `call`. Return whether it was possible."""
        if key is not None:
            with suppress(BadValue, MemoryError):
                pickled = pickle_of_row(entry)
                self._added.setdefault(key, {})[id(call)] = call, pickled
                return True
        return False

    def save(self) -> None:
        """The attempt ends without its output. Fragments of the task may append at the same time."""
        added = {
            key: self._earlier.get(key, []) + [pickled for _, pickled in entries.values()]
            for key, entries in self._added.items()
        }
        self._added = {}
        if added:
            with unheard(), suppress(OSError, MemoryError), open(self._path, "ab", buffering=0) as file:
                file.write(pickle.dumps(added))


def pickle_of_error(error: BaseException) -> bytes:
    """Return what opens as the same error without its traceback; b"" if it holds a connection or the like."""
    file = io.BytesIO()
    with suppress(Exception), limited_recursion():  # a library's class may fail in any way
        _ErrorPickler(file, 5).dump(error)
        if str(opened(file.getvalue())) == str(error):
            return file.getvalue()
    return b""


class _ErrorPickler(ExactPickler):
    """The usual pickle calls an error's `__init__` with its message, which few clients' errors accept."""

    def _reduce_other(self, value: Any) -> Any:
        if not isinstance(value, BaseException):
            return NotImplemented
        base: Any = next(one for one in type(value).__mro__ if one.__module__ == "builtins")
        if type(value).__reduce__ is not base.__reduce__:
            return NotImplemented
        arguments = type(value), base, value.__reduce__()[1]
        return _new_error, arguments, {**vars(value), "__cause__": value.__cause__}


def _new_error(kind: Any, base: Any, arguments: tuple[Any, ...]) -> Any:
    error = base.__new__(kind, *arguments)
    base.__init__(error, *arguments)
    return error
