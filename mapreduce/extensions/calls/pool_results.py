"""What the methods of `Pool` return: views of the futures of chunks.

Shell: waits for other threads.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError, Future
from itertools import chain
from math import inf
from typing import Any, Generic, NamedTuple, Self, TypeVar

from mapreduce.extensions.calls.unread import CallFuture
from mapreduce.system.awake_waits import wait_awake

T = TypeVar("T")

GATHER_S = 0.1


class Ending(NamedTuple):
    """How a call, a chunk or a map has ended. The value of the last two is a list.

    Attributes:
        failed: the futures behind `error`. They live as long as the script can read it.
    """

    value: Any = None
    error: BaseException | None = None
    failed: tuple[CallFuture, ...] = ()

    def note_read(self) -> None:
        """The script has seen this ending."""
        for future in self.failed:
            future.note_read()


def ending_of(future: Future[Any]) -> Ending:
    """Return the result or the exception of a future that is done."""
    assert isinstance(future, CallFuture), "a pool submits past `Executor.submit`"
    if future.cancelled():
        return Ending(error=CancelledError("the pool was terminated"))
    error = future.peek()
    if error is None:
        return Ending(future.result())
    from mapreduce.extensions.calls.call_endings import RemoteTraceback

    if isinstance(error.__cause__, RemoteTraceback):  # programs look for the standard class
        from multiprocessing import pool

        error.__cause__ = pool.RemoteTraceback(str(error.__cause__))  # type: ignore[attr-defined]
    return Ending(error=error, failed=(future,))


def _timeout_error(kind: type[Exception] | None) -> Exception:
    import multiprocessing

    return (kind or multiprocessing.TimeoutError)()


class AsyncResult(Generic[T]):
    """As `multiprocessing.pool.AsyncResult`. It becomes ready after its callback has returned."""

    # Programs read these of the standard class to show the progress of a map.
    _number_left = 0
    _chunksize = 0

    def __init__(self, timeout_error: type[Exception] | None = None) -> None:
        self._timeout_error = timeout_error
        self._cache: dict[int, AsyncResult[Any]] = {}
        self._ending = Ending()
        self._ended = threading.Event()

    def ready(self) -> bool:
        """Return whether the work has ended."""
        return self._ended.is_set()

    def successful(self) -> bool:
        """Return whether it has ended without an exception. Raises `ValueError` before its end."""
        if not self.ready():
            raise ValueError(f"{self!r} not ready")
        self._ending.note_read()
        return self._ending.error is None

    def wait(self, timeout: float | None = None) -> None:
        """Wait for the end, at most `timeout` seconds."""
        wait_awake(self._ended.wait, timeout)

    def get(self, timeout: float | None = None) -> T:
        """Return the result or raise the exception; `multiprocessing.TimeoutError` after `timeout` s."""
        if not wait_awake(self._ended.wait, timeout):
            raise _timeout_error(self._timeout_error)
        if self._ending.error is not None:
            self._ending.note_read()
            raise self._ending.error
        result: T = self._ending.value
        return result

    def _end(self, ending: Ending) -> None:
        self._ending = ending
        self._ended.set()
        self._cache.pop(id(self), None)

    def _list_in(self, cache: dict[int, AsyncResult[Any]]) -> None:
        """Be in `cache` until the end, which another thread may bring at any time."""
        self._cache = cache
        cache[id(self)] = self
        if self.ready():
            cache.pop(id(self), None)


class MapCollector:
    """Waits for all chunks of a map, and then passes on their values, or the error of the first bad one."""

    def __init__(self, result: AsyncResult[Any], count: int, on_end: Callable[[Ending], None]) -> None:
        self._chunks = [Ending()] * count
        self._result = result
        result._number_left = count
        self._on_end = on_end
        self._lock = threading.Lock()

    def add(self, index: int, ending: Ending) -> None:
        """Take a chunk, from any thread."""
        with self._lock:
            self._chunks[index] = ending
            self._result._number_left -= 1
            if self._result._number_left:
                return
        self._on_end(self._joined())

    def _joined(self) -> Ending:
        for chunk in self._chunks:
            if chunk.error is not None:
                return chunk._replace(failed=tuple(future for one in self._chunks for future in one.failed))
        return Ending(list(chain.from_iterable(chunk.value for chunk in self._chunks)))


class IMapIterator(Generic[T]):
    """The results of `imap` or `imap_unordered`. A failed chunk raises once, and iteration can go on.

    Unread results have no bound: a script may join the pool before it reads the first one.
    """

    def __init__(self, timeout_error: type[Exception] | None = None, *, is_ordered: bool) -> None:
        self._timeout_error = timeout_error
        self._is_ordered = is_ordered
        self._early: dict[int, Sequence[T | Ending]] = {}  # by index: the chunks that wait for an earlier one
        self._unread: deque[T | Ending] = deque()  # results, and the endings of failed chunks
        self._arrived = 0
        self._awaited: float = inf  # the arrivals that the feeder waits for
        self._queued = 0  # chunks that have reached `_unread`
        self._count: int | None = None  # of all chunks, once the input has ended
        self._lock = threading.RLock()
        self._readable = threading.Condition(self._lock)
        self._progressed = threading.Condition(self._lock)

    def __iter__(self) -> Self:
        return self

    def next(self, timeout: float | None = None) -> T:
        """Return the next result. Raises `multiprocessing.TimeoutError` after `timeout` seconds."""
        with self._lock:
            if not self._unread and not wait_awake(self._wait_for_answer, timeout):
                raise _timeout_error(self._timeout_error)
            if not self._unread:
                raise StopIteration
            result = self._unread.popleft()
        if not isinstance(result, Ending):
            return result
        result.note_read()
        assert result.error is not None
        if isinstance(result.error, StopIteration):  # it would end the reader's loop without a word
            raise RuntimeError("a call raised StopIteration") from result.error
        raise result.error

    __next__ = next

    def _wait_for_answer(self, timeout_s: float) -> bool:
        return self._readable.wait_for(self._can_answer, timeout_s)

    def _can_answer(self) -> bool:
        return bool(self._unread) or self._queued == self._count

    def _add(self, index: int, ending: Ending) -> None:
        entries = ending.value if ending.error is None else [ending]
        with self._lock:
            was_empty = not self._unread
            self._early[index if self._is_ordered else self._arrived] = entries
            self._arrived += 1
            while self._queued in self._early:
                self._unread += self._early.pop(self._queued)
                self._queued += 1
            if was_empty and self._unread:
                self._readable.notify_all()
            if self._arrived == self._awaited:
                self._progressed.notify()

    def _wait_for_arrivals(self, count: int, timeout_s: float | None = None) -> None:
        with self._lock:
            self._awaited = count
            self._progressed.wait_for(lambda: self._arrived >= count, timeout_s)

    def _wait_for_room(self, submitted: int, limit: int, wanted: int = 1) -> int:
        """Wait until fewer than `limit` chunks are unfinished, and return how many fewer.

        With less room than is `wanted`, quick chunks first free half of the limit, which saves wakes.
        """
        full_at = submitted - limit
        if self._arrived < full_at + wanted:
            self._wait_for_arrivals(full_at + limit // 2, GATHER_S)
            self._wait_for_arrivals(full_at + 1)
        return self._arrived - full_at

    def _end_after(self, count: int) -> None:
        with self._lock:
            self._count = count
            self._readable.notify_all()


class ItemReceiver:
    """Passes the end of an item to its map. Only a failure gets a future of its own.

    Attributes:
        future: shared with other items. It never runs, and ends only if it is cancelled.
    """

    __slots__ = ("_add", "_index", "future")

    def __init__(self, add: Callable[[int, Ending], None], future: CallFuture, index: int) -> None:
        self.future = future
        self._add = add
        self._index = index

    def may_start(self) -> bool:
        """See `Receiver`. A cancelled item ends here."""
        is_cancelled = self.future.cancelled()
        if is_cancelled:
            self._add(self._index, ending_of(self.future))
        return not is_cancelled

    def set_result(self, result: Any) -> None:
        """See `Receiver`."""
        self._add(self._index, Ending((result,)))

    def set_exception(self, exception: BaseException) -> None:
        """See `Receiver`."""
        failed = self.future.sibling()
        failed.set_exception(exception)
        self._add(self._index, ending_of(failed))

    def give_up(self, error: BaseException) -> None:
        """See `Receiver`."""
        failed = self.future.sibling()
        failed.give_up(error)
        self._add(self._index, ending_of(failed))
