"""The fast comparison of a large table misses no change."""

import pytest

from mapreduce.packing.user_code.state.plain_tables import MIN_ROWS, is_plain_table
from mapreduce.packing.user_code.state.probing.marks import ValueSnapshot


@pytest.mark.slow
@pytest.mark.parametrize(
    ("new_row", "is_plain"),
    [
        (lambda table: {"tags": [0.0]}, True),
        (lambda table: table[1], False),
        (lambda table: table, False),
        (lambda table: {"tags": [abs]}, False),
        (lambda table: {abs: [0]}, False),
    ],
    ids=["another type", "a shared row", "a cycle", "code", "code as a key"],
)
def test_a_change_in_one_row_is_seen(new_row, is_plain):
    table = [{"tags": [0]} for _ in range(MIN_ROWS)]
    before = ValueSnapshot(table).baseline()
    assert ValueSnapshot(table).matches(before)
    table[0] = new_row(table)
    assert not ValueSnapshot(table).matches(before)
    assert is_plain_table(table) == is_plain
