"""Each rule of the planner applies only where it cannot show."""

from __future__ import annotations

import json
import math
import re
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from functools import partial
from itertools import combinations, count
from operator import add, itemgetter
from pathlib import Path
from time import sleep
from types import SimpleNamespace
from typing import Any

import pytest
import ringreduce as rr

from mapreduce import plan
from mapreduce.interfaces.datasets import planning
from mapreduce.interfaces.datasets.planning import RULES
from mapreduce.interfaces.datasets.running import reruns
from tests.seeds import seeds

TOTAL: Any = {"total": ("sum", "v")}
OPTIMIZING = {rule.name for rule in RULES if rule.optimizes}
WORD = re.compile(r"\w+")
NUMBERS = count()
NAMES = ["Ada", "Bob"]


def table(name: str, rows: list[Any]) -> rr.Dataset[Any]:
    Path(name).write_text("".join(json.dumps(row) + "\n" for row in rows))
    return rr.read(name, rr.JsonLines(), split_bytes=1 << 20)


def left() -> rr.Dataset[Any]:
    return table("left", [{"k": n % 5, "v": n / 10, "note": "x"} for n in range(20)])


def right() -> rr.Dataset[Any]:
    return table("right", [{"k": n, "v": -n, "tags": [n]} for n in range(5)])


def joined(**options: Any) -> rr.Dataset[Any]:
    return left().map(dict).join(right().map(dict), "k", **options)


def ran(action: Callable[[], Any], **options: Any) -> tuple[Any, set[str]]:
    """Return an action's answer, and the optimizing rules that have applied."""
    plans = []
    make = reruns.plan
    with rr.session(inline=True, **options), pytest.MonkeyPatch.context() as patch:
        patch.setattr(reruns, "plan", lambda *given: plans.append(make(*given)) or plans[-1])
        return action(), OPTIMIZING & {name for one in plans for name in one.rules}


def rules_of(action: Callable[[], Any], **options: Any) -> set[str]:
    """Check that an action gives what it does without the rules; return those that have applied."""
    answer, rules = ran(action, **options)
    assert repr((answer, set())) == repr(ran(action, optimize=False, **options))
    return rules


def explained(rows: rr.Dataset[Any], **options: Any) -> set[str]:
    return ran(rows.explain, **options)[1]


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan, "BYTES_PER_PARTITION", 300)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(5))
def test_a_generated_program_is_right_with_and_without_each_rule(inline: rr.Session, seed: int) -> None:
    pytest.importorskip("pyarrow")
    from tools.checks.datasets.rules import check

    check(inline, seed)


@pytest.mark.usefixtures("large", "inline")
def test_a_large_join_before_an_aggregate_reads_its_files_itself_and_explain_says_why() -> None:
    rows = joined().aggregate(TOTAL)
    assert rules_of(rows.collect)
    assert "job: 2 steps" in rows.explain()
    assert "rules: join-partitions, unused-columns, fused-joins" in rows.explain()


@pytest.mark.usefixtures("large")
def test_a_join_that_filters_have_made_small_stays_in_key_order() -> None:
    few = left().filter(lambda row: row["v"] < 0.4).select("k")
    assert rules_of(few.join(right().select("k"), "k").collect) == {"join-partitions"}


@pytest.mark.usefixtures("large")
def test_a_join_of_all_of_a_large_text_file_takes_its_partitions_from_the_files() -> None:
    assert explained(left().join(right(), "k")) == {"join-partitions"}
    assert not explained(left().join(right(), "k", partitions=2))


def test_small_files_are_stored_since_they_may_stand_for_many_rows() -> None:
    assert explained(joined().aggregate(TOTAL)) == {"unused-columns"}


@pytest.mark.slow
@pytest.mark.usefixtures("large")
@pytest.mark.parametrize(
    "action",
    [
        lambda rows: rows.sample(0.5).collect(),
        lambda rows: rows.map(lambda _: next(NUMBERS)).count(),
        lambda rows: rows.distinct(len).map(str, cache="texts").collect(),
        lambda rows: rows.map_batches(lambda some: some[:1], size=2).map(str, cache="texts").collect(),
        lambda rows: rows.keep().sample(0.5).count(),
        lambda rows: rr.items([{"k": 1}]).join(rows, "k", broadcast=True).sample(0.5).take(1),
    ],
)
def test_partitions_stay_where_a_sample_state_or_a_cache_depends_on_the_order(action: Any) -> None:
    assert not ran(lambda: action(joined().aggregate(TOTAL, "k")))[1]


@pytest.mark.usefixtures("large")
def test_an_aggregate_with_its_own_partitions_hides_a_join_from_top() -> None:
    assert "join-partitions" in explained(joined().aggregate(TOTAL, "k", partitions=2).top(1, "k"))


def test_a_right_column_keeps_its_suffix_although_the_left_one_is_unused() -> None:
    assert rules_of(joined().select("v_right").collect) == {"unused-columns"}
    assert rules_of(joined(how="outer").count) == {"unused-columns"}


@pytest.mark.parametrize("is_left", [True, False])
def test_a_join_keeps_the_keys_of_a_later_join(is_left: bool) -> None:
    prices = rr.items([{"text": "x", "price": 2}])
    rows = (
        joined().join(prices, "note", right_on="text")
        if is_left
        else prices.join(joined(), "text", right_on="note")
    )
    assert ran(rows.aggregate({"sum": ("sum", "price")}).collect) == ([{"sum": 40}], {"unused-columns"})


@pytest.mark.slow
def test_a_missing_column_is_reported_with_the_unused_ones() -> None:
    for rows in (joined(), joined().map(dict)):
        with pytest.raises(rr.JobError, match=r"'nose'.*note"):
            ran(rows.aggregate(TOTAL, "nose").collect)


def test_a_column_that_is_spelt_otherwise_counts_as_used() -> None:
    pytest.importorskip("pyarrow")
    Path("a.csv").write_text("k,Unit Price\n1,5\n")
    Path("b.csv").write_text("k,name\n1,x\n")
    rows = rr.read_csv("a.csv").join(rr.read_csv("b.csv"), "k").aggregate({"sum": ("sum", "unit_price")})
    assert ran(rows.collect) == ([{"sum": 5}], {"unused-columns"})


@pytest.mark.slow
def test_a_function_in_the_reduce_task_may_change_its_row_and_yield_it_twice() -> None:
    def tagged(row: Any) -> Any:
        for tag in "ab":
            row["tags"].append(tag)
            row["v"] = len(row["tags"])
            yield row

    rows = joined().flat_map(tagged)
    assert rules_of(rows.collect) == rules_of(rows.aggregate(TOTAL, "k").collect) == {"fused-functions"}


@pytest.mark.slow
def test_a_failure_in_the_reduce_task_names_its_row() -> None:
    rows = joined().map(lambda row: 1 / (row["v"] - 0.7))
    assert explained(rows) == {"fused-functions"}
    with pytest.raises(rr.TaskFailed, match=r"row \{'k': 2"):
        ran(rows.collect)


def test_an_aggregate_that_is_combined_early_is_exact_in_each_partition(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("mapreduce.tasks.attempts.combined_rows.HELD_BYTES", 1)
    rows = joined(partitions=3).flat_map(lambda row: [(row["k"] % 2, v) for v in (1e30, row["v"], -1e30)])
    results: Any = {how: (how, "value") for how in ("sum", "mean", "min", "count")}
    assert rules_of(rows.aggregate(results, "key", partitions=4).collect) == {"fused-functions"}
    assert rules_of(rows.filter(lambda _: False).aggregate(results).collect) == {"fused-functions"}


def test_csv_fields_are_numbers_in_an_aggregate_that_is_combined_early() -> None:
    Path("a.csv").write_text("k,v\n1,9\n1,10\n1,\n")
    rows = rr.read("a.csv", rr.Csv()).join(rr.items([{"k": "1"}]), "k").map(dict)
    assert ran(rows.aggregate({"most": ("max", "v")}).collect) == ([{"most": 10}], {"fused-functions"})


@pytest.mark.slow
@pytest.mark.parametrize("wanted", [bool, lambda _: False])
def test_a_small_output_has_the_same_parts(wanted: Any) -> None:
    def parts(rows: rr.Dataset[Any]) -> object:
        rows.write("out", overwrite=True)
        return {part.name: part.read_bytes() for part in sorted(Path("out").glob("part-*"))}

    some = left().filter(wanted)
    assert rules_of(partial(parts, some.join(right(), "k").map(itemgetter("k", "v")))) == {"fused-functions"}
    assert not rules_of(partial(parts, some.sort("v").map(len)))
    assert not rules_of(partial(parts, joined(partitions=9).map(len)))


@pytest.mark.parametrize(
    "function", [str, lambda row: math.sqrt(row["v"]), lambda row: [-n for n in row["tags"] if n]]
)
def test_a_function_that_only_computes_loses_its_tasks(function: Any) -> None:
    assert explained(joined().map(function)) == {"fused-functions"}


@pytest.mark.parametrize(
    "function",
    [
        print,
        partial(sleep),
        lambda row: sleep(row["v"]),
        lambda row: time.sleep(row["v"]),
        lambda row: Path(row["note"]).read_text(),
        lambda _: rr.task.task_id,
        lambda _, held=(NUMBERS,): held,
    ],
)
def test_a_function_that_might_not_be_divided_keeps_its_tasks(function: Any) -> None:
    assert not explained(joined().map(function))
    assert not explained(joined().map(function).reduce_by_key(add))


def halvings(row: Any) -> int:
    number = row["k"]
    while number:
        number //= 2
    return int(number)


def depth(row: Any) -> int:
    return 1 + depth(row["tags"]) if isinstance(row, dict) else 0


@pytest.mark.parametrize(
    "function",
    [
        halvings,
        depth,
        lambda row: [a == b for a in row["note"] for b in row["note"]],
        lambda row: [max(row["note"], key=a.count) for a in row["note"]],
        lambda row: [name in row["note"] for name in NAMES],
        partial(lambda names, row: [name in row["note"] for name in names], NAMES),
        lambda row: sum(range(row["k"])),
        lambda row: list(combinations(row["note"], 2)),
        lambda row: WORD.findall(row["note"]),
        lambda row: json.loads(row["note"]),
        lambda row: datetime.strptime(row["note"], "%Y%z"),
    ],
)
def test_a_function_that_may_do_far_more_than_read_its_row_keeps_its_tasks(function: Any) -> None:
    assert not explained(joined().map(function))
    assert "whole-parts" not in explained(joined().map(function).reduce_by_key(add))


def test_one_pass_over_a_row_is_small_work_only_behind_a_join() -> None:
    assert explained(joined().flat_map(list).reduce_by_key(add)) == {"whole-parts"}
    assert not explained(joined().flat_map(list).flat_map(list).reduce_by_key(add))
    assert not explained(left().distinct().flat_map(list))


def test_a_function_keeps_its_tasks_if_an_option_counts_for_each_or_forbids_division() -> None:
    for options in ({"divisible": False}, {"task_timeout_s": 9}, {"on_bad_record": "skip:1"}):
        assert not explained(joined().map(str), **options)
        assert not explained(joined().map(str, **options))
    assert not explained(joined(partitions=1).map(str))


def test_a_combiner_gets_whole_parts_in_order_unless_it_may_be_slow() -> None:
    pairs = joined().map(lambda row: (row["k"] % 2, [row["v"]]))
    assert rules_of(pairs.reduce_by_key(add).collect) == {"whole-parts"}
    assert not explained(pairs.reduce_by_key(lambda a, b: [one for one in a if one in b]))


def test_parts_stay_cut_before_a_sort_and_for_a_slow_function_in_a_later_step() -> None:
    assert not explained(joined().map(str).sort())
    assert not explained(joined().map(str).map(sleep, max_attempts=1).reduce_by_key(add))


@pytest.mark.slow
def test_a_join_reads_kept_pairs_itself_unless_a_function_could_make_them_few() -> None:
    def one_round(prepare: Any) -> object:
        links = rr.items([(2, "b"), (1, "a")]).keep()
        return prepare(links).join(rr.items([(1, 2), (2, 3)])).collect()

    assert rules_of(lambda: one_round(lambda links: links)) == {"pair-sides"}
    assert not rules_of(lambda: one_round(lambda links: links.filter(bool)))


def test_optimize_takes_only_true_or_false() -> None:
    with pytest.raises(TypeError, match="expected True or False"):
        rr.session(optimize="no")


@pytest.mark.usefixtures("inline")
def test_a_new_rule_needs_one_line_and_is_named_whatever_it_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    def apply(job: rr.Job, _: object) -> rr.Job:
        return replace(job, steps={name: replace(step, backups=False) for name, step in job.steps.items()})

    monkeypatch.setitem(sys.modules, f"{planning.__package__}.rules.my_rule", SimpleNamespace(apply=apply))
    monkeypatch.setattr(planning, "RULES", (planning.Rule("my-rule", "my_rule.apply"), *RULES))
    assert "rules: my-rule" in rr.items([1]).map(str).explain()
