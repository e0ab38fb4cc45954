"""A column without values keeps a declared type, and otherwise takes the type of what it meets."""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.columns import of_parquet

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")

pytestmark = pytest.mark.usefixtures("inline")

LARGE = 2**53 + 1  # no float holds it
GUESS = {b"ringreduce.guessed": b""}
ORDERS = [{"id": 1, "amount": 5}, {"id": 2, "amount": LARGE}]


def from_text(name: str, text: str) -> Any:
    Path(name).write_text(text)
    return rr.read_csv(name) if name.endswith(".csv") else rr.read_json(name)


def from_table(name: str, table: Any) -> Any:
    pq.write_table(table, name)
    return rr.read_parquet(name)


def nulls(rows: int, kind: Any) -> Any:
    return from_table("blank.parquet", pa.table(dict.fromkeys(ORDERS[0], pa.nulls(rows, kind))))


def through_parquet(rows: Any) -> list[Any]:
    rows.write_parquet("out")
    for table in map(pq.read_table, Path("out").glob("*.parquet")):
        for field in filter(lambda field: field.metadata, table.schema):
            assert (field.metadata, table[field.name].null_count) == (GUESS, len(table))
    return rr.read_parquet("out").collect()


def with_types(rows: list[Any]) -> list[str]:
    return sorted(repr(sorted(item for item in row.items() if item[1] is not None)) for row in rows)


BLANKS: dict[str, Callable[[], Any]] = {
    "header": lambda: from_text("blank.csv", "id,amount\n"),
    "gaps": lambda: from_text("blank.csv", "id,amount\n,\n"),
    "json": lambda: from_text("blank.jsonl", '{"id": null, "amount": null}\n'),
    "null text": lambda: nulls(2, pa.string()),
    "null dates": lambda: nulls(2, pa.date32()),
}
RESULTS = {name: (name, "amount") for name in ("sum", "mean", "min", "max", "count")}
MEETINGS: dict[str, Callable[[Any, Any], Any]] = {
    "union": lambda one, other: one.union(other),
    "left": lambda one, other: one.join(other, "id", how="left", partitions=3),
    "outer": lambda one, other: one.join(other, "id", how="outer"),
    "anti": lambda one, other: one.join(other, "id", how="anti"),
    "broadcast": lambda one, other: one.join(other, "id", how="left", broadcast=True),
    "groups": lambda one, other: one.union(other).aggregate(RESULTS, by="id", partitions=3),
    "total": lambda one, other: one.union(other).aggregate(RESULTS),
    "count_distinct": lambda one, other: one.union(other).aggregate({"n": ("count_distinct", "id")}),
    "distinct": lambda one, other: one.union(other).distinct(),
    "sort": lambda one, other: one.union(other).sort("id"),
    "repartition": lambda one, other: one.union(other).repartition(2),
}


@pytest.mark.slow
@pytest.mark.parametrize("meeting", MEETINGS)
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[] if kind == "header" else pytest.mark.slow) for kind in BLANKS]
)
def test_a_blank_table_acts_as_one_of_the_right_types(kind: str, meeting: str) -> None:
    blank = BLANKS[kind]()
    orders = from_text("orders.csv", f"id,amount\n1,5\n2,{LARGE}\n")
    typed = from_table("typed.parquet", pa.table(dict.fromkeys(ORDERS[0], pa.nulls(blank.count(), "int64"))))
    meet = MEETINGS[meeting]
    assert with_types(through_parquet(meet(orders, blank))) == with_types(meet(orders, typed).collect())
    assert with_types(meet(blank, orders).to_arrow().to_pylist()) == with_types(meet(typed, orders).collect())


@pytest.mark.parametrize("amount", ["null", "7"])
def test_numbers_of_csv_stay_numbers_beside_json(amount: str) -> None:
    orders = from_text("orders.csv", "amount\n5\n10\n")
    both = orders.union(from_text("more.jsonl", f'{{"amount": {amount}}}\n'))
    assert both.aggregate({"most": ("max", "amount")}).collect() == [{"most": 10}]


@pytest.mark.slow
@pytest.mark.parametrize("rows", [0, 2])
@pytest.mark.parametrize("kind", [pa.float64(), pa.decimal128(30, 2)], ids=str)
def test_a_declared_type_counts_without_values(kind: Any, rows: int) -> None:
    whole = from_table("whole.parquet", pa.table({"id": [1, 2], "amount": [3, 4]}))
    blank = nulls(rows, kind)
    both = whole.union(
        from_table(
            "amounts.parquet", pa.table({"id": pa.nulls(rows, "int64"), "amount": pa.nulls(rows, kind)})
        )
    )
    assert both.to_arrow()["amount"].type == both.sort("id").to_arrow()["amount"].type == kind
    results = both.aggregate(RESULTS, by="id", partitions=3).to_arrow()
    assert results["max"].type == kind
    assert results["sum"].type == (kind if kind == pa.float64() else pa.int64())
    for broadcast in (False, True):  # keys of these types do not mix
        assert whole.join(blank, "id", how="left", broadcast=broadcast).to_arrow()["id"].type == pa.int64()


def test_a_filter_changes_no_type() -> None:
    pq.write_table(pa.table({"day": [1], "fee": [3]}), "1.parquet")
    pq.write_table(pa.table({"day": [2], "fee": [0.25]}), "2.parquet")
    by_reader = rr.read_parquet("*.parquet", where=[("day", "==", 1)])
    assert repr(through_parquet(by_reader)) == "[{'day': 1, 'fee': 3.0}]"
    assert (
        rr.read_parquet("*.parquet").filter(lambda row: row["day"] == 1).to_arrow()["fee"].type
        == pa.float64()
    )


def test_of_an_empty_csv_file_only_the_declared_types_count() -> None:
    Path("blank.csv").write_text("id,amount,tip\n")
    blank = rr.read_csv("blank.csv", types={"amount": float})
    both = from_text("orders.csv", "id,amount\n1,5\n").union(blank)
    assert both.to_arrow().schema.types == [pa.int64(), pa.float64(), pa.float64()]


@pytest.mark.slow
@pytest.mark.parametrize(
    "verb",
    [
        lambda rows: rows.keep(),
        lambda rows: rows.select("amount"),
        lambda rows: rows.union(rows),
        lambda rows: rows.map_tables(lambda table: table),
        lambda rows: rows.aggregate({"total": ("sum", "amount")}),
    ],
)
def test_a_guessed_type_gives_way_behind_other_verbs(verb: Callable[[Any], Any]) -> None:
    both = verb(from_text("orders.csv", "id,amount\n1,5\n")).union(verb(BLANKS["gaps"]()))
    assert set(both.to_arrow().schema.types) == {pa.int64()}


def test_a_blank_file_whose_types_do_not_mix_changes_no_value() -> None:
    nulls(0, pa.string())
    pq.write_table(pa.Table.from_pylist(ORDERS), "orders.parquet")
    rows = rr.read_parquet("*.parquet")
    assert with_types(through_parquet(rows)) == with_types(ORDERS)
    assert with_types(rows.aggregate({"amount": ("sum", "amount")}, by="id").collect()) == with_types(ORDERS)


def test_a_blank_file_among_others_changes_no_value() -> None:
    nulls(0, pa.float64())
    pq.write_table(pa.Table.from_pylist(ORDERS), "orders.parquet")
    rows = rr.read_parquet("*.parquet")
    widened = [row | {"id": float(row["id"])} for row in ORDERS]  # small integers mix with floats
    assert with_types(through_parquet(rows)) == with_types(widened)
    assert with_types(rows.aggregate({"amount": ("sum", "amount")}, by="id").collect()) == with_types(ORDERS)


def amounts(number: int, values: list[Any], kind: str) -> Any:
    table = pa.table({"id": pa.array([number] * len(values), "int64"), "amount": pa.array(values, kind)})
    return from_table(f"{number}.parquet", table)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (-LARGE, "int64"),
        pytest.param(LARGE, "uint64", marks=pytest.mark.slow),
        pytest.param(LARGE - 1, "int64", marks=pytest.mark.slow),
    ],
)
def test_blank_floats_give_way_to_large_integers_in_any_order(value: int, kind: str) -> None:
    sources = [amounts(0, [None], "float64"), amounts(1, [5], kind), amounts(2, [value], kind)]
    number = int if abs(value) == LARGE else float
    expected = with_types([{"id": 0}, {"id": 1, "amount": number(5)}, {"id": 2, "amount": number(value)}])
    for first, second, third in permutations(sources):
        rows = first.union(second).union(third)
        assert with_types(rows.to_arrow().to_pylist()) == expected
        sums = rows.aggregate({"amount": ("sum", "amount")}, by="id", partitions=4)
        assert with_types(sums.collect()) == expected
        for folders in (None, "id"):
            rows.write_parquet("out", partition_by=folders, overwrite=True)
            assert with_types(rr.read_parquet("out").collect()) == expected
            assert len({pq.read_schema(part) for part in Path("out").rglob("*.parquet")}) == 1


def test_blank_floats_give_way_within_one_part() -> None:
    from mapreduce.records.columns.parquet_writing import write_parquet

    for columns in permutations([pa.nulls(1, "float64"), [5], [LARGE]]):
        with Path("part").open("wb") as file:
            write_parquet([pa.table({"amount": column}) for column in columns], file, "")
        assert set(pq.read_table("part")["amount"].to_pylist()) == {None, 5, LARGE}


def test_floats_with_values_do_not_give_way_to_large_integers() -> None:
    rows = amounts(0, [1.0], "float64").union(amounts(1, [LARGE], "int64"))
    for action in (rows.to_arrow, lambda: through_parquet(rows)):
        with pytest.raises(rr.JobError, match="cannot be converted to double"):
            action()
    assert rows.aggregate({"sum": ("sum", "amount")}).collect() == [{"sum": LARGE + 1}]


def test_a_shuffle_rounds_no_large_integer_beside_blank_floats() -> None:
    rows = amounts(0, [], "float64").union(amounts(1, [LARGE], "int64"))
    assert rows.sort("id").to_arrow()["amount"].to_pylist() == [LARGE]
    assert rows.aggregate({"max": ("max", "amount")}).collect() == [{"max": LARGE}]


SHUFFLES: dict[str, Callable[[Any, Any], Any]] = {
    "left": lambda rows, ids: rows.join(ids, "id", partitions=4, broadcast=False),
    "right": lambda rows, ids: ids.join(rows, "id", partitions=4, broadcast=False),
    "broadcast": lambda rows, ids: ids.join(rows, "id", broadcast=True),
    "min": lambda rows, _: rows.aggregate({"amount": ("min", "amount")}, by="id", partitions=4),
}


@pytest.mark.slow
@pytest.mark.parametrize("shuffle", SHUFFLES)
@pytest.mark.parametrize("value", [LARGE, pytest.param(LARGE - 1, marks=pytest.mark.slow)])
def test_partitions_agree_whether_blank_floats_give_way(shuffle: str, value: int) -> None:
    sources = [amounts(0, [], "float64"), amounts(1, [5], "int64"), amounts(2, [value], "int64")]
    ids = from_table("ids.parquet", pa.table({"id": [1, 2]}))
    number = int if value == LARGE else float
    expected = with_types([{"id": 1, "amount": number(5)}, {"id": 2, "amount": number(value)}])
    for rows in (sources[0].union(sources[1]).union(sources[2]), rr.read_parquet("?.parquet")):
        assert with_types(SHUFFLES[shuffle](rows, ids).collect()) == expected


def test_a_large_integer_counts_even_if_it_is_not_shuffled() -> None:
    rows = amounts(0, [], "float64").union(amounts(1, [5, LARGE], "int64"))
    assert with_types(rows.aggregate({"min": ("min", "amount")}).collect()) == with_types([{"min": 5}])


def test_a_blank_column_that_meets_nothing_keeps_its_type() -> None:
    rows = BLANKS["gaps"]()
    assert rows.sort("id").to_arrow().schema.types == [pa.float64()] * 2
    assert rows.aggregate({"sum": ("sum", "amount")}).to_arrow().schema.types == [pa.float64()]


def test_a_blank_column_still_widens_its_own_family() -> None:
    narrow = from_table("narrow.parquet", pa.table({"id": pa.array([1], "int8")}))
    assert narrow.union(nulls(0, pa.int64())).to_arrow()["id"].type == pa.int64()


def test_a_float_counts_in_the_partitions_that_it_does_not_reach() -> None:
    whole = from_table("whole.parquet", pa.table({"id": range(20), "amount": range(20)}))
    half = from_table("half.parquet", pa.table({"id": [0], "amount": [0.5]}))
    rows = whole.union(half).aggregate(RESULTS, by="id", partitions=4).collect()
    assert {type(row[name]) for row in rows for name in ("sum", "max")} == {float}


def test_a_json_field_may_be_null_throughout_the_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    from mapreduce.plan import Split
    from mapreduce.records.columns import table_reading

    monkeypatch.setattr(table_reading, "INFERRED_FROM_BYTES", 100)
    Path("late.jsonl").write_text('{"amount": null}\n' * 20_000 + '{"amount": 5}\n')
    reader = table_reading.TableReader(rr.JsonLines())
    *_, last = reader.batches(Split("late.jsonl", "late.jsonl"), 0)
    assert reader.convert(last.records)["amount"].drop_null().to_pylist() == [5]


@pytest.mark.slow
@pytest.mark.parametrize("quiet", ["id,amount\n", "id,amount\n2,\n"])
def test_the_programs_of_all_releases_keep_their_types(quiet: str) -> None:
    busy = from_text("busy.csv", "id,amount\n1,5\n")
    blank = from_text("quiet.csv", quiet)
    declared = rr.read_csv("quiet.csv", types={"amount": float})
    for name, rows in {"busy": busy, "blank": blank, "declared": declared}.items():
        rows.write_parquet(name)

    def largest(rows: Any) -> str:
        return repr(rows.top(1, "amount").collect())

    # 0.8.0: a column without values can be summed, and a declared float widens integers.
    assert rr.read_parquet("blank").aggregate(RESULTS).collect() == blank.aggregate(RESULTS).collect()
    assert largest(rr.read_parquet(["busy", "declared"])) == "[{'id': 1, 'amount': 5.0}]"
    # 0.9.0: a quiet day leaves integers as they are, also in files that were converted one by one.
    assert largest(rr.read_parquet(["blank", "busy"])) == "[{'id': 1, 'amount': 5}]"
    rr.read_parquet(["blank", "busy"]).write_parquet("all")
    assert rr.read_parquet("all").join(rr.items([{"id": 1}]), "id").count() == 1
    tables = rr.read_parquet(["blank", "busy"])
    assert tables.map_tables(lambda table: pa.table({"n": pa.table(table)["amount"].fill_null(0)})).count()
    # 0.10.0: a union tells a guess from a declaration.
    assert largest(busy.union(blank)) == "[{'id': 1, 'amount': 5}]"
    assert largest(busy.union(declared)) == "[{'id': 1, 'amount': 5.0}]"


@pytest.mark.parametrize("folders", [None, "id"])
@pytest.mark.parametrize(
    "verb",
    [
        lambda rows: rows.keep(),
        lambda rows: rows.sort("id"),
        lambda rows: rows.repartition(3),
        lambda rows: rows.join(rr.items([{"id": 1}]), "id", partitions=3),
        lambda rows: rows.aggregate({"most": ("max", "amount")}, by="id", partitions=3),
    ],
)
def test_parquet_marks_a_guess_behind_any_verb(verb: Callable[[Any], Any], folders: str | None) -> None:
    verb(from_text("gaps.csv", "id,amount\n1,\n2,\n3,\n")).write_parquet("guessed", partition_by=folders)
    verb(rr.read_csv("gaps.csv", types={"amount": float})).write_parquet("declared", partition_by=folders)
    stored = [pq.read_schema(part)[-1] for part in Path("guessed").rglob("*.parquet")]
    declared = [pq.read_schema(part).types[-1] for part in Path("declared").rglob("*.parquet")]
    marked = [(kind, None if kind == pa.null() else GUESS) for kind in declared]  # Python rows have no types
    assert [(field.type, field.metadata) for field in stored] == marked


def filled(rows: Any) -> str:
    def fill(table: Any) -> Any:
        return pa.table({"amount": pa.table(table)["amount"].fill_null(0)})

    return repr(sorted(row["amount"] for row in rows.map_tables(fill).collect()))


def check_stored_guesses(place: str) -> None:
    for name, lines in {"busy": "1,5\n", "gaps": "2,\n", "header": ""}.items():
        from_text(f"{name}.csv", f"id,amount\n{lines}").write_parquet(f"{place}/{name}")
    gaps = rr.read_parquet(f"{place}/gaps")
    assert filled(gaps) == "[0.0]"
    gaps.write_parquet(f"{place}/copy")
    every = rr.read_parquet(f"{place}/*/*.parquet")
    assert filled(every) == "[0, 0, 5]"
    for rows in (every, gaps.union(rr.read_parquet(f"{place}/busy"))):
        assert repr(rows.top(1, "amount").collect()) == "[{'id': 1, 'amount': 5}]"


@pytest.mark.slow
def test_a_stored_guess_is_float_alone_and_gives_way_to_other_files() -> None:
    check_stored_guesses("table")


def test_a_stored_guess_gives_way_outside_the_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(of_parquet, "MAX_LOCAL_FILES", 2)
    for day, amount in enumerate([5, "", 6, 7]):
        from_text(f"{day}.csv", f"id,amount\n1,{amount}\n").write_parquet(f"table/day={day}")
    assert filled(rr.read_parquet("table")) == "[0, 5, 6, 7]"


def test_a_stored_guess_fits_a_condition_on_text() -> None:
    for day, note in enumerate(["", "a"]):
        from_text(f"{day}.csv", f"id,note\n1,{note}\n").write_parquet(f"table/day={day}")
    assert rr.read_parquet("table", where=[("note", "==", "a")]).count() == 1


@pytest.mark.slow
@pytest.mark.parametrize("statistics", [True, False])
def test_values_that_another_tool_has_put_under_the_mark_are_read(statistics: bool) -> None:
    from_text("gaps.csv", "id,amount\n1,\n").write_parquet("gaps")
    table = pa.table({"id": [1], "amount": [1.5]}, schema=pq.read_table("gaps").schema)
    pq.write_table(table, "filled.parquet", write_statistics=statistics)
    assert filled(rr.read_parquet(["gaps", "filled.parquet"])) == "[0.0, 1.5]"
