"""A cache of an earlier release is guarded against the rows that our own outputs now give."""

from pathlib import Path

import pytest
import ringreduce as rr

from tests.mapreduce.interfaces.datasets.test_row_changes import earlier_release, refused, run
from tests.mapreduce.interfaces.datasets.test_row_changes import told as told  # noqa: PLC0414 - a fixture


def write_days(*days):
    rr.items([{"day": day, "n": 1} for day in days]).write_json("t", partition_by="day", overwrite=True)


@pytest.mark.slow
def test_new_columns_of_folders():
    write_days(1)
    with earlier_release():
        run(rr.read_json("t", folder_columns=False))
    assert "folder_columns=False" in refused(rr.read_json("t"))
    assert run(rr.read_json("t", folder_columns=False)) == 0


@pytest.mark.slow
def test_apostrophes_that_are_gone():
    Path("old.csv").write_text("user,n\n'@shop,1\n")
    with earlier_release():
        run(rr.read_csv("old.csv"))
    rr.items([{"user": "@shop", "n": 1}]).write_csv("new")
    assert "keep_apostrophes=True" in refused(rr.read_csv("new"))
    assert run(rr.read_csv("new", keep_apostrophes=True)) == 0


@pytest.mark.slow
def test_types_that_were_guessed():
    write_days(1)
    with earlier_release():
        run(rr.read_json("t", folder_columns=True))
    write_days("01")
    assert "types={'day': int}" in refused(rr.read_json("t", folder_columns=True))
    assert run(rr.read_json("t", types={"day": int})) == 0


@pytest.mark.slow
def test_a_table_that_always_had_its_types_goes_on():
    write_days("01")
    with earlier_release():
        run(rr.read_json("t", folder_columns=True))
    write_days("01", "02")
    assert run(rr.read_json("t", folder_columns=True)) == 1
