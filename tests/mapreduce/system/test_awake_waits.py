"""A signal that another thread takes is handled while the main thread waits for a call or a part."""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.engines.local.flowing import FlowingJob
from mapreduce.extensions.calls.pool_results import AsyncResult
from mapreduce.extensions.calls.unread import UnreadFailures
from mapreduce.system import awake_waits


class Handled(Exception):
    pass


def _raise_handled(*_: object) -> None:
    raise Handled


@pytest.fixture(autouse=True)
def _handler(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(awake_waits, "LOOK_FOR_SIGNALS_S", 0.01)
    before = signal.signal(signal.SIGUSR1, _raise_handled)
    yield
    signal.signal(signal.SIGUSR1, before)


def assert_handles_a_signal(wait: Callable[[], object]) -> None:
    """`wait` never ends by itself. The other thread runs only once this one blocks."""
    go = threading.Event()
    thread = threading.Thread(target=lambda: go.wait() and signal.raise_signal(signal.SIGUSR1))
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(60)
    try:
        thread.start()
        go.set()
        with pytest.raises(Handled):
            wait()
    finally:
        sys.setswitchinterval(interval_s)
        thread.join()


@pytest.mark.parametrize("method", ["result", "exception"])
def test_a_wait_for_a_future(method: str) -> None:
    assert_handles_a_signal(getattr(UnreadFailures().future("f"), method))


@pytest.mark.parametrize("method", ["result", "exception"])
def test_a_wait_for_a_future_still_times_out(method: str) -> None:
    with pytest.raises(TimeoutError):
        getattr(UnreadFailures().future("f"), method)(0.02)


def test_a_wait_for_a_result_of_a_pool() -> None:
    assert_handles_a_signal(AsyncResult[None]().get)


@pytest.mark.parametrize("is_fed", [True, False])
def test_a_wait_for_the_end_of_a_pool(is_fed: bool) -> None:
    is_over = threading.Event()
    with rr.Pool(1) as pool:
        if is_fed:
            pool.apply_async(time.sleep, [3600])
        else:
            pool.imap(abs, iter(is_over.wait, True))
        pool.close()
        assert_handles_a_signal(pool.join)
        is_over.set()


def test_a_wait_for_a_part() -> None:
    is_over = threading.Event()

    def run(on_part: Callable[[int, str], None], **_: object) -> Any:
        on_part(0, "first")
        is_over.wait()
        raise EOFError

    with closing(FlowingJob(run)) as job:
        assert_handles_a_signal(lambda: list(job))
        is_over.set()
