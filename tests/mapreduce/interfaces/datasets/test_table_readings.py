"""A job that writes a table's rows back loses none, changes none, and says which old ones stay."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.errors import OutputError
from mapreduce.system.warning_lines import forget_warnings
from tests.mapreduce.interfaces.datasets.nights import add_late, days_in, replace, rows_of
from tests.mapreduce.interfaces.datasets.test_partition_by import out as out  # noqa: PLC0414 - a fixture
from tests.mapreduce.interfaces.datasets.test_replace_partitions import LATE, MERGED, OLD, overwrite, precede

pytestmark = pytest.mark.usefixtures("inline")

OUTDATED = r"changed .*day=2.* for keep\(\)"


def kept_table(table: str, name: str | None = None) -> Any:
    replace(rows_of(OLD), table)
    kept = rr.read_parquet(table).keep(name)
    kept.collect()
    return kept


@pytest.mark.slow
@pytest.mark.parametrize("write", [replace, overwrite])
def test_kept_rows_undo_no_later_write_and_can_be_merged_with_it(out: str, write: Any) -> None:
    kept = kept_table(out)
    add_late(out, LATE)
    with pytest.raises(OutputError, match=OUTDATED):
        write(kept, out)
    write(kept.union(rr.read_parquet(out)).distinct("n"), out)
    assert days_in(out) == MERGED


@pytest.mark.slow
def test_a_keep_of_kept_rows_is_as_old_as_they_are() -> None:
    kept = kept_table("out")
    add_late("out", LATE)
    later = kept.map(dict).keep()
    later.collect()
    with pytest.raises(OutputError, match=OUTDATED):
        replace(later, str(Path("out").absolute()))


@pytest.mark.slow
def test_a_change_while_the_keep_is_computed_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    from mapreduce.interfaces.datasets.running.groundwork import Groundwork

    replace(rows_of(OLD), "out")
    kept = rr.read_parquet("out").keep()
    precede(monkeypatch, Groundwork, "_hold", lambda: add_late("out", LATE))
    kept.collect()
    with pytest.raises(OutputError, match=OUTDATED):
        replace(kept, "out")


@pytest.mark.slow
def test_a_named_keep_follows_the_table() -> None:
    kept = kept_table("out", "stored")
    add_late("out", LATE)
    replace(kept, "out")
    assert days_in("out") == MERGED


@pytest.mark.slow
def test_kept_rows_may_replace_the_unchanged_folders_and_still_not_the_others(out: str) -> None:
    kept = kept_table(out)
    add_late(out, LATE)
    replace(kept.filter(lambda row: row["day"] == 1), out)
    with pytest.raises(OutputError, match=OUTDATED):
        replace(kept, out)


@pytest.mark.slow
@pytest.mark.parametrize("write", [replace, overwrite])
def test_a_loop_may_add_to_its_last_write_but_not_drop_it(out: str, write: Any) -> None:
    kept = kept_table(out)
    write(kept, out)
    write(kept.union(rows_of(LATE)), out)
    with pytest.raises(OutputError, match=OUTDATED):
        write(kept.union(rows_of({2: [{"n": 6}]})), out)
    assert days_in(out) == MERGED


@pytest.mark.slow
@pytest.mark.parametrize("write", [replace, overwrite])
def test_kept_rows_may_be_written_twice(write: Any) -> None:
    kept = kept_table("out")
    write(kept, "out")
    write(kept, "out")
    assert days_in("out") == OLD


@pytest.mark.slow
def test_a_change_after_the_own_write_counts() -> None:
    kept = kept_table("out")
    replace(kept, "out")
    add_late("out", LATE)
    with pytest.raises(OutputError, match=OUTDATED):
        replace(kept, "out")


@pytest.mark.slow
def test_a_folder_that_was_read_and_gets_no_rows_stays_with_a_warning(out: str, capsys: Any) -> None:
    forget_warnings()
    replace(rows_of(OLD), out)
    replace(rr.read_parquet(out, where=[("day", "==", 2)]), out)
    replace(rr.read_parquet(f"{out}/day=2"), out)
    assert "old rows" not in capsys.readouterr().err
    replace(rr.read_parquet(out, where=[("n", "!=", 1)]), out)
    assert "old rows stay in 1 folder (day=1)" in capsys.readouterr().err
    assert days_in(out) == OLD


@pytest.mark.slow
def test_moved_rows_draw_that_warning_and_a_look_up_does_not(capsys: Any) -> None:
    forget_warnings()
    kept = kept_table("out")
    replace(rows_of({3: [{"n": 5}]}).join(kept, on="n", how="anti"), "out")
    assert "old rows" not in capsys.readouterr().err
    replace(kept.map(lambda row: {**row, "day": 1}), "out")
    assert "old rows stay in 1 folder (day=2)" in capsys.readouterr().err


@pytest.mark.parametrize("in_columns", [False, True])
@pytest.mark.parametrize(
    "options", [{"partition_by": "day", "replace_partitions": True}, {"overwrite": True}]
)
def test_a_stored_csv_cell_gains_no_second_apostrophe(options: dict[str, Any], in_columns: bool) -> None:
    texts = ["@shop", "'=1", "'-5", "-5", "'tis", None]
    rr.items([{"day": "'@a", "+1s": text, "n": 1} for text in texts], per_task=9).write_csv("out", **options)
    before = rr.read_csv("out", folder_columns=True).collect()
    stored = rr.read_csv("out", folder_columns=True)
    (stored.map_tables(lambda table: table) if in_columns else stored.map(dict)).write_csv("out", **options)
    assert rr.read_csv("out", folder_columns=True).collect() == before
    assert [row["+1s"] for row in before] == texts


@pytest.mark.slow
def test_kept_rows_that_replace_their_csv_input_have_the_parts_of_a_copy() -> None:
    rr.items([{"n": n, "m": 0} for n in range(4)], per_task=4).write_csv("out")
    kept = rr.read_csv("out").map(dict).sort("n").keep()
    for path in ("copy", "out"):
        kept.write_csv(path, overwrite=True)
    assert len(list(Path("out").glob("part-*"))) == len(list(Path("copy").glob("part-*"))) > 1
