"""Dates in folder names, and fields in other quotes, get advice that works."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

pytestmark = pytest.mark.usefixtures("inline")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "option"), [("parquet", "folder_types"), ("csv", "types"), ("json", "types")]
)
def test_the_dates_of_folders_compare_by_value_unless_they_are_ambiguous(form: str, option: str) -> None:
    for path, days in (("clear", ("3/5/2026", "12/25/2026")), ("open", ("3/5/2026", "12/1/2026"))):
        rows = rr.items([{"day": day, "n": 1} for day in (*days, None)])
        getattr(rows, f"write_{form}")(path, partition_by="day")
    read = getattr(rr, f"read_{form}")
    assert read("clear").max("day") == "12/25/2026"
    assert read("open", **{option: {"day": str}}).max("day") == "3/5/2026"
    for table in (read("open"), read("open").select("day"), read("open").map(dict)):
        with pytest.raises(rr.JobDefinitionError, match=f"strptime; .* pass {option}={{'day': str}}"):
            table.max("day")


@pytest.mark.parametrize(("space", "more"), [("", {}), (" ", {"skipinitialspace": True})])
def test_a_delimiter_in_single_quotes_names_quotechar(space: str, more: dict[str, Any]) -> None:
    Path("a.csv").write_text(f"topic;text\nNews;c\nSport;{space}'a; b'\n")
    with pytest.raises(rr.JobError, match='quotechar="\'"') as caught:
        rr.read_csv("a.csv", delimiter=";").collect()
    assert ("skip" in str(caught.value)) == bool(more)
    assert rr.read_csv("a.csv", delimiter=";", quotechar="'", **more).collect()[1]["text"] == "a; b"
