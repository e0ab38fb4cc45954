"""joblib's backend runs calls in workers, with its nested calls, generators and thread limits."""

from __future__ import annotations

import decimal
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import ringreduce as rr

joblib = pytest.importorskip("joblib")


@pytest.fixture(autouse=True)
def _backend() -> Iterator[None]:

    rr.register_joblib()
    with rr.session(on="local", workers=2), joblib.parallel_config("ringreduce", inner_max_num_threads=3):
        yield


@pytest.mark.slow
def test_calls_and_nested_calls_run_in_workers_with_thread_limits() -> None:
    def outer(count: int, *, sign: int) -> tuple[list[int], bool, str]:
        inner = joblib.Parallel(2)(joblib.delayed(int)(sign * one) for one in range(count))
        return inner, os.getpid() == pid, os.environ["OMP_NUM_THREADS"]

    pid = os.getpid()
    found = joblib.Parallel(return_as="generator")(joblib.delayed(outer)(n, sign=-1) for n in range(3))
    assert list(found) == [([], False, "3"), ([0], False, "3"), ([0, -1], False, "3")]


@pytest.mark.slow
def test_a_parallel_can_be_used_again_after_an_exception() -> None:
    with joblib.Parallel() as parallel:
        with pytest.raises(ZeroDivisionError):
            parallel(joblib.delayed(divmod)(1, one) for one in (1, 0, 2))
        assert parallel(joblib.delayed(abs)(-one) for one in range(3)) == [0, 1, 2]


@pytest.mark.slow
def test_workers_outlive_a_change_of_n_jobs(tmp_path: Path) -> None:
    def meet(folder: Path, count: int) -> int:
        (folder / str(os.getpid())).touch()
        while len(os.listdir(folder)) < count:  # so that each worker gets one call
            time.sleep(0.01)
        return os.getpid()

    def pids(n_jobs: int) -> set[int]:
        (folder := tmp_path / str(n_jobs)).mkdir()
        parallel = joblib.Parallel(n_jobs, batch_size=1, timeout=60)
        return set(parallel(joblib.delayed(meet)(folder, n_jobs) for _ in range(n_jobs)))

    assert pids(3) > pids(2)


@pytest.mark.slow
def test_batches_that_callbacks_submit_have_the_programs_settings() -> None:
    with decimal.localcontext(prec=3):
        thirds = joblib.Parallel(batch_size=1)(
            joblib.delayed(lambda: str(decimal.Decimal(1) / 3))() for _ in range(10)
        )
    assert set(thirds) == {"0.333"}


def test_max_workers_reaches_the_executor() -> None:
    with joblib.parallel_config("ringreduce", max_workers=1), joblib.Parallel() as parallel:
        assert parallel._backend._workers._calls.workers == 1


@pytest.mark.slow
def test_a_parallel_outlives_another_of_the_same_configuration() -> None:
    calls = [joblib.delayed(abs)(-1)]
    with joblib.Parallel() as outer:
        assert joblib.Parallel()(calls) == [1]
        assert outer(calls) == [1]
