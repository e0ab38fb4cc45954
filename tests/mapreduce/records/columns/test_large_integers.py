"""A reduce task chooses between integers and blank floats only when it has read everything."""

from __future__ import annotations

from contextlib import closing
from itertools import permutations

import pyarrow as pa
import pytest

from mapreduce.records.columns.large_integers import note_of
from mapreduce.records.columns.reduction import Reduction
from mapreduce.records.columns.schemas import concatenated, conformed, marked_schema
from mapreduce.records.columns.shuffle import Sorter
from mapreduce.tasks.task_files import TaskFiles

SMALL = pa.table({"k": [1], "id": [5], "price": [7]})
NOTE = note_of(["id"], SMALL.column_names)


@pytest.mark.parametrize("size_bytes", [1, 3000, 1 << 20])
def test_neither_order_nor_memory_changes_which_floats_give_way(tmp_path, size_bytes):
    blank = pa.table({"k": [2], "id": pa.nulls(1, "float64"), "price": pa.nulls(1, "float64")})
    expected = pa.table({"k": [1, 2], "id": [5, None], "price": [7.0, None]})
    for tables in permutations([conformed(blank, marked_schema(blank)), SMALL, NOTE]):
        with closing(TaskFiles(str(tmp_path), "test")) as files:
            chunks = Sorter(("k",), (), files, size_bytes, Reduction(("k",)).sort).sorted(tables)
            assert pa.concat_tables(chunk.rows() for chunk in chunks).equals(expected, check_metadata=True)


def test_a_note_changes_nothing_for_a_task_that_takes_it_for_rows():
    assert concatenated([SMALL, NOTE], ("k",), are_marked=True).equals(SMALL, check_metadata=True)
