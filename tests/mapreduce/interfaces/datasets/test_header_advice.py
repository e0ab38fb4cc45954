"""Errors about a file without a header name the remedy that keeps its first row, before any that drops it."""

from pathlib import Path

import pytest
import ringreduce as rr


@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize("text", ["1,0,0\n2,3,0\n", "1,,\n2,3,4\n", "a;b\nc;d\n", "1,2\n3,4,5\n"])
def test_the_first_advice_drops_no_row(text: str) -> None:
    Path("rows.csv").write_text(text)
    with pytest.raises(rr.JobError, match="if the file has no header") as caught:
        rr.read_csv("rows.csv", delimiter=",").collect()
    before, advice, _ = str(caught.value).partition("header=(…)")
    assert advice
    assert "skip" not in before
    assert "number_repeated" not in before
    assert rr.read_csv("rows.csv", delimiter=",", header=("x", "y", "z"), fill_short_rows=True).count() == 2
