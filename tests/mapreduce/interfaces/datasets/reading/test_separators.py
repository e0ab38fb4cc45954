"""A column's numbers have the one reading that fits the sample."""

from __future__ import annotations

import random
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.columns import has_arrow
from mapreduce.records.readers.inference import Notation, misfit


def read(text: str, **options: Any) -> rr.Dataset[Any]:
    Path("a.csv").write_text(text, encoding="utf-8")
    return rr.read_csv("a.csv", **options)


def values(rows: rr.Dataset[Any]) -> list[Any]:
    found = rows.collect()
    if has_arrow():
        assert rows.to_arrow().to_pylist() == found
    return [row["n"] for row in found]


@pytest.mark.parametrize(
    ("delimiter", "decimal", "thousands"),
    [(",", ".", ","), (";", ",", ""), (";", ",", "."), (";", ",", "\xa0"), (";", ".", "'"), ("\t", ",", " ")],
)
def test_numbers_come_back_however_a_spreadsheet_has_written_them(
    delimiter: str, decimal: str, thousands: str
) -> None:
    draw = random.Random(1)
    numbers = [round(draw.uniform(-1, 1) * 10 ** draw.randrange(9), 2) for _ in range(50)]
    signs = str.maketrans({",": thousands, ".": decimal})
    fields = [f"{number:,.2f}".translate(signs) for number in numbers]
    for gaps in ([""], ["", "NA"]):
        lines = [f'{at}{delimiter}"{field}"\n' for at, field in enumerate([*fields, *gaps])]
        assert values(read(f"id{delimiter}n\n" + "".join(lines))) == [*numbers, *[None] * len(gaps)]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('n,m\n"1,250",x\n', 1250),
        ('n,m\n"1,25",x\n', "1,25"),
        ('n,m\n1.234,"9,5"\n', 1.234),
        ("n;m\n1,250;x\n", "1,250"),
        ("n;m\n1,250;9,5\n", 1.25),
        ("n;m\n1,250;9.5\n", 1250),
        ("n;m\n0,250;x\n", 0.25),
        ("n;m\n1.234;9,5\n", 1234),
        ("n;m\n1.234;9.5\n", 1.234),
        ("n;m\n0.234;x\n", 0.234),
        ("n\tm\n1.234\tx\n", 1.234),
        ("n;m\n1.234.567;x\n", "1.234.567"),
        ("n;m\n1.234.567;9,5\n", 1234567),
        ("n;m\n987 654 321;9,5\n", "987 654 321"),
        ("n;m\n01,5;9,5\n", "01,5"),
    ],
)
def test_the_delimiter_and_the_other_columns_decide_between_two_readings(text: str, expected: Any) -> None:
    (row,) = read(text)
    assert (row["n"], type(row["n"])) == (expected, type(expected))


@pytest.mark.parametrize("options", [{}, {"delimiter": ";"}, {"types": {"n": float}}])
def test_a_point_between_semicolons_that_nothing_decides_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(rr.InputError, match=r"'1\.234' in column 'n' is ambiguous.* decimal="):
        read("id;n\n1;1.234\n2;900\n", **options)


@pytest.mark.slow
def test_options_settle_what_is_ambiguous_and_keep_text() -> None:
    text = "id;n\n1;1.234\n2;900\n"
    assert values(read(text, decimal=".")) == [1.234, 900]
    assert values(read(text, decimal=",", thousands=".")) == [1234, 900]
    assert read(text, columns=["id"]).count() == 2
    assert (
        values(read("id;n\n1;9,5\n", decimal="."))
        == values(read("id;n\n1;9,5\n", types={"n": str}))
        == ["9,5"]
    )


def test_a_declared_number_and_another_spelling_of_its_name_get_the_separators_too() -> None:
    text = "id;Unit Price\n1;9,5\n2;1.000,25\n"
    assert read(text).sum("unit_price") == 1009.75
    assert read(text, types={"unit_price": Decimal}).sum("unit_price") == Decimal("1009.75")


def test_a_code_that_only_resembles_a_number_stays_text_beside_decimal_commas() -> None:
    assert values(read("n;m\n12 E4;9,5\n1,5;9,5\n")) == ["12 E4", "1,5"]


def test_ip_addresses_stay_text_beside_decimal_commas() -> None:
    assert values(read("n;m\n192.168.100.200;9,5\n")) == ["192.168.100.200"]


@pytest.mark.parametrize("delimiter", [",", ";", "\t"])
def test_commas_in_the_parts_of_a_job_stay_text(delimiter: str) -> None:
    rows = [{"labels": "3,10", "ids": "101,102", "n": 1.234}, {"labels": "3,1", "ids": "7", "n": 2.345}]
    rr.items(rows).write_csv("out", delimiter=delimiter)
    assert rr.read_csv("out").collect() == rows


def test_the_advice_for_a_late_point_names_both_of_its_meanings() -> None:
    assert "thousands='.'" in misfit("n", "1.234", int, Notation())
    assert "thousands" not in misfit("n", "1.5", int, Notation())


def test_a_first_line_that_names_the_delimiter_counts() -> None:
    assert values(read("sep=;\nn;m\n1,250;9,5\n")) == [1.25]


@pytest.mark.slow
def test_peers_sample_the_separators_of_files_on_the_ring(shared_ring: Any) -> None:
    read("sep=;\nn;m\n1,250;9,5\n")
    shared_ring.put("a.csv", "named.csv")
    with rr.session(on=shared_ring):
        assert rr.read_csv("ring:named.csv").collect() == [{"n": 1.25, "m": 9.5}]
