"""A loop over many groups does what a call for each key does."""

from __future__ import annotations

from operator import add
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
import ringreduce as rr

from mapreduce.errors import JobError
from mapreduce.tasks.attempts import group_loops

KEYS = [1, 1.0, True, "a", b"a", None, (1, "a"), (1.0, "a"), [2], 2**70, frozenset({1})]


@pytest.mark.slow
def test_rows_their_order_and_the_calls_are_those_without_loops() -> None:
    dice = Random(1)
    pairs = rr.items([(dice.choice(KEYS), str(n)) for n in range(90)], per_task=30)
    calls = pairs.reduce_by_key(lambda one, other: f"({one} {other})")
    datasets = [calls, pairs.distinct(lambda key, _: key), pairs.limit(40)]
    with rr.session(inline=True):
        found = [one.collect() for one in datasets]
        with patch.dict(group_loops._LOOPS, clear=True):
            assert repr(found) == repr([one.collect() for one in datasets])


@pytest.mark.parametrize("per_task", [1, 4])
def test_a_result_is_copied_before_the_function_reuses_it_for_the_next_key(per_task: int) -> None:
    total = [0]

    def add_lists(one: list[int], other: list[int]) -> list[int]:
        total[0] = one[0] + other[0]
        return total

    pairs = rr.items([(n % 2, [n]) for n in range(4)], per_task=per_task)
    with rr.session(inline=True):
        assert pairs.reduce_by_key(add_lists).collect() == [(0, [2]), (1, [4])]


@pytest.mark.parametrize("per_task", [1, 6])
def test_a_stop_iteration_fails_the_job_at_its_key(per_task: int) -> None:
    def stop(one: int, _: int) -> Any:
        return next(iter(())) if one == 1 else one

    pairs = rr.items([(70 + n % 3, n) for n in range(6)], per_task=per_task)
    with rr.session(inline=True), pytest.raises((JobError, RuntimeError), match="key 71"):
        pairs.reduce_by_key(stop).collect()


@pytest.mark.parametrize(
    "values", [[0.1, 0.7, 1e16], [1, 2**62], [1, 0.1, True], [-0.0], ["a", "b"], [(1, 2)]]
)
def test_numbers_that_are_added_as_they_come_give_the_sums_of_a_function(values: list[Any]) -> None:
    dice = Random(1)
    pairs = rr.items([(dice.choice(KEYS), dice.choice(values)) for _ in range(200)], per_task=100)
    with rr.session(inline=True):
        wanted = pairs.reduce_by_key(lambda one, other: one + other).collect()
        assert repr(pairs.reduce_by_key(add).collect()) == repr(wanted)
