"""A slice gets its own rows of a table, and pays for no others."""

import pytest

from mapreduce import Csv
from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.readers.batches import numbered_batch
from mapreduce.records.readers.selection import SelectedBatch
from mapreduce.slices import Slice
from mapreduce.tasks.attempts.slice_records import numbered_rows, sliced_batches


def rows_of(texts, start, stop):
    reader = Csv(types={"n": int})
    batches = [
        SelectedBatch(numbered_batch("in", 3, [{"n": one} for one in texts[at : at + 3]], "row", at), reader)
        for at in range(0, len(texts), 3)
    ]
    chosen = Slice(split=0, start=start, stop=stop)
    return [row for batch in sliced_batches(batches, chosen) for row in batch.each()]


@pytest.mark.parametrize(("start", "stop"), [(0, 1), (2, 7), (4, None)])
def test_a_slice_converts_only_its_own_rows(start, stop, monkeypatch):
    converted = []
    selected = SelectedBatch._selected
    monkeypatch.setattr(
        SelectedBatch,
        "_selected",
        lambda self, row, at: converted.append(int(row["n"])) or selected(self, row, at),
    )
    assert [row["n"] for row in rows_of("012345678", start, stop)] == converted == [*range(9)][start:stop]


def test_a_row_that_cannot_be_converted_is_named_by_its_own_slice():
    assert rows_of("012x45", 4, 6) == [{"n": 4}, {"n": 5}]
    [error] = rows_of("012x45", 3, 4)
    assert isinstance(error, InputError)
    assert "row 4" in str(error)


@pytest.mark.parametrize("start", range(7))
def test_a_slice_of_parquet_rows_may_begin_at_any_row_of_a_batch(start, tmp_path):
    pa = pytest.importorskip("pyarrow")
    from mapreduce.records.columns.table_reading import TableBatch

    (path := tmp_path / "in.parquet").touch()
    tables = {at: pa.table({"n": range(at, at + 3)}) for at in (0, 3)}
    batches = [TableBatch.at_row("in", 3, table, at.__add__) for at, table in tables.items()]
    found = numbered_rows(Split(str(path), "in", 0, 0, 0), batches, Slice(split=0, start=start, stop=None))
    assert [row["n"] for batch in found for row in batch.table.to_pylist()] == [*range(start, 6)]
