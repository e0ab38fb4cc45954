"""A column has one type rule wherever a job uses it, on columns and in plain Python."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Csv, Job, JobError, JsonLines, Parquet, steps
from tests.mapreduce.records.columns.tables import parts, rows, unchanged

pytestmark = pytest.mark.parametrize("plain", [False, True])


def written(directory: Path, **files: str) -> Path:
    for name, text in files.items():
        (directory / name).write_text(text.replace("|", "\n") + "\n")
    return directory


def values(job: Job, inputs: Any = (), **options: Any) -> list[tuple[Any, ...]]:
    return [tuple(row.values()) for row in rows(job, inputs, **options)]


def passed_on(row: dict[str, str]) -> Any:
    yield row


@pytest.mark.slow
def test_undeclared_numbers_are_numbers_behind_any_step_or_mapper(tmp_path: Path, plain: bool) -> None:
    written(tmp_path, a="k,v|1,9|1,100|2,|2, 25", b="k,v,w|1,7,x|2,30,y")
    joined = steps.join("a", "b", "k", reader=Csv(), plain=plain)
    assert values(joined.then(steps.max("v", plain=plain)), tmp_path) == [(100,)]
    assert values(joined.then(steps.min("v_right", plain=plain)), tmp_path) == [(7,)]
    assert values(joined.then(steps.sum("v", plain=plain)), tmp_path) == [(134,)]
    assert values(joined.then(steps.top(1, "v", plain=plain)), tmp_path) == [("1", 100, "7", "x")]
    for job in (
        steps.distinct(reader=Csv(), plain=plain).then(steps.max("v", plain=plain)),
        steps.count("v", reader=Csv(), plain=plain).then(steps.max("v", plain=plain)),
        steps.max("v", reader=Csv(), mapper=passed_on, plain=plain),
        steps.max("v", reader=Csv(), mapper=unchanged, plain=plain),
        Job(lambda row: [(row["k"], row["v"])], reader=Csv()).then(steps.max("value", plain=plain)),
    ):
        assert values(job, tmp_path / "a") == [(100,)]


@pytest.mark.slow
def test_declared_strings_and_real_text_compare_as_text(plain: bool) -> None:
    def largest(reader: Any, lines: str) -> Any:
        job = steps.distinct(reader=reader, plain=plain).then(steps.max("v", plain=plain))
        return values(job, lines=lines)[0][0]

    assert largest(Csv(types={"V": str}), "v\n9\n100") == "9"
    assert largest(Csv(), "v\nAnn\nNan") == "Nan"
    assert largest(JsonLines(), '{"v": "9"}\n{"v": "100"}') == "9"
    with pytest.raises(JobError, match=r"numbers, such as '9', and other text, such as 'NA'.*types="):
        largest(Csv(), "v\n9\nNA")
    assert largest(Csv(), "v\n192.168.100.1") == "192.168.100.1"
    for number in ("9,000.5", "1.000,5", "$9", "-9 €", "9.5%"):
        with pytest.raises(JobError, match="formatted numbers"):
            largest(Csv(";"), f"v\n{number}")


@pytest.mark.slow
def test_a_code_does_not_lose_its_leading_zero_behind_a_mapper_or_a_join(tmp_path: Path, plain: bool) -> None:
    def coded(row: dict[str, str]) -> Any:
        yield {"zip": row["k"].zfill(5)}

    written(tmp_path, a="k|7")
    pq.write_table(pa.table({"k": ["7"], "zip": ["00007"]}), tmp_path / "b")

    def jobs(reader: Any) -> list[tuple[Job, Path]]:
        joined = steps.join("a", "b", "k", reader=reader, right_reader=Parquet(), plain=plain)
        return [
            (steps.max("zip", reader=reader, mapper=coded, plain=plain), tmp_path / "a"),
            (joined.then(steps.top(1, "zip", plain=plain)), tmp_path),
        ]

    for job, inputs in jobs(Csv()):
        with pytest.raises(JobError, match="'00007' would lose its leading zero"):
            rows(job, inputs)
    for job, inputs in jobs(Csv(columns=["k"], types={"k": str})):
        assert values(job, inputs)[0][-1] == "00007"
    assert values(steps.sum("zip", reader=Csv(), mapper=coded, plain=plain), tmp_path / "a") == [(7,)]


def test_an_undeclared_integer_is_never_rounded(plain: bool) -> None:
    lines = ["id", str(2**60), str(2**60 + 1)]
    for job in (
        steps.top(1, "id", reader=Csv(), plain=plain),
        steps.max("id", reader=Csv(), on_bad_record="skip:5", plain=plain),
        steps.distinct(reader=Csv(), plain=plain).then(steps.max("id", plain=plain)),
    ):
        with pytest.raises(JobError, match=r"cannot hold '1152921504606846977'.*types=\{'id': int\}"):
            rows(job, lines=lines)
    assert values(steps.max("id", reader=Csv(types={"id": int}), plain=plain), lines=lines) == [(2**60 + 1,)]
    assert values(steps.max("id", reader=Csv(types={"id": float}), plain=plain), lines=lines) == [(2.0**60,)]


def test_an_empty_key_matches_only_if_it_is_declared_as_text(tmp_path: Path, plain: bool) -> None:
    written(tmp_path, a="k,v|,1|x,2", b="k,w|,3|x,4")
    outer = steps.join("a", "b", "k", how="outer", reader=Csv(), plain=plain)
    assert values(outer, tmp_path) == [("", "1", None), ("", None, "3"), ("x", "2", "4")]
    assert values(steps.join("a", "b", "k", reader=Csv(), plain=plain), tmp_path, limit=3) == []
    declared = steps.join("a", "b", "k", reader=Csv(types={"k": str}), plain=plain)
    assert values(declared, tmp_path) == [("", "1", "3"), ("x", "2", "4")]


def test_a_join_refuses_a_key_of_several_types(tmp_path: Path, plain: bool) -> None:
    written(tmp_path, a='{"k": 1}|{"k": "2"}', b='{"k": 1}|{"k": 2}')
    with pytest.raises(JobError, match="'k' is int or str in 'a' and int in 'b'"):
        rows(steps.join("a", "b", "k", reader=JsonLines(), plain=plain), tmp_path)
    for name, zone in (("a", None), ("b", UTC)):
        pq.write_table(pa.table({"k": [datetime(2024, 1, 1, tzinfo=zone)], name: [1]}), tmp_path / name)
    with pytest.raises(JobError, match=r"in 'a' and .* in 'b'; give it one type, with a cast in a mapper$"):
        rows(steps.join("a", "b", "k", reader=Parquet(), plain=plain), tmp_path)


def test_times_of_different_zones_join_by_instant(tmp_path: Path, plain: bool) -> None:
    # The first two are 02:30 in Oslo, before and after the clocks are put back.
    times = [datetime(2024, 10, 27, hour, 30, tzinfo=UTC) for hour in (0, 1, 2, 3)]
    for name, zone in (("a", "Europe/Oslo"), ("b", "Etc/UTC")):
        pq.write_table(pa.table({"k": pa.array(times, pa.timestamp("us", zone))}), tmp_path / name)
    found = values(steps.join("a", "b", "k", reader=Parquet(), plain=plain), tmp_path, partitions=5)
    assert sorted(found) == [(time,) for time in times]


def test_both_zeros_are_one_key(plain: bool) -> None:
    options: Any = {"reader": Csv(types={"x": float}), "plain": plain}
    for job, expected in (
        (steps.count("x", **options), [(0.0, 2)]),
        (steps.count(distinct="x", **options), [(1,)]),
        (steps.distinct(**options), [(0.0,)]),
    ):
        assert repr(values(job, lines="x\n-0.0\n0.0", partitions=3)) == repr(expected)


def test_every_step_finds_a_csv_column_under_another_spelling(tmp_path: Path, plain: bool) -> None:
    written(tmp_path, a="customer,Unit Price|c,9|c,10", b="Customer,City|c,Oslo")
    job = steps.join("a", "b", "customer", reader=Csv(), plain=plain)
    job = job.then(steps.top(1, "unit_price", "city", plain=plain))
    assert rows(job, tmp_path) == [{"customer": "c", "unit_price": 10, "city": "Oslo"}]


@pytest.mark.parametrize("partitions", [1, 5])
def test_whole_rows_are_compared_by_column_name(tmp_path: Path, plain: bool, partitions: int) -> None:
    written(tmp_path, a="x,y|1,2|2,1", b="y,x|2,1|5,6", c="y,z,x|1,NA,2|1,z,2")
    expected = [("1", "2", None), ("2", "1", None), ("2", "1", "z"), ("6", "5", None)]
    job = steps.distinct(reader=Csv(nulls="NA"), plain=plain)
    assert (
        sorted(values(job, tmp_path, partitions=partitions), key=lambda row: (*row[:2], bool(row[2])))
        == expected
    )
    lines = '{"a": 1, "b": 2}\n{"b": 2, "a": 1}\n{"a": 1}\n{"b": null, "a": 1}'
    found = values(steps.distinct(reader=JsonLines(), plain=plain), lines=lines, partitions=partitions)
    assert sorted(found, key=str) == [(1, 2), (1, None)]


def test_words_for_null_are_null_in_every_column(plain: bool) -> None:
    lines = "k,v\na,1\na,NA\n\\N,2\nb,NA"
    with pytest.raises(JobError, match=r"line 3: 'NA'.*nulls=\['NA'\]"):
        rows(steps.sum("v", "k", reader=Csv(), plain=plain), lines=lines)
    job = steps.sum("v", "k", reader=Csv(nulls=["NA", "\\N"]), plain=plain)
    assert values(job, lines=lines) == [(None, 2), ("a", 1), ("b", None)]
    job = steps.sum("v", reader=JsonLines(types={"v": int}, nulls=["n/a"]), plain=plain)
    assert values(job, lines='{"v": 2.0}\n{"v": "n/a"}') == [(2,)]


def test_json_numbers_take_a_declared_type_that_holds_them(plain: bool) -> None:
    job = steps.sum("v", "k", reader=JsonLines(types={"k": str, "v": int}), plain=plain)
    assert values(job, lines='{"k": 1234, "v": 2.0}\n{"k": "1234", "v": 1}') == [("1234", 3)]
    with pytest.raises(JobError, match=r"2\.5 in column 'v' is not a valid int"):
        rows(job, lines='{"k": 1, "v": 2.5}')


def test_decimals_keep_all_their_digits(plain: bool) -> None:
    job = steps.sum("v", reader=Csv(types={"v": Decimal}), plain=plain)
    assert parts(job, lines="v\n0.10\n0.20") == {"part-00000": b"null\t0.30\n"}
    job = steps.sum("v", reader=JsonLines(types={"v": Decimal}), plain=plain)
    assert values(job, lines='{"v": 0.10000000000000000001}\n{"v": 2}') == [
        (Decimal("2.10000000000000000001"),)
    ]
    job = steps.sum("v", reader=Csv(types={"v": Decimal}), mapper=unchanged, plain=plain)
    assert values(job, lines="v\n0.10\n0.2") == [(Decimal("0.3"),)]


def test_a_string_among_json_numbers_is_located_or_skipped(plain: bool) -> None:
    lines = '{"v": 1}\n\n{"v": "n/a"}'
    with pytest.raises(JobError, match=r"line 3 .*'n/a'"):
        rows(steps.sum("v", reader=JsonLines(), plain=plain), lines=lines)
    assert values(steps.sum("v", reader=JsonLines(), on_bad_record="skip:1", plain=plain), lines=lines) == [
        (1,)
    ]


def test_a_misspelt_declared_json_field_is_refused(tmp_path: Path, plain: bool) -> None:
    written(tmp_path, a='{"city": "Oslo"}', b='{"city": "Lima", "tip": 1}')
    with pytest.raises(JobError, match="did you mean 'city'"):
        rows(steps.count("City", reader=JsonLines(types={"City": str}), plain=plain), tmp_path)
    assert values(steps.sum("tip", reader=JsonLines(types={"tip": int}), plain=plain), tmp_path) == [(1,)]
    warnings: list[str] = []
    job = steps.top(1, "city", reader=JsonLines(types={"note": str}), plain=plain)
    rows(job, tmp_path, on_message=warnings.append)
    assert ["no column 'note'" in line for line in warnings] == [True]


def test_each_side_of_a_join_needs_an_input(tmp_path: Path, plain: bool) -> None:
    job = steps.join("a", "b", "k", reader=Csv(), plain=plain)
    with pytest.raises(JobError, match="no input matches 'b'"):
        rows(job, written(tmp_path, a="k,v|1,2"))
    (tmp_path / "b").touch()
    assert rows(job, tmp_path) == []
    with pytest.raises(JobError, match=r"no column 'v'.*right_reader="):
        rows(steps.join("a", "b", "k", reader=Csv(types={"v": int}), plain=plain), written(tmp_path, b="k|1"))
