"""joblib's backend "ringreduce". Only `register_joblib` imports this module, as it needs joblib.

Like loky's, its workers outlive a `Parallel`: the last executor stays in reserve for the next one with equal
settings, whatever its `n_jobs`. A `Parallel` inside a call runs in threads of that worker, as joblib's
default is.

Shell: runs jobs.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from concurrent.futures import Future
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any

from joblib._parallel_backends import (
    AutoBatchingMixin,
    FallbackToBackend,
    ParallelBackendBase,
    SequentialBackend,
)
from joblib.parallel import BACKENDS, BatchedCalls

from mapreduce.errors import ShareFailed
from mapreduce.extensions.calls.executor import Executor
from mapreduce.extensions.calls.intake import Calls, identify
from mapreduce.extensions.calls.thread_settings import ThreadSettings
from mapreduce.interfaces.sessions.session import Session, current_session
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.system.reserves import Reserve, is_process_ending

_PASSED_ON = ("initializer", "initargs", "keep")
WORKERS_IDLE_S = 300.0  # as with loky


def _shut_down(executor: Executor) -> None:
    """The end of the process waits by itself, and knows whether Ctrl-C has caused it."""
    executor._shut_down(wait=not is_process_ending())


_executors = Reserve(_shut_down, size=1, idle_s=WORKERS_IDLE_S)


@dataclass(frozen=True, slots=True)
class _Settings:
    """The settings that an executor must have to be reused.

    It holds the `options`, so that no other value gets the id of one.
    """

    session: Session
    env: dict[str, str]
    option_ids: dict[str, int]
    options: dict[str, Any] = field(compare=False)


class RingreduceBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]  # they have no types
    """The joblib backend that runs the batches of a `Parallel` on an `Executor`.

    `n_jobs=-1`, the default, means all slots. `parallel_config` passes on the arguments of `Executor`.
    """

    default_n_jobs = -1
    supports_retrieve_callback = supports_inner_max_num_threads = True
    parallel: Any = None
    limit_workers: Callable[[Calls], None] | None = None  # overrides `n_jobs`
    _workers: Executor | None = None

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Return how many calls run at a time."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if (n_jobs := n_jobs or self.default_n_jobs) > 0:
            return n_jobs
        session = current_session().sibling(self.backend_kwargs.get("on"))
        # With 1, joblib would run the calls in this process.
        return max(session.slots() + 1 + n_jobs, 1 if session.engine.is_local else 2)

    def configure(self, n_jobs: int | None = 1, parallel: Any = None, **given: Any) -> int:
        """Take an executor for a `Parallel`. Of its arguments, those on memory maps have no effect."""
        if parallel is not self.parallel:  # all in a `parallel_config` get one backend, and they may overlap
            own = copy(self)
            own.parallel = parallel
            raise FallbackToBackend(own)
        session = current_session()
        count = self.effective_n_jobs(n_jobs)
        if count == 1:
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        options = self.backend_kwargs | {name: given[name] for name in _PASSED_ON if name in given}
        calls_per_worker = options.pop("maxtasksperchild", None) or given.get("maxtasksperchild")
        if calls_per_worker:  # the name that joblib's backend "multiprocessing" takes
            options["max_tasks_per_child"] = calls_per_worker
        options.setdefault("share_memmaps", True)  # as with loky
        is_here = options.get("on", session.options["on"]) in (None, "local")
        env = self._prepare_worker_env(count if is_here else sys.maxsize)  # elsewhere a slot is one core
        env |= variables_of(options.pop("env", None) or session.options.get("env") or {})
        self._options = options
        self._settings = _Settings(session, env, {name: id(one) for name, one in options.items()}, options)
        executor = _executors.take(self._settings)
        if executor is None:
            _executors.empty()  # so that its folder and connections pass on
            executor = Executor(env=env, **options)
            executor._calls.unread.ignore()  # joblib raises the first failure, and drops all other calls
        executor._calls.resize(options.get("max_workers") or (None if n_jobs == -1 else count))
        if self.limit_workers is not None:
            self.limit_workers(executor._calls)
        self._workers = executor
        return count

    def start_call(self) -> None:
        """Let no `Parallel` see what an earlier one has left in globals."""
        self._thread_settings = ThreadSettings()
        if self._workers is not None:
            self._workers._calls.packer.expire(resets=True)

    def compute_batch_size(self) -> int:
        """With `keep`, batches must be the same in every run."""
        return 1 if self._options.get("keep") else int(super().compute_batch_size())

    def submit(self, func: Any, callback: Callable[[Future[Any]], object] | None = None) -> Future[Any]:
        """Submit a batch."""
        assert self._workers is not None, "joblib configures a backend first"
        values, keywords = self.call_of(func)
        name, _ = identify(values[1])
        submit = partial(self._workers._calls.submit, values, keywords, name, len(func.items))
        try:
            future: Future[Any] = self._thread_settings.run(submit)
        except ShareFailed as error:  # joblib also submits from callbacks, where nobody would see it
            future = Future()
            future.set_exception(error)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    def call_of(self, batch: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return a batch as a call. Its values become arguments of their own, so large ones travel once."""
        shapes = [(len(args), tuple(kwargs)) for _, args, kwargs in batch.items]
        values = [
            one for function, args, kwargs in batch.items for one in (function, *args, *kwargs.values())
        ]
        return (_run_batch, *values), {"shapes": shapes, "nested": self.get_nested_backend()}

    def retrieve_result_callback(self, future: Future[Any]) -> Any:
        """Return a batch's results, or raise its exception."""
        results, took_s = future.result()
        super().batch_completed(len(results), took_s)
        return results

    def batch_completed(self, *_: object) -> None:
        """Ignore the round trip: on a distant ring, its time would keep batches of quick calls small."""

    def terminate(self) -> None:
        """A `Parallel` has ended."""
        executor, self._workers = self._workers, None
        if executor is not None:
            executor._calls.large.sweep(also_recent=True)
            _executors.put(self._settings, executor)
        self.reset_batch_stats()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """End all calls, after an error or Ctrl-C."""
        executor, self._workers = self._workers, None
        if executor is not None:
            executor.terminate_workers()
        if ensure_ready:
            self.configure(self.parallel.n_jobs, self.parallel, **self._options)


def _run_batch(*values: Any, shapes: list[tuple[int, tuple[str, ...]]], nested: Any) -> Any:
    BACKENDS.setdefault("ringreduce", BACKENDS["threading"])  # for a nested `Parallel` that names it
    left = iter(values)
    calls = [
        (next(left), tuple(islice(left, count)), {name: next(left) for name in names})
        for count, names in shapes
    ]
    began_at = time.perf_counter()
    return BatchedCalls(calls, nested)(), time.perf_counter() - began_at
