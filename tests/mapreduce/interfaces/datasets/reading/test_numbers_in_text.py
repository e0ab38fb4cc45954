"""Numbers are never compared as text unasked, and an option is never half understood."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

Said = Callable[[], str]
EXTREMES = {"least": ("min", "n"), "most": ("max", "n")}


def column(*fields: str, **options: Any) -> rr.Dataset[Any]:
    Path("a.csv").write_text("id,n\n" + "".join(f'{at},"{field}"\n' for at, field in enumerate(fields)))
    return rr.read_csv("a.csv", **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        ("09", "25", "100"),
        ("-30", "+900", "+1250000"),
        ("-09", "-03", "-01"),
        ("-03.5", "9", "1e3"),
        ("9", "10", "1" + "0" * 30),
    ],
)
def test_extremes_of_numbers_that_a_code_keeps_text_go_by_value(fields: tuple[str, ...], said: Said) -> None:
    rows = column(*fields, "", "NA")
    for picked in (rows, rows.filter(bool)):
        assert picked.aggregate(EXTREMES).collect() == [{"least": fields[0], "most": fields[2]}]
        assert picked.top(9, "n").collect() == [{"id": at, "n": fields[at]} for at in (2, 1, 0)]
    assert rows.filter(lambda _: False).aggregate(EXTREMES).collect() == [{"least": None, "most": None}]
    assert [row["id"] for row in rows.sort("N")] == [3, 4, 0, 1, 2]
    assert not said()


@pytest.mark.parametrize(
    "fields",
    [
        ("$9.00", "$100.00"),
        ("9%", "10%"),
        ("9 ₽", "10 ₽"),
        ("Rs. 9", "Rs. 10"),
        ("1,5", "900"),
        ("9", "10", "100", "-", "?"),
        ("9", "10", "NAN"),
        ("(9)", "10"),
        ("\u22125", "10"),
        ("9 kg", "12 kg"),
        ("1.234.567", "900"),
        (*map(str, range(5, 105)), *(f"<{limit}" for limit in range(20))),
    ],
)
def test_other_spellings_of_numbers_are_read_but_not_compared(fields: tuple[str, ...]) -> None:
    rows = column(*fields)
    for compare in (rows.sort, rows.select("n").max, partial(rows.top, 1)):
        with pytest.raises(rr.JobDefinitionError, match=r"'n' holds numbers.* types=\{'n': str\}"):
            compare("n")
    with pytest.raises(rr.JobDefinitionError, match="'n' holds numbers, but is text because of"):
        rows.sum("n")


@pytest.mark.parametrize(
    "compare",
    [
        lambda rows: rows.map(dict).max("n"),
        lambda rows: rows.map(lambda row: {"m": row["n"]}).top(1, "m").collect(),
        lambda rows: rows.map(lambda row: row["n"]).filter(str.isdigit).sort().collect(),
        lambda rows: rows.join(rows, "id").max("n_right"),
        lambda rows: rows.union(rows).aggregate({"rows": "count"}, by="n").sort("n"),
    ],
)
def test_they_are_refused_behind_whatever_leaves_them_as_they_are(compare: Any) -> None:
    with pytest.raises(rr.JobDefinitionError, match=r"types=\{'n(_right)?': str\}"):
        compare(column("9", "100", "-"))


@pytest.mark.parametrize("word", ["?", "#DIV/0!"])
def test_a_word_among_numbers_gets_a_warning_whose_remedy_works(word: str, said: Said) -> None:
    fields = ("1,250.5", "-2e3", "7", word)
    assert repr(column(*fields, nulls=[word])).endswith("n: float>")
    assert not said()
    column(*fields)
    assert f"nulls=[{word!r}]" in said()


@pytest.mark.parametrize(
    "fields",
    [("1", "22", "12a"), ("5365", "5366", "C5379"), ("01067", "10115", "?"), ("$9.00", "$3.00", "free")],
)
def test_codes_and_prices_get_no_advice_on_gaps(fields: tuple[str, ...], said: Said) -> None:
    column(*fields)
    assert not said()


def test_what_a_function_has_converted_or_made_is_compared_as_it_is() -> None:
    rows = column("1", "100", "-")
    assert rows.map(lambda row: {"n": row["n"].replace("-", "").zfill(3)}).max("n") == "100"
    assert rows.map(lambda row: {"n": len(row["n"])}).max("n") == 3
    assert rows.map(lambda row: str(row["id"])).max() == "2"


def test_codes_among_numbers_go_by_value_behind_a_function_and_a_join() -> None:
    rows = column("09", "100", "25")
    assert rows.map(dict).max("n") == rows.join(rows.select("id"), "id").max("n") == "100"
    with pytest.raises(rr.JobDefinitionError, match="a function has renamed it"):
        rows.map(lambda row: {"m": row["n"]}).max("m")


@pytest.mark.parametrize("values", [["9.5", "100"], [9, "100", 7], [9, "NA", 7]])
def test_numbers_in_the_quotes_of_json_are_not_compared(values: list[Any]) -> None:
    Path("a.jsonl").write_text("".join(json.dumps({"n": value}) + "\n" for value in values))
    for rows in (rr.read_json("a.jsonl"), rr.read_json("a.jsonl").map(dict)):
        with pytest.raises(rr.JobDefinitionError, match=r"types=\{'n': float\}"):
            rows.sort("n").collect()


def test_two_spellings_of_one_float_are_no_key_unless_the_column_is_declared() -> None:
    rows = column("3.1", "3.10", "3.9")
    uses = (
        rows.distinct,
        rows.group_by,
        partial(rows.join, rows),
        partial(rows.aggregate, {"rows": "count"}),
    )
    for use in (*uses, rows.map(dict).distinct):
        with pytest.raises(rr.JobDefinitionError, match=r"3\.1 and 3\.10 would be one key"):
            use("n")
    assert rows.max("n") == 3.9
    with pytest.raises(rr.JobDefinitionError, match="12e3"):
        column("12e3", "12000").distinct("n")
    assert column("3.1", "3.10", types={"n": float}).distinct("n").count() == 1
    assert column("10", "10.0", "10.50").distinct("n").count() == 2


@pytest.mark.slow
def test_declared_text_codes_of_one_width_and_converted_numbers_are_compared(said: Said) -> None:
    assert column("09", "100", "25", types={"n": str}).top(1, "n").collect() == [{"id": 2, "n": "25"}]
    assert column("01067", "10115").top(1, "n").collect() == [{"id": 1, "n": "10115"}]
    assert column("01067", "10115", "NA").max("n") == "10115"
    assert column("0306406152", "080442957X", "0140449132").max("n") == "080442957X"
    assert column("Alien", "1941", "Up").top(1, "n").collect() == [{"id": 2, "n": "Up"}]
    assert column("09", "100").map(lambda row: {"n": int(row["n"])}).top(1, "n").collect() == [{"n": 100}]
    assert "compar" not in said()


def test_a_small_file_is_sampled_whole(said: Said) -> None:
    assert column(*[""] * 21_000, "9.5", "58.4").aggregate(EXTREMES).collect() == [
        {"least": 9.5, "most": 58.4}
    ]
    assert not said()


@pytest.mark.slow
def test_a_session_that_skips_bad_rows_skips_a_late_one_and_keeps_the_numbers() -> None:
    with rr.session(inline=True, on_bad_record="skip:1"):
        assert column(*["1"] * 25_000, "total").aggregate({"n": ("sum", "n")}).collect() == [{"n": 25_000}]


def test_two_spellings_of_a_number_tie_in_top() -> None:
    rows = column("09", "9", "009", "100").map(dict)
    assert [row["n"] for row in rows.top(4, "n")] == ["100", "09", "9", "009"]


def test_top_by_value_keeps_the_types_of_a_table() -> None:
    pytest.importorskip("pyarrow")
    Path("a.csv").write_text("n,tip\n09,2.5\n100,\n")
    best = rr.read_csv("a.csv").top(1, "n").to_arrow()
    assert best.to_pylist() == [{"n": "100", "tip": None}]
    assert str(best["tip"].type) == "double"


@pytest.mark.slow
@pytest.mark.parametrize("key", [["shop", "n"], lambda row: (row["shop"], row["n"])])
def test_reverse_takes_a_direction_for_each_part_of_the_key(key: Any) -> None:
    Path("a.csv").write_text("shop,n\nab,1\na,1\na,2\nab,2\n")
    for rows in (rr.read_csv("a.csv"), rr.read_csv("a.csv").map(dict)):
        with rr.session(inline=True, partitions=3):
            found = [(row["shop"], row["n"]) for row in rows.sort(key, reverse=[False, True])]
            assert found == [("a", 2), ("a", 1), ("ab", 2), ("ab", 1)]
            assert [(row["shop"], row["n"]) for row in rows.sort(key, reverse=(True, False))] == found[::-1]


@pytest.mark.parametrize("reverse", ["False", [True], [], ["asc", "desc"], {"n": True}])
def test_a_direction_that_is_not_understood_is_refused(reverse: Any) -> None:
    with pytest.raises(rr.JobDefinitionError, match="True or False"):
        column("1").sort(["id", "n"], reverse=reverse)
    with pytest.raises(rr.JobDefinitionError, match="True or False"):
        column("1").top(1, "n", smallest=reverse)


def test_select_takes_a_list() -> None:
    assert column("5").select(["n", "id"]).collect() == [{"n": 5, "id": 0}]
