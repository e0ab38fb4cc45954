"""Where a value or a column cannot stay what it was, the user is told; ordinary programs hear nothing."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from contextlib import nullcontext
from datetime import UTC, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
import ringreduce as rr

from mapreduce.system.warning_lines import forget_warnings, warn

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")
Told = Callable[[], str]


class Total(NamedTuple):
    user: str
    amount: int


class Markup(str):
    def __add__(self, other: str) -> Markup:
        return Markup(f"{self}{other.replace('<', '&lt;')}")


@pytest.fixture
def told(capsys: pytest.CaptureFixture[str]) -> Told:
    forget_warnings()
    return lambda: capsys.readouterr().err


def stored(column: Any, **metadata: str) -> rr.Dataset[Any]:
    pq.write_table(pa.table([column], pa.schema([pa.field("c", column.type, metadata=metadata)])), "in")
    return rr.read("in", rr.Parquet())


@pytest.mark.parametrize("row", [["a", 1], Total("a", 1), ("a", 1), ["a", 1, 2]])
def test_a_reducers_row_of_two_becomes_a_pair(told: Told, row: Any) -> None:
    (found,) = rr.items([("a", 1)]).group(lambda key, values: [row]).collect()
    assert (list(found), type(found), told()) == (list(row), tuple if len(row) == 2 else list, "")


@pytest.mark.parametrize(
    ("column", "kind"),
    [
        (pa.array([datetime(2024, 6, 1, tzinfo=ZoneInfo("Asia/Tokyo"))]), pa.timestamp("us", "UTC")),
        (
            pa.array([[("k", 1)]], pa.map_(pa.string(), pa.int64())),
            pa.list_(pa.struct({"_1": pa.string(), "_2": pa.int64()})),
        ),
    ],
)
def test_python_rows_give_a_column_the_type_of_their_values(told: Told, column: Any, kind: Any) -> None:
    rows = stored(column)
    assert rows.to_arrow()["c"].to_pylist() == column.to_pylist()
    assert (rows.filter(bool).to_arrow()["c"].type, told()) == (kind, "")


def test_an_unknown_extension_type_is_warned_of(told: Told) -> None:
    rows = stored(pa.array([b"shape"]), **{"ARROW:extension:name": "geo.shape"})
    assert rows.collect() == [{"c": b"shape"}]
    assert "column 'c' has the type geo.shape" in told()


@pytest.mark.slow
def test_a_period_in_a_table_is_refused_once_it_is_used() -> None:
    pd = pytest.importorskip("pandas")
    frame = pd.DataFrame({"month": pd.period_range("2026-01", periods=2, freq="M"), "n": [1, 2]})
    frame.to_parquet("in")
    rows = rr.read_parquet("in")
    used = (rows.collect, rows.map(lambda row: str(row["month"])).collect, lambda: rows.write_csv("out"))
    for action in (*used, rows.aggregate({"n": "count"}, by="month").collect):
        with pytest.raises(rr.JobError, match=r"pandas\.period"):
            action()
    with pytest.raises(rr.JobError, match="month"):
        rows.max("month")
    assert (rows.sum("n"), rows.count(), rows.map(lambda row: row["n"]).collect()) == (3, 2, [1, 2])
    assert rows.select("n").collect() == [{"n": 1}, {"n": 2}]
    assert rr.items(frame).max("n") == 2


@pytest.mark.slow
@pytest.mark.parametrize("source", ["items", "arrow", "parquet", "function"])
def test_ordered_categories_are_refused_only_where_they_are_compared(source: str) -> None:
    pd = pytest.importorskip("pandas")
    frame = pd.DataFrame({"level": ["low", "high"], "grade": ["a", "b"]})
    frame = frame.astype({name: pd.CategoricalDtype(frame[name], ordered=True) for name in frame})
    frame.to_parquet("in")
    rows = {
        "items": rr.items(frame).map(dict).keep(),
        "arrow": rr.items(pa.table(frame)),
        "parquet": rr.read_parquet("in"),
        "function": rr.items([{"n": 1}]).map_tables(lambda _: frame),
    }[source]
    for compare in (lambda: rows.max("level"), rows.sort("level").collect, rows.top(1, "level").collect):
        with pytest.raises(rr.JobError, match="column 'level' holds ordered categories"):
            compare()
    assert rows.aggregate({"best": ("max", "grade")}, by="level").count() == 2
    code = "level" if source in ("items", "arrow") else "code"  # a task knows only the column's name
    assert rows.map(lambda row: {code: ["low", "high"].index(row["level"])}).max(code) == 1


@pytest.mark.slow
@pytest.mark.parametrize("between", ["shuffle", "function", "limit", "broadcast", "earlier action"])
def test_ordered_categories_are_refused_however_late_they_are_compared(between: str, told: Told) -> None:
    rows = stored(pa.DictionaryArray.from_arrays([0, 1], ["low", "high"], ordered=True))
    rows = {
        "shuffle": rows.repartition(2),
        "function": rows.map(dict),
        "limit": rows.limit(2),
        "broadcast": rr.items([{"n": 1}]).join(rows.map(lambda row: row | {"n": 1}), "n", broadcast=True),
        "earlier action": rows.keep().map(dict).keep(),
    }[between]
    assert (len(rows.collect()), rows.counters(), told()) == (2, {}, "")
    for compare in (lambda: rows.max("c"), rows.sort("c").collect, rows.top(1, "c").collect):
        with pytest.raises(rr.JobError, match="column 'c' holds ordered categories"):
            compare()


@pytest.mark.slow
def test_ordered_categories_are_refused_behind_the_keep_of_an_earlier_run() -> None:
    stored(pa.DictionaryArray.from_arrays([0, 1], ["low", "high"], ordered=True)).keep("levels").count()
    with pytest.raises(rr.JobError, match="column 'c' holds ordered categories"):
        rr.read("in", rr.Parquet()).keep("levels").max("c")


def test_a_subclass_with_its_own_methods_may_go_straight_into_an_output() -> None:
    job = rr.Job(mapper=lambda n: [(n, Markup("<b>"))])
    job.run(records=[1], output="out", inline=True)
    assert rr.read("out").collect() == ["1\t<b>"]
    with pytest.raises(rr.JobError, match="without its own __add__"):
        job.run(records=[1], inline=True)


def test_rows_without_columns_are_warned_of(told: Told) -> None:
    rr.items([{}]).to_arrow()
    assert "may be lost" in told()


def test_a_time_of_day_keeps_its_zone_or_is_refused() -> None:
    pytest.importorskip("pandas")
    rows = rr.items([{"t": time(1, tzinfo=UTC)}])
    with pytest.raises(rr.JobError, match=r"datetime\.time in a table would lose its time zone"):
        rows.to_arrow()
    assert rows.to_pandas()["t"][0] == time(1, tzinfo=UTC)


@pytest.mark.slow
@pytest.mark.parametrize("zone", [None, "UTC"])
def test_nanoseconds_pass_a_shuffle_and_reach_a_table(zone: str | None) -> None:
    pd = pytest.importorskip("pandas")
    counts = [1000, 1, 2, -1, 1]
    frame = pd.DataFrame({"at": [pd.Timestamp(n, tz=zone) for n in counts], "took": pd.to_timedelta(counts)})
    rows = rr.items(frame, per_task=1)
    assert (
        rows.aggregate({"n": "count"}, by="at").count()
        == rows.aggregate({"n": "count"}, by="took").count()
        == 4
    )
    assert rows.keep().to_pandas().to_dict() == frame.to_dict()
    assert rr.items([*frame.to_dict("records"), {"at": pd.NaT}], per_task=9).to_arrow()["at"].null_count == 1


def test_labels_in_an_unnamed_index_are_refused_and_row_numbers_dropped() -> None:
    pytest.importorskip("pandas")
    rows = rr.items([{"shop": "a", "n": 1}, {"shop": "a", "n": 2}], per_task=2)
    with pytest.raises(rr.JobError, match=r"unnamed index.*reset_index"):
        rows.map_tables(lambda table: [table.to_pandas().describe()]).collect()
    last = rows.map_tables(lambda table: table.to_pandas().set_index("shop", append=True).iloc[[1]])
    assert last.collect() == [{"shop": "a", "n": 2}]
    repeated = rows.map_tables(lambda table: table.to_pandas().set_index("shop", drop=False))
    assert repeated.collect() == rows.collect()


@pytest.mark.parametrize("broadcast", [False, True])
@pytest.mark.parametrize("in_columns", [False, True])
def test_an_empty_side_of_a_join_adds_no_column(told: Told, broadcast: bool, in_columns: bool) -> None:
    left = stored(pa.array([1])) if in_columns else rr.items([{"c": 1}])
    for how, right in [("inner", []), ("anti", []), ("left", [{"c": 2}])]:
        left.join(rr.items(right), "c", how=how, broadcast=broadcast).collect()
    emptied = rr.items([{"c": 1, "name": "x"}]).filter(lambda row: False)
    assert left.join(emptied, "c", how="left", broadcast=broadcast).collect() == [{"c": 1}]
    assert not told()


def test_any_error_from_a_misnamed_right_column_is_overcome() -> None:
    left = rr.items([{"id": 1}, {"id": 1, "a": 5}]).map(dict)
    joined = left.join(rr.items([{"id": 1, "a": 7}]), "id", broadcast=True)
    assert joined.map(lambda row: row.get("a_right") + 1).collect() == [8, 8]


@pytest.mark.slow
def test_items_keep_the_classes_of_their_script_in_workers_that_read_none() -> None:
    Path("program.py").write_text(
        "import collections, dataclasses, enum, ringreduce as rr\n"
        "@dataclasses.dataclass\n"
        "class Box: n: int\n"
        "Point, Side = collections.namedtuple('Point', 'x y z'), enum.Enum('Side', 'LEFT')\n"
        "with rr.session(workers=3):\n"
        "    rows = rr.items([Box(1), Point(1, 2, 3), Side.LEFT]).sort(lambda row: 0)\n"
        "    print(*rows.map(lambda row: type(row).__name__).collect())\n"
    )
    assert subprocess.check_output([sys.executable, "program.py"], text=True) == "Box Point Side\n"


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        ([{"a": 1}, {"a": 1, "b": 2}], "different columns"),
        ([{"a": 1, "b": None}, {"a": 0.5, "b": None}], "different types"),
        ([{"a": Decimal("1.5")}, {"a": Decimal("1.25")}], "different types"),
        ([{"a": {"x": 1}}, {"a": {"y": 1}}], "different types"),
        ([{"a": 1}, {"a": None}], "different types"),
        ([{"a": {"x": 1, "y": None}}, {"a": {"x": 0.5, "y": None}}], "different types"),
        ([{"a": 1, "b": [1], "c": None}, {"c": None, "b": [2], "a": 1 << 63}], ""),
        ([{"a": Decimal("1.50")}, {"a": Decimal("100.25")}], ""),
    ],
)
def test_tables_that_differ_by_task_are_warned_of(told: Told, rows: list[Any], words: str) -> None:
    rr.items(rows, per_task=len(rows)).map_tables(pa.table).count()
    assert not told()
    assert not rr.items(rows, per_task=1).map_tables(pa.table).counters()
    assert f"map_tables(table) got tables with {words}" in told() if words else not told()


def test_tables_that_differ_by_split_are_warned_of(told: Told) -> None:
    Path("in").write_text('["a", 1]\n["b", null]\n')
    rr.read("in", rr.Pairs("jsonl")).map_tables(pa.table).count()
    assert not told()
    rr.read("in", rr.Pairs("jsonl"), split_bytes=9).map_tables(pa.table).count()
    assert "got tables with different types" in told()


@pytest.mark.parametrize("how", ["inner", "anti"])
def test_a_field_that_a_broadcast_join_leaves_absent_is_warned_of(told: Told, how: Any) -> None:
    left = rr.items([{"id": 1}, {"id": 2, "note": "x"}])
    right = rr.items([{"id": 1 if how == "inner" else 2}])
    assert (left.join(right, "id", how=how).collect(), told()) == ([{"id": 1, "note": None}], "")
    assert left.join(right, "id", how=how, broadcast=True).collect() == [{"id": 1}]
    assert "the broadcast join on id met left rows with different fields" in told()


@pytest.mark.slow
def test_a_broadcast_join_whose_rows_end_up_alike_is_silent(told: Told) -> None:
    left = rr.items([{"id": 1, "n": 0}, {"a": 5, "n": 0, "id": 1}])
    for rows in (left, left.map(dict)):
        joined = rows.join(rr.items([{"id": 1, "a": 7}]), "id", broadcast=True)
        assert joined.join(rr.items([{"n": 0, "b": 1}]), "n", broadcast=True).count() == 2
    assert rr.items([(1, 2), (None, {}), ("a", None)]).join(rr.items([(1, 3)]), broadcast=True).count() == 1
    assert "warning" not in told()


@pytest.mark.slow
@pytest.mark.parametrize(
    "engine", ["inline", *(pytest.param(one, marks=pytest.mark.slow) for one in ("embedded", "peers"))]
)
def test_every_engine_warns_in_an_action_and_in_a_job(told: Told, engine: str) -> None:
    Path("right").write_text('{"id": 1, "b": 7}\n')
    rows, heard = rr.items([{"id": 1}, {"id": 1, "a": 2}], per_task=1), list[str]()
    both = rows.map_tables(lambda table: table).union(
        rows.join(rr.read("right", rr.JsonLines()), "id", broadcast=True)
    )

    def assert_both_are_heard() -> None:
        assert any("got tables with different columns" in line for line in heard)
        assert any("met left rows with different fields" in line for line in heard)
        heard.clear()

    with rr.LocalSwarm(2, slots=1) if engine == "peers" else nullcontext() as on:
        options: dict[str, Any] = {"on": on, "inline": engine == "inline", "on_message": heard.append}
        with both.job().run(**options) as result:
            assert result.counters == result.report()["counters"] == {}
        assert_both_are_heard()
        with rr.session(**options):
            assert both.count() == 4
            assert_both_are_heard()
            assert rr.items([0]).map(lambda _: warn("from a task")).count() == 1
    assert "from a task" in "".join(heard) + told()


@pytest.mark.slow
def test_two_functions_may_get_different_tables(told: Told) -> None:
    one, other = (rr.items([{name: 1}] * 2).map_tables(pa.table) for name in "ab")
    assert (one.union(other).count(), told()) == (4, "")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reader", "words"),
    [
        (rr.Text(), "the column 'value', not 'line'"),
        (rr.Csv(header=True, types={"1": Decimal}), "decimals with their own places"),
        (rr.Csv(header=True, types={"1": int}), ""),
    ],
)
def test_a_keep_that_changes_a_table_is_warned_of(told: Told, reader: Any, words: str) -> None:
    Path("in").write_text("1\n2\n")
    rows = rr.read("in", reader)
    rows.map_tables(pa.table).keep().map_tables(pa.table).count()
    assert not told()
    rows.keep().keep().map_tables(pa.table).count()
    assert words in told() if words else not told()


def test_times_in_a_repeated_hour_compare_as_instants(told: Told) -> None:
    first = datetime(2024, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    times = [first, first.replace(fold=1), first.replace(hour=5), first.replace(hour=5, fold=1)]
    times += [one.astimezone(UTC) for one in times]
    found = rr.items(times).group_by(lambda one: one).map(lambda _, rows: len(rows)).collect()
    assert (sorted(found), told()) == ([2, 2, 4], "")
    times = [first.replace(minute=45), first.replace(fold=1), first]
    assert [(one.minute, one.fold) for one in rr.items(times).sort()] == [(30, 0), (45, 0), (30, 1)]


def test_a_uuid_becomes_text_in_a_table(told: Told) -> None:
    table = rr.items([{"id": [UUID(int=1)]}]).to_arrow()
    assert (table.to_pylist(), told()) == ([{"id": [str(UUID(int=1))]}], "")


def test_pandas_gets_all_digits() -> None:
    pytest.importorskip("pandas")
    large, fine = (1 << 60) + 1, Decimal("0." + "1" * 30)
    frame = rr.items([{"n": large, "list": [large, None], "d": fine, "all": 1}, {"all": 2}]).to_pandas()
    assert [int(frame["n"][0]), list(frame["list"][0]), frame["d"][0]] == [large, [large, None], fine]
    assert (frame["n"].dtype, frame["all"].dtype) == ("Int64", "int64")


class Defaults(dict[str, int]):
    def __missing__(self, key: str) -> int:
        return 0


class Loud(str):
    def __str__(self) -> str:
        return self.upper()


class Word(str):
    def shout(self) -> str:
        return self.upper()


@pytest.mark.parametrize(("kind", "arrives_as"), [(Defaults, Defaults), (Loud, Loud), (Word, str)])
def test_a_subclass_keeps_its_behaviour_and_is_written_as_its_base(kind: type, arrives_as: type) -> None:
    rows = rr.items([1]).map(lambda _: kind()).keep()
    assert rows.map(lambda row: type(row).__name__).collect() == [arrives_as.__name__]
    rows.write_json("out")
    assert rr.read("out").collect() == ["{}" if kind is Defaults else '""']


def test_a_first_line_that_is_an_array_needs_no_warning(told: Told, tmp_path: Path) -> None:
    (tmp_path / "a.jsonl").write_text("[1, 2]\n[3]\n")
    assert rr.read(str(tmp_path / "a.jsonl"), rr.JsonLines()).keep().collect() == [[1, 2], [3]]
    assert not told()
