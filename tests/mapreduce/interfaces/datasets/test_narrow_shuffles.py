"""A sort, a distinct and a join before a join move only the columns that are used later."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from tests.mapreduce.interfaces.datasets.test_recorded_plans import submitted
from tests.mapreduce.interfaces.datasets.test_rules import TOTAL, ran, rules_of

pytest.importorskip("pyarrow")
NARROW = {"narrow-shuffles"}


@pytest.fixture(params=["columns", "dicts", "undeclared"])
def rows(request: pytest.FixtureRequest) -> rr.Dataset[Any]:
    Path("day=1").mkdir()
    Path("day=1/a.csv").write_text("k,v,Long Note\n2,1,a\n1,2,b\n2,4,c\n")
    if request.param == "undeclared":
        return rr.read("day=1", rr.Csv())
    return rr.read_csv("day=1") if request.param == "columns" else rr.read_csv("day=1").map(dict)


@pytest.mark.slow
def test_a_shuffle_moves_its_key_and_what_later_verbs_name(rows: rr.Dataset[Any]) -> None:
    assert rules_of(rows.sort("k").select("v").collect) == NARROW
    assert rules_of(rows.filter(bool, max_attempts=1).distinct("k").sort("v").count) == NARROW
    counts = rows.distinct("k").aggregate(TOTAL)
    assert rules_of(counts.collect) == NARROW
    assert "only(k, v)" in ran(counts.explain)[0].replace("'", "")


@pytest.mark.slow
def test_all_columns_stay_if_anything_may_see_them_or_pick_rows_by_order(rows: rr.Dataset[Any]) -> None:
    first = rows.distinct("k")
    for action in (
        first.collect,
        first.map(dict).select("v").collect,
        first.select("v").union(first).collect,
        first.select("v").top(1, "v").collect,
        first.select("v").distinct("v").collect,
        lambda: first.select("v").take(1),
        rows.distinct().count,
        rows.sort("k", partitions=2).select("v").collect,
    ):
        assert not NARROW & ran(action)[1]


@pytest.mark.parametrize("options", [{"on_bad_record": "skip:5"}, {"partitions": 2}])
def test_all_columns_stay_if_the_session_has_options_for_each_step(
    rows: rr.Dataset[Any], options: dict[str, Any]
) -> None:
    assert not NARROW & ran(rows.sort("k").select("v").collect, **options)[1]


@pytest.mark.slow
def test_a_missing_column_is_reported_with_all_others(rows: rr.Dataset[Any]) -> None:
    with pytest.raises(rr.JobError, match=r"'nose'.*Long Note"):
        ran(rows.sort("k").select("nose").collect)


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize("name", ["long_note", "day"])
def test_a_column_of_a_folder_or_of_another_spelling_is_found(name: str) -> None:
    assert rules_of(rr.read_csv("day=1").sort("k").select(name).collect) == NARROW


@pytest.mark.slow
@pytest.mark.parametrize("name", ["v", "v_right", "v_right_right", "k"])
def test_a_join_before_a_join_drops_values_but_no_name(rows: rr.Dataset[Any], name: str) -> None:
    action = rows.join(rows, "k").join(rows, "k", how="outer").select(name).collect
    assert rules_of(action) == {"unused-columns"}
    assert not submitted(action)[-1].steps["join"].operation.may_select("Long Note")
