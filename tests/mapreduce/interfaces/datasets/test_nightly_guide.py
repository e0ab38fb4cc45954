"""The manual's nightly job keeps the right rows through a week."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date
from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce.errors import OutputError
from tests.transcripts import Terminal, blocks_of, terminal_in

pq = pytest.importorskip("pyarrow.parquet")

PAGE = Path(__file__).parents[4] / "docs/datasets/nightly.md"
LATE = "id,day,ms\n3,2026-03-02,1.5\n4,2026-03-01,8\n1,2026-03-01,9\n"
WEEK = [
    "id,day,ms\n",
    "id,day,ms\n1,2026-03-01,5\n2,2026-03-01,6\n",
    LATE,
    LATE,
    "id,day,ms\n",
    "id,day,ms,page\n5,2026-03-05,7,/shop\n",
    "id,day,ms,page\n6,2026-03-06,2,\n7,2026-03-02,3,\n",
]


def run_night(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    (script,) = re.findall(r"```python\n(# nightly.py.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    monkeypatch.setattr("sys.argv", ["nightly.py", "tonight.csv"])
    Path("tonight.csv").write_text(text)
    exec(script, {})


@pytest.mark.slow
@pytest.mark.usefixtures("inline")
def test_a_week_with_late_rows_quiet_nights_a_repeat_and_a_new_column(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    expected = {}
    for text in WEEK:
        run_night(text, monkeypatch)
        for line in text.splitlines()[1:]:
            number, day, ms, *page = line.split(",")
            expected[number] = int(number), day, float(ms), "".join(page) or None
        if expected:
            rows = rr.read_parquet("visits").collect()
            found = [(row["id"], row["day"], row["ms"], row.get("page")) for row in rows]
            assert sorted(found) == sorted(expected.values())
    assert not capsys.readouterr().err

    exec(re.findall(r"```python\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)[-1], {"rr": rr})
    assert pq.read_table("visits").to_pylist() == rows
    assert len(pytest.importorskip("polars").read_parquet("visits")) == len(rows)
    assert len(pytest.importorskip("duckdb").sql("SELECT page FROM 'visits/*/*.parquet'")) == len(rows)


@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize(("path", "partition_by"), [("visits", "day"), ("visits/day=2026-03-01", None)])
def test_late_rows_join_a_table_that_was_written_as_a_whole_or_day_by_day(
    path: str, partition_by: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = {"id": 2, "day": "2026-03-01", "ms": 6.0}
    rr.items([old]).write_parquet(path, partition_by=partition_by)
    run_night(LATE, monkeypatch)
    rows = rr.read_parquet("visits").collect()
    assert sorted(row["id"] for row in rows) == [1, 2, 3, 4]
    assert old in rows


@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize(("old", "new"), [(date(2026, 3, 1), date(2026, 3, 2)), (1, 2)])
def test_a_day_as_text_is_refused_if_older_files_store_another_type(old: object, new: object) -> None:
    rr.items([{"id": 1, "day": old}]).write_parquet(f"visits/day={old}")
    rows = rr.items([{"id": 2, "day": str(new)}])
    with pytest.raises(OutputError, match=f"write with folder_types=.'day': {type(old).__name__}"):
        rows.write_parquet("visits", partition_by="day", replace_partitions=True, folder_types={"day": str})
    rows.write_parquet("visits", partition_by="day", replace_partitions=True, folder_types={"day": type(old)})
    assert [row["day"] for row in rr.read_parquet("visits").collect()] == [old, new]


@pytest.mark.slow
@pytest.mark.usefixtures("inline")
def test_a_customer_is_deleted_and_a_day_is_moved() -> None:
    visits = [("2026-03-01", "c1"), ("2026-03-01", "c17"), ("2026-03-02", "c17"), ("2062-03-01", "c2")]
    rows = rr.items([{"day": day, "customer": customer} for day, customer in visits])
    rows.write_parquet("visits", partition_by="day", replace_partitions=True)
    for script in re.findall(r"```python\n(# forget.py.*?)```", PAGE.read_text("utf-8"), re.DOTALL):
        exec(script, {"rr": rr})
    moved = rr.read_parquet("visits").map(lambda row: {**row, "day": row["day"].replace("2062", "2026")})
    moved.write_parquet("visits", partition_by="day", overwrite=True)
    assert rr.read_parquet("visits").collect() == [{"day": "2026-03-01", "customer": c} for c in ("c1", "c2")]


@pytest.fixture(scope="module")
def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    home = tmp_path_factory.mktemp("home")
    with terminal_in(home, home) as terminal:
        terminal.start_ring()
        yield terminal


@pytest.mark.slow
@pytest.mark.parametrize("table", ["ring:visits/", "visits/"])
def test_three_nights_on_a_ring(table: str, tmp_path: Path, ring: Terminal) -> None:
    scripts = [text for kind, text in blocks_of(PAGE) if kind == "python"]
    nightly, forget, one_schema = (text.replace('"visits/"', repr(table)) for text in scripts)
    show = f"print(sorted((row['id'], row['day'], row['ms']) for row in rr.read_parquet({table!r})))"
    (tmp_path / "nightly.py").write_text(nightly)
    (tmp_path / "forget.py").write_text(f"import ringreduce as rr\n{one_schema}{forget}{show}")
    nights = [WEEK[1], LATE, "id,day,ms,customer\n5,2026-03-02,7,c17\n6,2026-03-03,2,c1\n"]
    ring.run(f"cd {tmp_path}")
    for text in nights:
        (tmp_path / "tonight.csv").write_text(text)
        ring.output_of("ringreduce python nightly.py tonight.csv")
    shown = ring.output_of("ringreduce python forget.py")
    first, second, third = "2026-03-01", "2026-03-02", "2026-03-03"
    rows = [(1, first, 9.0), (2, first, 6.0), (3, second, 1.5), (4, first, 8.0), (6, third, 2.0)]
    assert str(rows) in shown.splitlines()
