"""Steps beside the loop keep their order and their bounds."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import closing
from functools import partial

import pytest

from p2p.storage.io_threads import LEAST_BYTES, MAX_HELD_BYTES, IoThreads


@pytest.fixture
def threads() -> Iterator[IoThreads]:
    with closing(IoThreads(lambda: None)) as made:
        yield made


def test_small_work_stays_in_the_loop_and_large_work_wakes_it() -> None:
    woken = threading.Event()
    with closing(IoThreads(woken.set)) as threads:
        assert threads.run(threading.get_ident, LEAST_BYTES - 1).result() == threading.get_ident()
        assert not woken.is_set()
        large = threads.run(threading.get_ident, LEAST_BYTES)
        woken.wait()
        assert large.result() != threading.get_ident()


def test_a_step_waits_for_the_one_that_it_follows_and_for_no_other(threads: IoThreads) -> None:
    opened = threading.Event()
    done: list[int] = []
    last = threads.run(lambda: done.append(opened.wait()), LEAST_BYTES)
    for number, size in ((2, 0), (3, LEAST_BYTES), (4, 0)):
        last = threads.run(partial(done.append, number), size, after=last)
    threads.run(opened.set, LEAST_BYTES)
    threads.close()
    assert done == [1, 2, 3, 4]


def test_the_loop_waits_when_steps_hold_too_much(threads: IoThreads) -> None:
    steps = []
    for _ in range(200):
        steps.append(threads.run(int, MAX_HELD_BYTES // 2, is_held=True))
        assert sum(not step.is_over for step in steps) <= 2


def test_an_error_reaches_the_loop_and_no_thread_is_left(threads: IoThreads) -> None:
    before = set(threading.enumerate())
    step = threads.run(lambda: 1 // 0, LEAST_BYTES)
    threads.close()
    with pytest.raises(ZeroDivisionError):
        step.result()
    assert set(threading.enumerate()) <= before


def test_a_peer_that_gets_no_thread_does_the_work_itself(
    threads: IoThreads, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert threads.run(int, 2 * MAX_HELD_BYTES, is_held=True).is_over
