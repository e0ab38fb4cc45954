"""A call that is refused or lost fails the program, unless the program has seen that."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress

import pytest
import ringreduce as rr

from mapreduce.system.sharing.lazy_share import LazyShare

LOCK = threading.Lock()  # no call can take it


def close_and_join(pool: rr.Pool) -> None:
    pool.close()
    pool.join()


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [
        lambda pool: pool.apply_async(id, [LOCK]),
        lambda pool: pool.apply_async(id, [LOCK], callback=print),
        lambda pool: pool.map_async(id, [LOCK] * 3),
        lambda pool: pool.starmap_async(id, [[LOCK]]).wait(),
    ],
)
def test_join_raises_a_refusal_that_nobody_can_read(start: Callable[[rr.Pool], object]) -> None:
    pool = rr.Pool(1, on="local")
    start(pool)
    with pytest.raises(Exception, match="cannot pickle"):
        close_and_join(pool)
    pool.join()


@pytest.mark.slow
def test_the_end_of_a_block_raises_it_and_counts_the_calls() -> None:
    with pytest.raises(Exception, match="3 calls have failed"), rr.Executor(1, on="local") as executor:
        executor.map(id, [LOCK] * 3)


@pytest.mark.slow
def test_shutdown_raises_a_crash_but_not_what_a_call_raises() -> None:
    executor = rr.Executor(1, on="local")
    executor.submit(int, "no number")
    executor.submit(os._exit, 3)
    with pytest.raises(rr.TaskFailed, match=r"exited with code 3\nThe program has not read"):
        executor.shutdown()


def test_a_submit_that_the_end_of_its_pool_cuts_short_is_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    def terminate_while_files_are_sent(*_: object, **__: object) -> None:
        pool.terminate()
        raise CancelledError

    with rr.Pool(1, on="local") as pool:
        monkeypatch.setattr(LazyShare, "sync", terminate_while_files_are_sent)
        result = pool.apply_async(id, [0])
    with pytest.raises(CancelledError, match="the pool was terminated"):
        result.get()


@pytest.mark.slow
def test_a_call_whose_argument_a_worker_cannot_open_counts_as_refused() -> None:
    class Unopenable:
        def __reduce__(self) -> tuple[object, ...]:
            return int, ("no number",)

    with pytest.raises(ValueError, match="no number"), rr.Executor(1, on="local") as executor:
        executor.submit(id, Unopenable())


@pytest.mark.slow
def test_a_future_may_be_read_after_the_block() -> None:
    with rr.Executor(1, on="local") as executor:
        future = executor.submit(id, LOCK)
    assert "cannot pickle" in str(future.exception())


@pytest.mark.slow
def test_a_loop_that_ends_at_its_first_error_has_seen_enough_but_not_of_later_calls() -> None:
    with pytest.raises(Exception, match="result of this call"), rr.Executor(1, on="local") as executor:  # noqa: PT012
        with suppress(Exception):
            [future.result() for future in [executor.submit(id, LOCK) for _ in range(3)]]
        executor.submit(id, LOCK)


def test_every_way_of_reading_a_pool_counts() -> None:
    errors: list[BaseException] = []
    pool = rr.Pool(1, on="local")
    pool.apply_async(id, [LOCK], error_callback=errors.append).wait()
    assert not pool.apply_async(str, [LOCK]).successful()
    with suppress(Exception):
        pool.map(repr, [LOCK] * 3)
    with suppress(Exception):
        next(pool.imap(hash, [LOCK]))
    close_and_join(pool)
    assert len(errors) == 1


def test_the_blocks_own_exception_is_not_replaced() -> None:
    with pytest.raises(KeyError), rr.Executor(1, on="local") as executor:  # noqa: PT012
        executor.submit(id, LOCK)
        raise KeyError


@pytest.mark.slow
def test_the_exit_fails_if_a_held_future_was_never_read() -> None:
    script = (
        "import ringreduce, threading\nwith ringreduce.Executor() as e: held = e.submit(id, threading.Lock())"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("error: ")
    assert "cannot pickle" in done.stderr
