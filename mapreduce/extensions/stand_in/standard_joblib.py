"""Adapts joblib's backends "loky" and "multiprocessing". Each `Parallel` counts as a pool.

Outside a `Parallel`, `effective_n_jobs` answers as ever. Libraries split their data by it, so another answer
could change their rounding or their random numbers.

Shell: runs calls.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any

from mapreduce.extensions.stand_in.fork_marks import ForkMarks
from mapreduce.extensions.stand_in.installation import current_installation
from mapreduce.extensions.stand_in.wrapping import (
    STAND_IN,
    FirstCall,
    PoolRequest,
    is_too_late,
    rare_collections,
    say_runs_here,
    wrap_method,
)
from mapreduce.system.difference_rule import has_stand_in

if TYPE_CHECKING:
    from mapreduce.extensions.calls.direct.departure import OnEnd
    from mapreduce.extensions.calls.joblib_backend import RingreduceBackend


_FORWARDED = ("start_call", "compute_batch_size", "batch_completed", "retrieve_result_callback")


def adapt(joblib: Any) -> None:
    """Wrap the methods of the backends that use processes."""
    if not hasattr(joblib, "_parallel_backends"):  # a module of the user's with that name
        return
    for kind in (joblib._parallel_backends.LokyBackend, joblib._parallel_backends.MultiprocessingBackend):
        _adapt_backend(joblib, kind)


def _adapt_backend(joblib: Any, kind: Any) -> None:
    standard_configure = kind.configure
    is_supported = tuple(map(int, re.findall(r"\d+", joblib.__version__)[:2])) >= (1, 5)

    def configure(self: Any, n_jobs: int | None = 1, parallel: Any = None, **given: Any) -> Any:
        stand_in = vars(self).get(STAND_IN)
        if stand_in is not None and stand_in.parallel is parallel:
            return stand_in.configure(lambda: standard_configure(self, n_jobs, parallel, **given), given)
        wants_processes = n_jobs not in (None, 0, 1) and parallel is not None
        if wants_processes and type(self) is kind and current_installation() is not None:
            if is_supported:
                own = copy(self)  # all in a `parallel_config` get one backend, and they may overlap
                setattr(own, STAND_IN, _StandIn(self, parallel, n_jobs or 1))
                raise joblib._parallel_backends.FallbackToBackend(own)
            say_runs_here(f"the ring needs joblib 1.5 or later, not {joblib.__version__}")
        return standard_configure(self, n_jobs, parallel, **given)

    kind.configure = configure
    if is_supported:
        wrap_method(kind, "submit", _StandIn.submit)
        wrap_method(kind, "effective_n_jobs", _StandIn.effective_n_jobs)
        wrap_method(kind, "terminate", _StandIn.terminate)
        wrap_method(kind, "abort_everything", _StandIn.abort_everything)
        for name in _FORWARDED:
            wrap_method(kind, name, _StandIn.forward)


class _StandardBackend:
    """The `FallbackWorkers` of one `Parallel`, which ends them."""

    def __init__(self, backend: Any, configure: Callable[[], int]) -> None:
        self.is_started = False
        self._backend = backend
        self._configure = configure

    def are_available(self) -> bool:
        return True

    def anchor(self) -> object:
        return None

    def start(self) -> int:
        self.is_started = True
        return self._configure()

    def prepared(self, call: Callable[[], object]) -> Callable[[], object]:
        return call

    def run(self, call: Callable[[], object], on_end: OnEnd) -> None:
        type(self._backend).submit.__wrapped__(self._backend, call, partial(self._pass_on, on_end))

    def close(self, *, kills: bool) -> None:
        pass

    def _pass_on(self, on_end: OnEnd, ending: object) -> None:
        try:
            result = type(self._backend).retrieve_result_callback.__wrapped__(self._backend, ending)
        except BaseException as error:  # of the call
            on_end(False, error)
        else:
            on_end(True, result)


class _StandIn:
    """The backend of one `Parallel`. Methods that get `standard` get the standard backend's bound method."""

    def __init__(self, backend: Any, parallel: Any, n_jobs: int) -> None:
        self.parallel = parallel
        self._backend = backend
        self._workers = n_jobs if n_jobs > 0 else None
        self._ring: RingreduceBackend | None = None
        self._count = 0  # of the calls that joblib keeps under way; 0 if the ring was not reached
        self._is_decided = False
        self._fallback_workers: _StandardBackend | None = None

    def configure(self, configure_standard: Callable[[], int], given: dict[str, Any]) -> int:
        self._configure_standard = configure_standard
        self._is_decided = False
        self._count = 0
        self._fallback_workers = None
        self._ring = None if is_too_late() else self._open(self._backend.backend_kwargs | given)
        return configure_standard() if self._ring is None else self._count

    def effective_n_jobs(self, standard: Any, n_jobs: int | None) -> Any:
        if self._ring is not None and not self._has_fallen_back():
            return self._count
        return max(2, standard(n_jobs)) if self._count else standard(n_jobs)  # 1 would mean no workers

    def submit(self, standard: Any, func: Any, callback: Any = None) -> Any:
        if self._ring is not None and not self._is_decided:
            self._is_decided = True
            if not self._can_run(self._ring, func):
                self._ring.abort_everything(ensure_ready=False)
                self._ring = None
                self._configure_standard()
        return self.forward(standard, func, callback)

    def terminate(self, standard: Any) -> None:
        """End a `Parallel`, and raise what the end of a pool would."""
        executor = None if self._ring is None else self._ring._workers
        if executor is not None and self._has_fallen_back():
            assert self._ring is not None
            self._ring._workers = None  # no later `Parallel` can use it
            executor._shut_down(wait=True, cancels=True)
            self._ring = None
        elif executor is not None:
            executor._calls._dispatcher.fallback = None  # the next `Parallel` brings its own
        self.forward(standard)
        if executor is not None and has_stand_in():
            executor._session.lazy_share.failures.end_block(sys.exc_info()[0])

    def abort_everything(self, standard: Any, ensure_ready: bool = True) -> None:
        if self._ring is None or not self._has_fallen_back():
            if self._ring is not None and has_stand_in():
                self._is_decided = False  # a new executor needs its own first look and fallback
            self.forward(standard, ensure_ready=ensure_ready)
            return
        ring, self._ring = self._ring, None
        ring.abort_everything(ensure_ready=False)
        standard(ensure_ready=ensure_ready)

    def _has_fallen_back(self) -> bool:
        return self._fallback_workers is not None and self._fallback_workers.is_started

    def forward(self, standard: Any, *more: Any, **named: Any) -> Any:
        method = standard if self._ring is None else getattr(self._ring, standard.__name__)
        return method(*more, **named)

    @rare_collections()
    def _open(self, given: dict[str, Any]) -> RingreduceBackend | None:
        from mapreduce.extensions.calls.joblib_backend import RingreduceBackend
        from mapreduce.extensions.stand_in import choosing

        with choosing.or_here():
            choosing.check_ring()
            ring = RingreduceBackend(
                nesting_level=self._backend.nesting_level,
                inner_max_num_threads=self._backend.inner_max_num_threads,
            )
            ring.parallel = self.parallel
            ring.limit_workers = lambda calls: choosing.limit_workers(calls, self._workers)
            self._count = ring.configure(max(2, ring.effective_n_jobs(-1)), self.parallel, **given)
            return ring
        return None

    @rare_collections()
    def _can_run(self, ring: RingreduceBackend, batch: Any) -> bool:
        from mapreduce.extensions.stand_in import choosing
        from mapreduce.extensions.stand_in.fallback import open_fallback

        def check() -> None:
            assert ring._workers is not None, "it is configured"
            calls = ring._workers._calls
            rehearsal = choosing.check_first_call(calls, request, FirstCall(*ring.call_of(batch)))
            # Within `with Parallel(…)`, the script may change what forks would have had.
            if not (may_fork and self.parallel._managed_backend):
                self._fallback_workers = _StandardBackend(self.parallel._backend, self._configure_standard)
                open_fallback(calls, request, rehearsal, self._fallback_workers)

        def renew() -> None:
            ring.abort_everything(ensure_ready=False)
            ring.configure(self._count, self.parallel, **ring._options)

        may_fork = type(self._backend).__name__ == "MultiprocessingBackend"
        request = PoolRequest(self._workers, marks=ForkMarks() if may_fork else None)
        with choosing.or_here():
            choosing.with_sharing(check, renew)
            return True
        return False
