"""The items of `imap` and `map` are submitted in groups, and each still ends as it would alone."""

from __future__ import annotations

import multiprocessing
import operator
import os
import random
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import CancelledError
from fractions import Fraction
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.errors import JobDefinitionError, TaskFailed
from mapreduce.extensions.calls.direct.dispatcher import Dispatcher
from mapreduce.extensions.calls.pool import MAX_GROUP_ITEMS, UNFINISHED_CHUNKS_PER_WORKER
from mapreduce.extensions.calls.pool_results import AsyncResult, IMapIterator
from tests.seeds import seeds

LIMIT_S = 60


@pytest.fixture(scope="module")
def pool() -> Iterator[rr.Pool]:
    with rr.Pool(2, on="local") as pool:
        yield pool


@pytest.fixture(scope="module")
def standard() -> Iterator[Any]:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        yield pool


def endings(results: Any) -> list[object]:
    """Return each result, or the class of its error."""
    found: list[object] = []
    while True:
        try:
            found.append(results.next(LIMIT_S))
        except StopIteration:
            return found
        except multiprocessing.TimeoutError:
            raise
        except Exception as error:
            found.append(type(error))


def random_calls(rng: random.Random) -> list[Any]:
    shared = [rng.random()]
    odd = [
        partial(int, "no number"),
        partial(abs, threading.Lock()),
        partial(len, bytes(100_000)),
        partial(len, bytes(300_000)),
        partial(operator.is_, shared, shared),
        partial(operator.iadd, shared, [1]),
        partial(abs, Fraction(-1, 3)),
        list,
    ]
    calls: list[Any] = [partial(hex, index) for index in range(rng.randrange(300))]
    calls += odd * 2
    rng.shuffle(calls)
    return calls


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
def test_every_item_ends_as_in_the_standard_pool(pool: rr.Pool, standard: Any, seed: int) -> None:
    calls = random_calls(random.Random(seed))
    expected = endings(standard.imap(operator.call, calls))
    assert endings(pool.imap(operator.call, calls)) == expected
    unordered = endings(pool.imap_unordered(operator.call, tuple(calls)))
    assert sorted(unordered, key=repr) == sorted(expected, key=repr)


@pytest.mark.slow
@pytest.mark.parametrize("items", [range(50, -9, -3), [(1, 2), (), (3,)], {"a": 1, "b": 2}, range(0)])
@pytest.mark.parametrize("chunksize", [None, 1, 2, 99])
def test_the_slices_of_a_map_keep_each_item_whole(pool: rr.Pool, items: Any, chunksize: int | None) -> None:
    assert pool.map(repr, items, chunksize) == list(map(repr, items))


@pytest.mark.slow
def test_a_group_pickles_its_function_once_and_each_call_gets_a_copy(pool: rr.Pool) -> None:
    class Counted:
        pickles = 0

        def __reduce__(self) -> tuple[Any, ...]:
            self.pickles += 1
            return list, ()

    held: Any = Counted()

    def inspect(item: object) -> object:
        held.append(item is held)
        return held

    assert list(pool.imap(inspect, [0, held, [], held])) == [[False], [True], [False], [True]]
    assert held.pickles == 1


@pytest.mark.slow
def test_an_item_may_bring_a_new_definition(pool: rr.Pool) -> None:
    assert list(pool.imap(operator.call, [int, lambda: 1, int, lambda: 2])) == [0, 1, 0, 2]
    assert pool.map(operator.call, [int, lambda: 3, int, lambda: 4, int]) == [0, 3, 0, 4, 0]


@pytest.mark.slow
def test_an_item_does_not_rely_on_the_definitions_of_one_that_was_not_sent(
    pool: rr.Pool, tmp_path: Path
) -> None:
    def make_folder() -> None:
        (tmp_path / "made").mkdir()

    unsendable = eval("lambda: lock", {"lock": threading.Lock(), "__name__": "__main__"})
    # The second item brings a new definition, so the third starts a group, whose table it extends.
    with pytest.raises(JobDefinitionError):
        pool.map(operator.call, [int, lambda: 1, partial(print, make_folder, unsendable), make_folder])
    assert os.listdir(tmp_path) == ["made"]


@pytest.mark.slow
def test_a_map_of_several_groups_keeps_its_order(pool: rr.Pool) -> None:
    items: list[object] = list(range(2 * MAX_GROUP_ITEMS + 3))
    items[700] = bytes(300_000)
    assert pool.map(repr, items, chunksize=1) == list(map(repr, items))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bad", "error"), [(partial(int, "no number"), ValueError), (partial(abs, threading.Lock()), TypeError)]
)
def test_a_map_runs_all_other_items_and_raises_its_first_error(
    pool: rr.Pool, tmp_path: Path, bad: object, error: type[Exception]
) -> None:
    good = [partial(os.mkdir, tmp_path / name) for name in "abc"]
    with pytest.raises(error):
        pool.map(operator.call, [good[0], bad, good[1], partial(divmod, 1, 0), good[2]])
    assert sorted(os.listdir(tmp_path)) == ["a", "b", "c"]


@pytest.mark.slow
def test_ctrl_c_drops_the_waiting_items_of_a_map_and_spares_other_calls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(_: object) -> None:
        raise KeyboardInterrupt

    gate = tmp_path / "gate"
    os.mkfifo(gate)
    with rr.Pool(1, on="local") as pool:
        other = pool.apply_async(gate.read_text)
        with monkeypatch.context() as patch:
            patch.setattr(AsyncResult, "get", interrupt)
            with pytest.raises(KeyboardInterrupt):
                pool.map(os.mkdir, [tmp_path / name for name in "abcd"])
        gate.write_text("open")
        assert other.get(LIMIT_S) == "open"
        assert pool.apply(os.listdir, [tmp_path]) == ["gate"]
        assert not pool._cache


@pytest.mark.slow
def test_ctrl_c_ends_the_calls_of_a_map_that_is_still_submitting(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    os.mkfifo(gate)

    def items() -> Iterator[Path]:
        yield from (gate, gate)
        raise KeyboardInterrupt

    with rr.Executor(1, on="local") as executor:
        try:
            with pytest.raises(KeyboardInterrupt):
                executor.map(Path.read_text, items())
            assert executor.submit(abs, -1).result(LIMIT_S) == 1
        finally:
            executor.terminate_workers()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "options"), [(rr.Executor, {}), (rr.Executor, {"buffersize": 1}), (rr.Pool, {"chunksize": 2})]
)
def test_ctrl_c_ends_a_call_of_a_map_whose_future_it_has_kept_from_returning(
    kind: Any, options: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    add = Dispatcher.add
    added = count(1)

    def add_until_ctrl_c(*arguments: Any, **named: Any) -> None:
        add(*arguments, **named)
        if next(added) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(Dispatcher, "add", add_until_ctrl_c)
    with kind(1, on="local") as workers:
        executor = getattr(workers, "_executor", workers)
        try:
            with pytest.raises(KeyboardInterrupt):
                list(workers.map(Path.read_text, [gate] * 6, **options))
            assert executor.submit(abs, -1).result(LIMIT_S) == 1
        finally:
            executor.terminate_workers()


@pytest.mark.slow
def test_ctrl_c_spares_a_call_that_the_items_of_a_map_have_submitted(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    own = []

    def items() -> Iterator[int]:
        yield -1
        own.append(executor.submit(gate.read_text))
        raise KeyboardInterrupt

    with rr.Executor(1, on="local") as executor:
        with pytest.raises(KeyboardInterrupt):
            executor.map(abs, items())
        assert not own[0].done()
        gate.write_text("spared")
        assert own[0].result(LIMIT_S) == "spared"


@pytest.mark.slow
def test_a_terminated_pool_pickles_no_further_item() -> None:
    pickled = []

    class Item:
        def __reduce__(self) -> tuple[Any, ...]:
            pickled.append(self)
            if len(pickled) == 2:
                pool.terminate()
            return int, ()

    with rr.Pool(1, on="local") as pool, pytest.raises(CancelledError):
        pool.map(abs, [Item() for _ in range(20)], chunksize=1)
    assert len(pickled) == len(set(pickled))


@pytest.mark.slow
def test_ctrl_c_leaves_a_finished_map_as_it_is(pool: rr.Pool) -> None:
    inner = []

    def items() -> Iterator[int]:
        inner.append(pool.map_async(abs, [-1, -2]))
        inner[0].wait(LIMIT_S)
        yield 1
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        pool.map(abs, items())
    assert inner[0].get(0) == [1, 2]


@pytest.mark.slow
def test_a_generator_may_reuse_its_item(pool: rr.Pool) -> None:
    def growing() -> Iterator[list[int]]:
        item = []
        for number in range(5):
            item.append(number)
            yield item

    assert list(pool.imap(len, growing())) == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_an_item_that_crashes_ends_alone_and_is_named(pool: rr.Pool) -> None:
    results = pool.imap(lambda number: os._exit(3) if number == 70 else number, range(100))
    assert list(islice(results, 70)) == list(range(70))
    with pytest.raises(TaskFailed, match=r"\(70\)"):
        results.next(LIMIT_S)
    assert list(results) == list(range(71, 100))


@pytest.mark.slow
def test_an_unread_crash_within_a_group_is_raised_at_the_end() -> None:
    pool = rr.Pool(1, on="local")
    pool.imap(lambda code: code and os._exit(code), [0, 3, 0])
    pool.close()
    with pytest.raises(TaskFailed):
        pool.join()


@pytest.mark.slow
def test_an_item_that_hangs_holds_up_no_other_and_ends_with_the_pool() -> None:
    with rr.Pool(2, on="local") as pool:
        results = pool.imap_unordered(lambda number: number != 700 or signal.pause(), range(2000))
        assert all(results.next(LIMIT_S) for _ in range(1999))
    assert endings(results) == [CancelledError]


@pytest.mark.slow
def test_only_small_items_are_submitted_further_ahead(pool: rr.Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    limits = set()
    wait_for_room = IMapIterator._wait_for_room

    def note(results: IMapIterator[Any], submitted: int, limit: int, wanted: int) -> int:
        limits.add(limit)
        return wait_for_room(results, submitted, limit, wanted)

    monkeypatch.setattr(IMapIterator, "_wait_for_room", note)
    list(pool.imap(len, [bytes(5000)] * 200))
    assert limits == {2 * UNFINISHED_CHUNKS_PER_WORKER}
    list(pool.imap(len, [b""] * 200))
    assert max(limits) > 2 * UNFINISHED_CHUNKS_PER_WORKER


@pytest.mark.slow
def test_a_list_may_grow_while_many_items_wait(pool: rr.Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    items = list(range(400))
    wait_for_arrivals = IMapIterator._wait_for_arrivals

    def grow(results: IMapIterator[Any], count: int, timeout_s: float | None = None) -> None:
        if count == 400 - 2 * UNFINISHED_CHUNKS_PER_WORKER:
            items.append(400)
        wait_for_arrivals(results, count, timeout_s)

    monkeypatch.setattr(IMapIterator, "_wait_for_arrivals", grow)
    assert list(pool.imap(abs, items)) == list(range(401))


@pytest.mark.slow
def test_a_range_may_be_too_long_for_len() -> None:
    with rr.Pool(1, on="local") as pool:
        assert list(islice(pool.imap(abs, range(2**64)), 3)) == [0, 1, 2]


@pytest.mark.slow
def test_a_map_does_not_ask_for_its_inputs_length(pool: rr.Pool) -> None:
    class Unsized:
        def __iter__(self) -> Iterator[int]:
            return iter([-1, -2])

        def __len__(self) -> int:
            raise NotImplementedError

    assert pool.map(abs, Unsized()) == [1, 2]


class Refilled:
    """Yields a constant, and then one list with ever new content."""

    def __init__(self, claimed_length: int) -> None:
        self._claimed_length = claimed_length

    def __len__(self) -> int:
        return self._claimed_length

    def __iter__(self) -> Iterator[Any]:
        yield ("constant",)
        buffer = [0]
        for buffer[0] in range(3):
            yield (buffer,)


@pytest.mark.slow
@pytest.mark.parametrize("claimed_length", [1, 4, 9])
def test_a_map_of_single_items_copies_each_before_it_reads_the_next(
    pool: rr.Pool, claimed_length: int
) -> None:
    assert pool.map(repr, Refilled(claimed_length), 1) == ["('constant',)", "([0],)", "([1],)", "([2],)"]
    assert pool.starmap(str, Refilled(claimed_length), 1) == ["constant", "[0]", "[1]", "[2]"]
