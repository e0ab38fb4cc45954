"""The workers of other engines stage the folders that `replace_partitions` publishes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from tests.mapreduce.interfaces.datasets.nights import add_late, begin_table, days_in
from tests.mapreduce.interfaces.datasets.test_replace_partitions import LATE, MERGED, OLD
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.slow


def check_late_rows(on: Any, table: str) -> None:
    with rr.session(on=on):
        begin_table(table, OLD, "new")
        add_late(table, LATE)
        assert days_in(table) == MERGED


def test_late_rows_reach_a_directory(on: Any, tmp_path: Path) -> None:
    check_late_rows(on, str(tmp_path / "visits"))


@pytest.mark.usefixtures("bucket")
def test_late_rows_reach_a_url(threads: Any) -> None:
    check_late_rows(threads, "s3://bkt/visits")
