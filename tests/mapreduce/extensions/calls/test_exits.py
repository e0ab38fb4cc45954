"""Workers exit as those of the standard pools do; only `terminate` and the time limit kill them."""

from __future__ import annotations

import atexit
import os
import threading
from pathlib import Path

import pytest
import ringreduce as rr

from tests.mapreduce.extensions.calls.exiting import WHOLE, rows_left_by


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        "with_pool(multiprocessing.Pool)",
        "with_pool(ringreduce.Pool)",
        "with_pool(ringreduce.Pool, maxtasksperchild=2)",
        "with_pool(ringreduce.Pool, max_runtime_s=600)",
        "with_pool(ringreduce.Pool, on_trace=id)",
        "with_executor(ringreduce.Executor)",
        "ringreduce.Executor(2, initializer=begin).map(first, range(6))",
    ],
)
def test_workers_leave_the_files_of_a_standard_pool(statement: str, tmp_path: Path) -> None:
    assert rows_left_by(statement, tmp_path) == WHOLE


@pytest.mark.slow
def test_terminate_runs_no_exit_handler_and_cuts_a_slow_exit_short(tmp_path: Path) -> None:
    def linger() -> None:
        atexit.register((tmp_path / "late").touch)
        threading.Thread(target=(tmp_path / "gate").read_text).start()

    os.mkfifo(tmp_path / "gate")
    pool = rr.Pool(1, on="local", exit_timeout_s=None)
    pool.apply(linger)
    pool.close()
    pool.terminate()
    pool.join()
    assert not (tmp_path / "late").exists()


@pytest.mark.slow
def test_an_endless_thread_is_killed_at_the_limit_and_fails_the_pool() -> None:
    failing = pytest.raises(rr.ShareFailed, match="raise exit_timeout_s")
    with failing, rr.Executor(1, on="local", exit_timeout_s=0.01) as executor:
        executor.submit(lambda: threading.Thread(target=threading.Event().wait).start())


@pytest.mark.slow
def test_a_crash_during_the_exit_fails_the_pool() -> None:
    with pytest.raises(rr.ShareFailed, match="exited with code 3"), rr.Executor(1, on="local") as executor:
        executor.submit(lambda: atexit.register(os._exit, 3))


@pytest.mark.parametrize("limit_s", [-1, float("nan"), "1", True])
def test_a_wrong_limit_is_refused(limit_s: float) -> None:
    with pytest.raises((TypeError, ValueError), match="exit_timeout_s"):
        rr.Executor(exit_timeout_s=limit_s)


@pytest.mark.slow
def test_a_call_beyond_max_runtime_is_stopped_and_names_the_option() -> None:
    def hang() -> None:
        threading.Event().wait()

    with rr.Executor(1, on="local", max_runtime_s=0.05) as executor:
        error = executor.submit(hang).exception()
    assert isinstance(error, rr.RanTooLong)
    assert "the call hang() ran longer than 0.05 s, its limit (--max-runtime)" in str(error)
