"""`Pool` keeps the promises of `multiprocessing.Pool`, and `Executor` those of `ProcessPoolExecutor`."""

from __future__ import annotations

import decimal
import itertools
import multiprocessing
import queue
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import CancelledError
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.extensions.calls.pool_results import AsyncResult, Ending, IMapIterator, MapCollector

LIMIT_S = 60


@pytest.fixture(scope="module")
def pool() -> Iterator[rr.Pool]:
    with rr.Pool(processes=1, on="local") as pool:
        yield pool


@pytest.mark.slow
@pytest.mark.parametrize("chunksize", [1, 3, 100])
def test_results_do_not_depend_on_chunks(pool: rr.Pool, chunksize: int) -> None:
    assert pool.map(list, "abcd", chunksize) == [["a"], ["b"], ["c"], ["d"]]
    assert pool.starmap(pow, [(2, 3), [3, 2]], chunksize) == [8, 9]
    assert list(pool.imap(abs, range(-4, 0), chunksize)) == [4, 3, 2, 1]
    assert sorted(pool.imap_unordered(abs, range(-4, 0), chunksize)) == [1, 2, 3, 4]
    assert pool.map(abs, [], chunksize) == list(pool.imap(abs, [], chunksize)) == []


@pytest.mark.slow
@pytest.mark.parametrize("chunksize", [1, 2])
def test_items_share_objects_with_their_function_in_every_chunk(pool: rr.Pool, chunksize: int) -> None:
    shared = [0]
    other = [1]

    def inspect(*lists: list[int]) -> object:
        return lists[0] is shared, lists[0] is lists[-1], shared[0]

    items = [(other, other), (shared, other), (other, other), (shared,), (other, shared)]
    for version in range(2):
        shared[0] = version
        assert pool.starmap(inspect, items, chunksize) == list(itertools.starmap(inspect, items))


@pytest.mark.slow
def test_a_map_pickles_its_function_once(pool: rr.Pool) -> None:
    class Counted:
        pickles = 0

        def __reduce__(self) -> tuple[Any, ...]:
            self.pickles += 1
            return int, (7,)

    seven = Counted()
    assert pool.map(lambda _: seven, range(4), 1) == [7] * 4
    assert seven.pickles == 1


def test_a_map_waits_for_all_chunks_and_has_the_error_of_the_earliest() -> None:
    endings: list[Ending] = []
    earliest = Ending(error=KeyError())
    collector = MapCollector(AsyncResult(), 3, endings.append)
    collector.add(2, Ending(error=ValueError()))
    collector.add(1, earliest)
    assert not endings
    collector.add(0, Ending([0]))
    assert endings == [earliest]


@pytest.mark.parametrize(("is_ordered", "expected"), [(True, "abc"), (False, "cab")])
def test_only_imap_restores_the_order(is_ordered: bool, expected: str) -> None:
    results: IMapIterator[str] = IMapIterator(is_ordered=is_ordered)
    with pytest.raises(multiprocessing.TimeoutError):
        results.next(0)
    results._add(1, Ending(["c"]))
    results._add(0, Ending(["a", "b"]))
    results._end_after(2)
    assert "".join(results) == expected


@pytest.mark.slow
def test_stop_iteration_in_a_call_does_not_cut_the_results_short(pool: rr.Pool) -> None:
    with pytest.raises(StopIteration):
        pool.map(next, [iter([1]), iter([])], 2)
    with pytest.raises(RuntimeError, match="StopIteration"):
        list(pool.imap(next, [iter([])]))


@pytest.mark.slow
def test_the_input_of_imap_may_wait_for_its_results_and_may_raise(pool: rr.Pool) -> None:
    texts: queue.Queue[str] = queue.Queue()
    results = pool.imap(abs, map(int, iter(texts.get, None)))
    texts.put("-1")
    assert results.next(LIMIT_S) == 1
    texts.put("x")
    with pytest.raises(ValueError, match="'x'"):
        results.next(LIMIT_S)
    assert not list(results)


@pytest.mark.slow
def test_imap_has_the_settings_of_its_caller(pool: rr.Pool) -> None:
    with decimal.localcontext(prec=3):
        assert list(pool.imap(lambda count: str(decimal.Decimal(1) / count), [3])) == ["0.333"]


@pytest.mark.slow
def test_callbacks_run_in_one_other_thread_before_the_result_is_ready(pool: rr.Pool) -> None:
    threads = []

    def note(_: object) -> None:
        threads.append(threading.current_thread())

    pool.apply_async(abs, [1], callback=note).wait()
    pool.apply_async(abs, [threading.Lock()], error_callback=note).wait()  # it fails before it is sent
    assert threads[0] is threads[1] is not threading.current_thread()


@pytest.mark.slow
def test_a_failing_callback_fails_only_its_result(pool: rr.Pool, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(ZeroDivisionError):
        pool.apply_async(int, callback=lambda zero: 1 / zero).get(LIMIT_S)
    assert "ZeroDivisionError" in caplog.text
    assert pool.apply(int, ["11"], {"base": 2}) == 3


@pytest.mark.slow
def test_a_closed_pool_finishes_an_unread_imap() -> None:
    numbers: queue.Queue[int | None] = queue.Queue()
    pool = rr.Pool(1, on="local")
    results = pool.imap(abs, iter(numbers.get, None))
    pool.close()
    with pytest.raises(ValueError, match="not running"):
        pool.apply(int)
    for number in (*range(200), None):
        numbers.put(number)
    pool.join()
    assert list(results) == list(range(200))


@pytest.mark.slow
def test_a_callback_may_terminate_the_pool_and_then_nothing_waits_for_ever() -> None:
    errors: list[BaseException] = []
    pool = rr.Pool(1, on="local")
    stuck = pool.apply_async(signal.pause, error_callback=errors.append)
    endless = pool.imap(abs, itertools.count())
    pool.apply_async(abs, [threading.Lock()], error_callback=lambda _: pool.terminate()).wait()
    pool.join()
    for wait in (stuck.get, endless.next):
        with pytest.raises(CancelledError):
            wait(LIMIT_S)
    assert not errors


@pytest.mark.slow
def test_the_end_of_the_program_terminates_a_pool_that_it_has_dropped() -> None:
    script = "import gc, ringreduce, time; ringreduce.Pool(1).apply_async(time.sleep, [600]); gc.collect()"
    subprocess.run([sys.executable, "-c", script], check=True, timeout=LIMIT_S)


@pytest.mark.slow
def test_a_buffered_map_reads_little_ahead_and_keeps_its_executor() -> None:
    numbers = itertools.count()
    executor = rr.Executor(1, multiprocessing.get_context("spawn"), int, ("1",), on="local")
    assert executor._max_workers == 1
    results = executor.map(abs, numbers, buffersize=2)
    del executor
    assert next(numbers) == 2
    assert list(itertools.islice(results, 4)) == [0, 1, 3, 4]


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments", [{"mp_context": "swarm"}, {"max_tasks_per_child": 0}, {"max_tasks_per_child": 1.5}]
)
def test_wrong_standard_arguments_are_refused(arguments: dict[str, Any]) -> None:
    with pytest.raises((TypeError, ValueError), match=r"context|max_tasks_per_child"):
        rr.Executor(**arguments)
