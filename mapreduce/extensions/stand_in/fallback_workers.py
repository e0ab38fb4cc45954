"""The standard workers of a `Pool` or an executor, as they wait for a pool that falls back.

A worker's side of it is here too, so this module imports nothing of the engine.

Shell: gives calls to other processes, and runs user code there.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from functools import partial
from importlib import import_module
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Protocol

from mapreduce.extensions.stand_in.parked_forks import ParkedForks
from mapreduce.system.machine import current_directory

if TYPE_CHECKING:
    from mapreduce.extensions.calls.direct.departure import OnEnd


_postponed: list[Callable[[], object]] = []  # in a worker of a `Pool`: its initializer, until that has run


class FallbackWorkers(Protocol):
    """The methods are those of `mapreduce.extensions.calls.direct.departure.Fallback`."""

    def are_available(self) -> bool:
        """Whether `start` can work."""

    def anchor(self) -> object:
        """Return what keeps the workers from being collected."""

    def start(self) -> int:
        """Make them ready, and return their number."""

    def prepared(self, call: Callable[[], object]) -> Callable[[], object]:
        """Copy the call's arguments, if the standard pool would by now."""

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        """Give them a call."""

    def close(self, *, kills: bool) -> None:
        """Let them end."""


def postpone_initializer(initializer: Callable[[], object]) -> None:
    """Have this worker of a `Pool` run it before its first call, if it ever gets one."""
    _postponed[:] = [initializer]


def _run_pickled(package: str, pickled: bytes) -> object:
    if _postponed:
        _postponed[0]()
        _postponed.clear()
    return _pickler_of(package).loads(pickled)()


def _pickler_of(package: str) -> Any:
    return import_module(f"{package}.reduction").ForkingPickler


class PoolWorkers:
    """The workers of a `Pool` of `module`. They take calls after the pool's `close`, until this is closed.

    Args:
        on_start: lets the pool replace its workers again.
    """

    def __init__(self, module: Any, pool: Any, on_start: Callable[[], None]) -> None:
        self._module = module
        self._package = module.__name__.partition(".")[0]
        self._pool = weakref.ref(pool)
        self._on_start = on_start
        self._tasks = pool._taskqueue
        # The pool's threads keep this cache when the script gets that of the ring's pool.
        self._owner = SimpleNamespace(_cache=pool._cache)
        # A closed pool dismisses its workers when its cache is empty.
        self._placeholders = [module.ApplyResult(self._owner, None, None)]

    def are_available(self) -> bool:
        """See `FallbackWorkers`."""
        pool = self._pool()
        return pool is not None and pool._state != self._module.TERMINATE

    def anchor(self) -> object:
        """See `FallbackWorkers`."""
        return self._pool()

    def start(self) -> int:
        """See `FallbackWorkers`."""
        self._on_start()
        pool = self._living_pool()
        pool._change_notifier.put(None)  # Ctrl-C may have ended some
        count: int = pool._processes
        return count

    def prepared(self, call: Callable[[], object]) -> Callable[[], object]:
        """See `FallbackWorkers`. The input of `imap` may change an item once the next is asked for."""
        return partial(_run_pickled, self._package, bytes(_pickler_of(self._package).dumps(call)))

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        """See `FallbackWorkers`."""
        self._living_pool()
        result = self._module.ApplyResult(self._owner, partial(on_end, True), partial(on_end, False))
        self._tasks.put(([(result._job, 0, call, (), {})], None))

    def close(self, *, kills: bool) -> None:  # noqa: ARG002  # the pool's own `terminate` follows
        """See `FallbackWorkers`."""
        while self._placeholders:
            self._placeholders.pop()._set(0, (True, None))

    def _living_pool(self) -> Any:
        if not self.are_available():
            raise ValueError("Pool not running")
        return self._pool()


class ExecutorWorkers:
    """The workers of a second executor like the script's, which may be shut down before they work.

    Args:
        standard_init: that of its class.
    """

    def __init__(self, executor: Any, kind: type, standard_init: Callable[..., None]) -> None:
        context = executor._mp_context
        self._forks = ParkedForks() if context.get_start_method() == "fork" else None
        begin = partial(_begin, current_directory(), executor._initializer, executor._initargs or ())
        limit = executor._max_tasks_per_child
        self._executor: Any = object.__new__(kind)
        first = begin if self._forks is None else self._forks.initializer(begin)
        standard_init(self._executor, executor._max_workers, context, first, max_tasks_per_child=limit)
        if self._forks is not None:
            self._forks.launch(self._executor)

    def are_available(self) -> bool:
        """See `FallbackWorkers`."""
        return self._forks is None or self._forks.are_alive()

    def anchor(self) -> object:
        """See `FallbackWorkers`."""
        return None

    def start(self) -> int:
        """See `FallbackWorkers`."""
        if self._forks is not None:
            self._forks.release(self._executor)
        count: int = self._executor._max_workers
        return count

    def prepared(self, call: Callable[[], object]) -> Callable[[], object]:
        """See `FallbackWorkers`."""
        return call

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        """See `FallbackWorkers`."""
        self._executor.submit(call).add_done_callback(partial(_pass_on, on_end))

    def close(self, *, kills: bool) -> None:
        """See `FallbackWorkers`."""
        if self._forks is not None:
            self._forks.dismiss()
        for process in list((self._executor._processes or {}).values()) if kills else ():
            process.kill()
        self._executor.shutdown()

    def withdraw(self) -> None:
        """Close it for a pool that stays the standard one, whose workers then get the same numbers."""
        if self._forks is not None:
            self._forks.give_numbers_back()
        self.close(kills=True)


def _begin(directory: str, initializer: Callable[..., object] | None, initargs: tuple[object, ...]) -> None:
    if directory:  # a spawned worker would get the script's present one
        os.chdir(directory)
    if initializer is not None:
        initializer(*initargs)


def _pass_on(on_end: OnEnd, future: Future[object]) -> None:
    error = CancelledError() if future.cancelled() else future.exception()
    on_end(error is None, future.result() if error is None else error)
