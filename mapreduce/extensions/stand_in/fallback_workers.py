"""The standard workers of a `Pool` or an executor, as they wait for a pool that falls back.

A worker's side of it is here too, so this module imports nothing of the engine.

Shell: gives calls to other processes, and runs user code there.
"""

from __future__ import annotations

import itertools
import multiprocessing.process
import os
import signal
import weakref
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from functools import partial
from importlib import import_module
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Protocol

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


# -- parked forks ---------------------------------------------------------------------------------------
#
# Forks the workers of an executor at its first call, and keeps them waiting in case its pool falls back.
#
# Only forks of that moment have the state that the script's calls would see under `python`. While they wait,
# they are not among `active_children()`, ignore Ctrl-C, and end with the script however it ends.

_write_ends: set[int] = set()  # no fork may keep one, or the waiting ones would miss the script's end


class ParkedForks:
    """The waiting workers of one `ProcessPoolExecutor` that has had no call."""

    def __init__(self) -> None:
        self._read_end, self._write_end = os.pipe()
        _write_ends.add(self._write_end)
        self._parked: dict[int, Any] = {}
        self._is_open = True

    def initializer(self, then: Callable[[], object]) -> Callable[[], None]:
        """Return what the executor must have as its initializer."""
        return partial(_wait, self._read_end, then)

    def launch(self, executor: Any) -> None:
        """Fork them."""
        try:
            executor._launch_processes()
        finally:
            self._parked = dict(executor._processes)
            executor._processes.clear()
            _children().difference_update(self._parked.values())

    def are_alive(self) -> bool:
        """Whether all of them still wait."""
        return bool(self._parked) and all(process.is_alive() for process in self._parked.values())

    def release(self, executor: Any) -> None:
        """Let them run the initializer, and serve the executor."""
        executor._processes.update(self._parked)
        _children().update(self._parked.values())
        os.write(self._write_end, bytes(len(self._parked)))
        self._parked = {}
        executor._start_executor_manager_thread()  # so that `shutdown` ends them, even without a call

    def dismiss(self) -> None:
        """End those that still wait."""
        parked, self._parked = self._parked, {}
        for process in parked.values():
            process.kill()
        for process in parked.values():
            process.join()
        if self._is_open:
            self._is_open = False
            _write_ends.remove(self._write_end)
            os.close(self._write_end)
            os.close(self._read_end)

    def give_numbers_back(self) -> None:
        """Let the next processes have their numbers, unless another has been made since."""
        numbers = [process._identity[-1] for process in self._parked.values()]
        names = vars(multiprocessing.process)
        following = next(names["_process_counter"])
        is_latest = bool(numbers) and following == min(numbers) + len(numbers)
        names["_process_counter"] = itertools.count(min(numbers) if is_latest else following)


def _wait(read_end: int, then: Callable[[], object]) -> None:
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    if not os.read(read_end, 1):
        os._exit(0)
    os.close(read_end)
    signal.signal(signal.SIGINT, signal.SIG_DFL if handler is None else handler)
    then()


def _children() -> set[object]:
    children: set[object] = vars(multiprocessing.process)["_children"]
    return children


def _close_write_ends() -> None:
    while _write_ends:
        os.close(_write_ends.pop())


os.register_at_fork(after_in_child=_close_write_ends)
