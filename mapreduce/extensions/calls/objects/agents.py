"""Threads of the script that apply operations to the real objects, each for one thread of one caller.

So the script and its other processes use the same objects as ever, an operation may block, and an `RLock`
has the same owner in a call's retry. An agent waits in short turns, and gives up when it has another order.
Only the waits of a barrier, a condition and `join` cannot be cut into turns; they take nothing from others.

Shell: starts threads, runs the methods of the user's objects, and opens pickles.
"""

from __future__ import annotations

import io
import pickle
import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress
from functools import partial
from math import inf
from queue import Empty, Full, SimpleQueue
from typing import Any

from mapreduce.errors import UsageError
from mapreduce.extensions.calls.objects.object_kinds import LOCKS, Kind
from mapreduce.extensions.calls.objects.questions import STOP_WAITING, Answer, Request, Trace
from mapreduce.extensions.calls.objects.registry import Registry, Shared
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.pickles import opened
from mapreduce.packing.user_code.state.shared_memory import is_guarding, shared_objects

TURN_S = 0.1
MAX_ANSWER_BYTES = 240 << 20  # a peer would close the channel at 256 MiB
_READS = frozenset(
    {"#GETVALUE", "__contains__", "__getattribute__", "__getitem__", "__len__", "__repr__", "copy", "count"}
    | {"empty", "full", "get_value", "index", "is_set", "items", "keys", "locked", "qsize", "values"}
)
_READS_OF_KINDS = frozenset({(Kind.CONTAINER, "get"), (Kind.EVENT, "wait")})


class Agent:
    """A thread that applies operations to the script's shared objects, one after another."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._orders = SimpleQueue[Callable[[], None] | None]()  # its worker waits for each answer
        self._acquired: set[Shared] = set()
        self.thread = threading.Thread(target=self._serve, name="ringreduce-objects", daemon=True)
        self.thread.start()

    def apply(self, request: Request, report: Callable[[bytes, Trace], None]) -> None:
        """Apply an operation, and report its packed answer."""
        self._orders.put(lambda: report(*self._answer(request)))

    def dismiss(self, *, has_failed: bool, then: Callable[[Agent], None]) -> None:
        """End the work for a caller. Its `RLock`s are freed in any case, since nobody else could."""
        self._orders.put(partial(self._free_locks, has_failed))
        self._orders.put(partial(then, self))

    def stop(self) -> None:
        """Free the present caller's locks, and end the thread."""
        self._orders.put(partial(self._free_locks, True))
        self._orders.put(None)

    def _serve(self) -> None:
        shared_objects.set(self._registry)
        is_guarding.set(True)
        while order := self._orders.get():
            order()

    def _answer(self, request: Request) -> tuple[bytes, Trace]:
        try:
            shared = self._registry.objects.get(request.target)
            if shared is None:
                raise UsageError(f"{request.label}: its Manager has ended, or it belongs to another pool")
            method, args, kwds = opened(request.operation)
        except BaseException as error:  # unpickling runs any code, and the worker must get an answer
            return self._packed(error, is_raised=True), Trace.NONE
        baselines = self._registry.baselines
        if not _is_read(shared, method):
            baselines.drop(shared.number)
        try:
            result = self._perform(shared, method, args, kwds)
        except BaseException as error:
            has_timed_out = shared.behaviour is Kind.QUEUE and isinstance(error, Empty | Full)
            trace = Trace.NONE if has_timed_out or _is_read(shared, method) else Trace.CHANGED
            return self._packed(error, is_raised=True), trace
        trace = _trace_of(shared, method, result)
        if trace is Trace.NONE and not kwds and baselines.gives(shared.number, method, args, result):
            trace = Trace.AS_AT_SUBMIT
        return self._packed(result, is_raised=False), trace

    def _perform(self, shared: Shared, method: str, args: tuple[Any, ...], kwds: dict[str, Any]) -> Any:
        if method == STOP_WAITING:
            return None
        call = partial(_call, shared, method)
        match shared.behaviour, method:
            case kind, "acquire" if kind in LOCKS:
                return self._acquire(shared, *args, **kwds)
            case kind, "release" if kind in LOCKS:
                self._note_release(shared)
            case Kind.EVENT, "wait":
                return self._wait(call, *args, **kwds)
            case Kind.QUEUE, "get":
                return self._transfer(call, *args, **kwds)
            case Kind.QUEUE, "put" if args:
                return self._transfer(partial(call, args[0]), *args[1:], **kwds)
            case Kind.SIMPLE_QUEUE, "get":
                self._wait(shared.value._poll)
            case Kind.VALUE | Kind.ARRAY, _ if method != "__len__":
                return self._access(shared.value, method, args)
        return call(*args, **kwds)

    # -- waiting -----------------------------------------------------------------------------------------

    def _wait(self, succeeds_within: Callable[[float], bool], timeout: float | None = None) -> bool:
        deadline = inf if timeout is None else time.monotonic() + timeout
        while not succeeds_within(max(0.0, min(TURN_S, deadline - time.monotonic()))):
            if time.monotonic() >= deadline:
                return False
            if not self._orders.empty():
                raise CancelledError("the wait for a shared object was interrupted")
        return True

    def _transfer(self, call: Callable[..., Any], block: bool = True, timeout: float | None = None) -> Any:
        results = []

        def succeeds_within(turn_s: float) -> bool:
            with suppress(Empty, Full):
                results.append(call(True, turn_s))
            return bool(results)

        if block and self._wait(succeeds_within, timeout):
            return results[0]
        return call(False)  # which raises the queue's own exception

    def _access(self, value: Any, method: str, args: tuple[Any, ...]) -> Any:
        self._wait(partial(value.acquire, True))
        try:
            return getattr(value.get_obj(), method)(*args)
        finally:
            value.release()

    # -- locks -------------------------------------------------------------------------------------------

    def _acquire(self, shared: Shared, block: bool = True, timeout: float | None = None) -> bool:
        if timeout == -1 and shared.is_proxy and shared.behaviour is not Kind.SEMAPHORE:  # as in `threading`
            timeout = None
        is_acquired = self._wait(partial(_call, shared, "acquire", True), timeout if block else 0.0)
        if is_acquired:
            shared.holders.append(self)
            self._acquired.add(shared)
        return is_acquired

    def _note_release(self, shared: Shared) -> None:
        if shared.behaviour is Kind.LOCK:  # anybody may release it
            shared.holders.clear()
        elif self in shared.holders:
            shared.holders.remove(self)

    def _free_locks(self, has_failed: bool) -> None:
        while self._acquired:
            shared = self._acquired.pop()
            for _ in range(shared.holders.count(self)):
                with suppress(Exception):  # the script has released it, or its Manager has ended
                    shared.holders.remove(self)
                    if has_failed or shared.behaviour in (Kind.RLOCK, Kind.CONDITION):
                        _call(shared, "release")

    # -- answers -----------------------------------------------------------------------------------------

    def _packed(self, value: object, *, is_raised: bool) -> bytes:
        try:
            answer = pickle.dumps(tuple(Answer(is_raised, *self._pickles(value))))
        except BaseException as error:
            return packed_error(UsageError(f"a shared object's answer cannot be sent to workers: {error}"))
        if len(answer) > MAX_ANSWER_BYTES:
            return packed_error(UsageError(f"a shared object's answer exceeds {MAX_ANSWER_BYTES >> 20} MiB"))
        return answer

    def _pickles(self, value: object) -> tuple[bytes, bytes]:
        """Names come first, since code would replace what a worker has, together with its globals."""
        stream = io.BytesIO()
        try:
            _NamePickler(stream, self._registry).dump(value)
        except Exception:  # `multiprocess` also gives lambdas and the views of a dict
            return packed_value(value), b""
        by_name = stream.getvalue()
        if MAIN.encode() in by_name:
            with suppress(Exception):
                return by_name, packed_value(value)
        return by_name, b""


class _NamePickler(pickle.Pickler):
    def __init__(self, stream: io.BytesIO, registry: Registry) -> None:
        super().__init__(stream, protocol=5)
        self._registry = registry

    def reducer_override(self, value: object) -> Any:
        return self._registry.reduction(value) or NotImplemented


def packed_error(error: Exception) -> bytes:
    """Return the answer that raises one of our own errors."""
    return pickle.dumps(tuple(Answer(True, pickle.dumps(error))))


def _call(shared: Shared, method: str, /, *args: Any, **kwds: Any) -> Any:
    if shared.is_proxy:
        return shared.value._callmethod(method, args, kwds)
    return getattr(shared.value, method)(*args, **kwds)


def _is_read(shared: Shared, method: str) -> bool:
    is_of_known_class = shared.behaviour is not Kind.PROXY
    return (is_of_known_class and method in _READS) or (shared.behaviour, method) in _READS_OF_KINDS


def _trace_of(shared: Shared, method: str, result: object) -> Trace:
    if shared.behaviour in LOCKS and method == "acquire":
        return Trace.ACQUIRED if result else Trace.NONE
    if shared.behaviour in LOCKS and method == "release":
        return Trace.RELEASED
    return Trace.NONE if _is_read(shared, method) else Trace.CHANGED
