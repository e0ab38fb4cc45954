"""A function that is retried by itself, within a chain of functions."""

import pytest
import ringreduce as rr

from tests.mapreduce.tasks.division.test_retries import busy as busy  # noqa: PLC0414 - a fixture
from tests.mapreduce.tasks.division.test_retries import failing


def test_it_sees_the_number_of_its_try(busy):
    call = failing({50: 1})
    with rr.session(inline=True, divisible=True):
        rows = rr.read(busy.gzipped()).map(lambda line: busy.call(line, 0.1) or call(line))
        rows.map_batches(list, size=20).collect()
    assert busy.calls[50:53] == [("50", 1), ("50", 2), ("51", 1)]


@pytest.mark.parametrize("is_cached", [False, True])
@pytest.mark.parametrize("changes_first", [False, True])
@pytest.mark.parametrize(
    ("wrap", "marks_of"),
    [
        (lambda line: {"line": line, "marks": []}, lambda row: row["marks"]),
        (lambda line: [line], lambda row: row),
        (lambda line: (line, 0, ([],)), lambda row: row[2][0]),
    ],
    ids=["dict", "list", "tuple"],
)
def test_a_filter_passes_on_what_its_last_try_has_made_of_the_row(
    busy, tmp_path, wrap, marks_of, changes_first, is_cached
):
    def mark(row):
        line = row["line"] if isinstance(row, dict) else row[0]
        busy.call(line, 0.1)
        fails = line == "50" and rr.task.attempt == 1
        if changes_first or not fails:
            marks_of(row).append("seen")
        if fails:
            raise ConnectionError
        return True

    options = {"cache": "marks"} if is_cached else {}
    with rr.session(inline=True, divisible=True, keep_in=tmp_path / "kept"):
        rows = rr.read(busy.gzipped()).map(wrap).filter(mark, **options).collect()
    assert ("50", 2) in busy.calls
    assert {marks_of(row).count("seen") for row in rows} == {1}
