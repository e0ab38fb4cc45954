"""`aggregate` and `top` give the same pairs, states and results with and without the compiled core."""

from __future__ import annotations

from collections.abc import Iterator
from fractions import Fraction
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
import ringreduce as rr

from mapreduce.records import compiled
from mapreduce.steps import plain_summaries
from mapreduce.steps.operations import FUNCTIONS, Aggregate
from mapreduce.steps.plain import PlainForm
from tools.checks.core import fuzzing, summaries
from tools.checks.core.data import Data

pytestmark = pytest.mark.skipif(compiled.core is None, reason=compiled.status)


def summed(numbers: list[Any]) -> list[Any]:
    rows = [{"v": number} for number in numbers]
    return summaries.summarised(Aggregate(key=(), results=(("sum", "sum", "v"),)), [rows[::2], rows[1::2]])


@pytest.mark.slow
def test_generated_rows_give_the_same_summaries_without_the_core() -> None:
    for seed in range(40):
        fuzzing.compare(summaries.summarising, Data(Random(seed)).pairs())


@pytest.mark.slow
def test_a_sum_of_floats_is_the_nearest_float_to_the_exact_sum() -> None:
    for seed in range(200):
        floats = summaries.hard_floats(Random(seed))
        assert summed(floats)[-1] == [(float(sum(map(Fraction, floats))),)]
        fuzzing.compare(summed, floats)


@pytest.mark.parametrize(
    ("numbers", "expected"),
    [
        ([2**62] * 3, 3 * 2**62),
        ([-(2**63), -1], -(2**63) - 1),
        ([2**53 + 1, 0.25], 2.0**53 + 2),
        ([1.0, 2**-53, 2**-200], 1 + 2**-52),
        ([1.7e308, -1.7e308, 1.7e308], 1.7e308),
        ([-0.0, -0.0, -0.0], 0.0),
    ],
)
def test_sums_stay_exact_at_the_limits_of_machine_numbers(numbers: list[Any], expected: Any) -> None:
    assert repr(summed(numbers)[-1]) == repr([(expected,)])


def one_changing_row(count: int) -> Iterator[dict[str, Any]]:
    row: dict[str, Any] = {"list": [0]}
    for number in range(count):
        row.update(k=number % 2, v=number / 2)
        row["list"][0] = number
        yield row


def test_python_sees_only_the_first_plain_row_of_a_task_and_no_group() -> None:
    with (
        rr.session(inline=True),
        patch.object(PlainForm, "map", autospec=True, side_effect=PlainForm.map) as mapped,
        patch.object(plain_summaries, "_merged", side_effect=AssertionError),
        patch.object(plain_summaries, "_best", side_effect=AssertionError),
    ):
        rows = rr.items([100]).flat_map(one_changing_row)
        evens, _ = rows.aggregate({name: (name, "v") for name in FUNCTIONS}, by="k").collect()
        best = rows.top(2, "v").collect()
    assert evens == {"k": 0, "count": 50, "sum": 1225.0, "min": 0.0, "max": 49.0, "mean": 24.5}
    assert best == [{"list": [99], "k": 1, "v": 49.5}, {"list": [98], "k": 0, "v": 49.0}]
    assert [len(call.args[-1]) for call in mapped.call_args_list] == [1, 1]
