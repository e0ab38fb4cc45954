"""`sort_values=True` gives one order, with sort keys or without them."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta, timezone
from math import inf, nan
from random import Random
from typing import Any
from unittest.mock import patch
from zoneinfo import ZoneInfo

import pytest

from mapreduce.records.values import order_as_keys
from mapreduce.records.values.order_as_keys import OrderAsKeys
from mapreduce.records.values.value_order import FailedAtKey, sort_values

CLOCKS = [datetime(2020, 3, 29, 2, 30), datetime(2020, 3, 29, 3, 10)]  # Berlin skips the first
COLUMNS: list[list[Any]] = [
    [3, -1, 2**70],
    [2.5, 0.0, -inf],
    [0.0, -0.0],
    [3, 2.5, True],
    ["b", "", "é"],
    [None],
    [None, b"a"],
    [(), (1,), (0.5, "a")],
    [date(2020, 1, 2), date(1999, 3, 4)],
    CLOCKS,
    [clock.replace(tzinfo=zone) for clock in CLOCKS for zone in (UTC, timezone(timedelta(hours=2)))],
    [clock.replace(tzinfo=ZoneInfo("Europe/Berlin")) for clock in CLOCKS],
    [CLOCKS[0], CLOCKS[1].replace(tzinfo=UTC)],
]


def test_generated_values_get_the_order_of_their_sort_keys() -> None:
    dice = Random(1)
    for _ in range(600):
        columns = dice.choices(COLUMNS, k=dice.randint(1, 3))
        shape: Any = dice.choice([tuple, list, next, lambda cells: (0, tuple(cells))])
        values = [shape(map(dice.choice, columns)) for _ in range(6)]
        wanted = sorted(values, key=OrderAsKeys())
        sort_values(["key"], [values], OrderAsKeys())
        assert repr(values) == repr(wanted)


def test_plain_values_need_no_sort_key_each() -> None:
    with patch.object(order_as_keys, "order_key") as order_key:
        sort_values(["key"], [[(-n, n / 2, "a") for n in range(50)]], OrderAsKeys())
    assert order_key.call_count == 0


@pytest.mark.parametrize("values", [[1.0, nan], [(1, [2]), (0, [3])]])
def test_what_could_be_no_key_is_refused_under_its_key(values: list[Any]) -> None:
    with pytest.raises(FailedAtKey, match=r"'bad'.*cannot be sorted"):
        sort_values(["bad"], [values], OrderAsKeys())


def test_numbers_of_any_type_sort_by_value() -> None:
    values = [3, 2.5, None, 10, True, 0.5]
    sort_values(["key"], [values], OrderAsKeys())
    assert values == [None, 0.5, True, 2.5, 3, 10]
